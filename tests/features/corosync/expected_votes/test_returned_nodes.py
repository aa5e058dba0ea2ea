"""A stopped ``cluster.expected`` whose offline nodes have returned leads to the end of the run."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from tests.released.changes import CHANGES
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("moment", ["before", "after"])
def test_the_resume_advises_the_abort_once_the_nodes_have_returned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    change = CHANGES["cluster.expected"]
    operator = StageOperator(stage := change.stage(tmp_path), monkeypatch)
    interrupt = {"before": lambda _call: operator.process.die(), "after": lambda _call: operator.process.kill()}
    getattr(stage, moment)("^corosync-quorumtool -e", interrupt[moment], times=1)
    operator.change(change.procedure)
    stage.power_on(*(name for name, node in stage.world.nodes.items() if not node.is_powered))
    stage.proofs = ()
    stage.advance_time(120)

    advised = operator.type("fab run.resume")

    assert advised.startswith("fab run.clean --run "), "\n".join(operator.transcript)
    operator.type(advised)
    assert operator.last.state is RunState.CLEANED, "\n".join(operator.transcript)
