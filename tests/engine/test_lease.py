"""The lease: what the nodes say of the time before it was taken."""

from __future__ import annotations

import os
import time
from math import inf
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import NotNow
from pvefleet.engine import lease
from pvefleet.engine.journal import Entry
from pvefleet.engine.lease import Lease
from tests.support.stage import Stage, restarts
from tests.support.world import World

RUNS = ("20261121-032104-0001", "20261121-032104-0002")


@pytest.mark.parametrize("over", [True, False])
def test_the_lock_of_a_run_that_is_over_and_had_no_quorum_at_its_end_keeps_nobody_out(
    tmp_path: Path, over: bool
) -> None:
    stage = Stage(tmp_path / "stage", World(1), restarts)
    site = stage.process("one").site()
    nodes = list(site.nodes.values())
    first, second = (Lease(run, 1, "somebody@somewhere") for run in RUNS)
    lease.take(first, nodes, site.on_nodes, quorate=("pve01",))
    owner = stage.root / "locks" / "pvefleet" / "owner"
    folder = stage.root / "nodes" / "pve01" / "pvefleet"
    if over:
        entry = Entry(1, 1, "2026-11-21T03:21:05Z", "", RunState.DONE)
        (folder / "runs" / RUNS[0] / "journal").write_text(f"{entry.line}\n")
    # All that it could give up.
    (folder / "lease").unlink()

    if over:
        assert lease.take(second, nodes, site.on_nodes, quorate=("pve01",)).notes == ()
        assert owner.read_text() == f"{RUNS[1]}\n"
    else:
        with pytest.raises(NotNow, match=RUNS[0]):
            lease.take(second, nodes, site.on_nodes, quorate=("pve01",))
        assert owner.read_text() == f"{RUNS[0]}\n"


def test_each_node_says_since_when_nobody_had_one_there(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3), restarts)
    site = stage.process("one").site()
    nodes = list(site.nodes.values())

    def calm(number: int) -> float:
        mine = Lease(f"20261121-032104-000{number}", 1, "somebody@somewhere")
        taken = lease.take(mine, nodes, site.on_nodes, quorate=())
        assert lease.release(mine, nodes, site.on_nodes) == ()
        return taken.idle_seconds

    def age(name: str, seconds: float) -> None:
        then = time.time() - seconds
        os.utime(stage.root / "nodes" / name / "pvefleet", (then, then))

    assert calm(1) == inf, "nobody ever had one"
    for name, seconds in (("pve01", 90000.0), ("pve02", 3000.0), ("pve03", 90000.0)):
        age(name, seconds)
    assert 2999 < calm(2) < 3600, "the node counts where somebody had one last"
