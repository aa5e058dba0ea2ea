"""A slow source does not block the commands of a runbook once the operator has accepted it."""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace

import pytest

from fabfile import ns
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.features.runbooks.execution_io_command import ClusterIO
from pvefleet.features.runbooks.filled import FilledStep


def test_runbook_passes_accepted_timeouts_only_to_commands_that_support_accept(monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[Sequence[str]] = []
    monkeypatch.setattr(ChildCommands, "run", lambda _self, _fleet, words: started.append(tuple(words)) or 0)
    options = ChangeOptions(accept=("RBK-W-0001=slow", "OUT-W-0004=slow"))
    surroundings = ClusterIO(
        None, ChildCommands(ns), SimpleNamespace(header=SimpleNamespace(id="run")), None, options, ()
    )
    step = FilledStep("1", "Fail over", pvefleet=(("guest.failover", "pve02"), ("cluster.status",)))

    for number in (0, 1):
        surroundings.run_command(step, number, "")

    assert started == [("guest.failover", "--accept=OUT-W-0004=slow", "pve02"), ("cluster.status",)]
