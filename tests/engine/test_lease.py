"""Tests taking a lease: stale cluster locks, and the idle time that the nodes report."""

from __future__ import annotations

import os
import time
from math import inf
from pathlib import Path

import pytest

from pvefleet.core.errors import NotNow, PvefleetError
from pvefleet.engine import lease
from pvefleet.engine.journal import Entry
from pvefleet.engine.lease import Lease
from pvefleet.engine.reports.runs import RunState
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

RUNS = ("20261121-032104-0001", "20261121-032104-0002")


def test_only_the_first_of_two_resumes_with_the_same_epoch_gets_the_lease(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(1))
    site = stage.process("one").run_context()
    nodes = list(site.nodes.values())
    lease.take(Lease(RUNS[0], 2, "first@somewhere"), nodes, site.on_nodes, quorate=("pve01",))

    with pytest.raises(PvefleetError, match="attempt 2 has taken over this run"):
        lease.take(Lease(RUNS[0], 2, "second@somewhere"), nodes, site.on_nodes, quorate=("pve01",))

    assert "first@somewhere" in (stage.node("pve01") / "pvefleet" / "lease").read_text()
    assert (stage.root / "locks" / "pvefleet" / "owner").exists()


@pytest.mark.parametrize("closed", [True, False])
def test_a_leftover_cluster_lock_blocks_a_new_lease_only_while_its_run_is_open(tmp_path: Path, closed: bool) -> None:
    stage = Stage(tmp_path / "stage", World(1))
    site = stage.process("one").run_context()
    nodes = list(site.nodes.values())
    first, second = (Lease(run, 1, "somebody@somewhere") for run in RUNS)
    lease.take(first, nodes, site.on_nodes, quorate=("pve01",))
    owner = stage.root / "locks" / "pvefleet" / "owner"
    directory = stage.root / "nodes" / "pve01" / "pvefleet"
    if closed:
        entry = Entry(1, 1, "2026-11-21T03:21:05Z", "", RunState.DONE)
        (directory / "runs" / RUNS[0] / "journal").write_text(f"{entry.line}\n")
    # Without quorum, the run could release only the node's lease and not the lock in /etc/pve.
    (directory / "lease").unlink()

    if closed:
        assert lease.take(second, nodes, site.on_nodes, quorate=("pve01",)).notes == ()
        assert owner.read_text() == f"{RUNS[1]}\n"
    else:
        with pytest.raises(NotNow, match=RUNS[0]):
            lease.take(second, nodes, site.on_nodes, quorate=("pve01",))
        assert owner.read_text() == f"{RUNS[0]}\n"


def test_lease_idle_time_is_the_shortest_time_that_any_node_reports(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3))
    site = stage.process("one").run_context()
    nodes = list(site.nodes.values())

    def idle_seconds(number: int) -> float:
        new_lease = Lease(f"20261121-032104-000{number}", 1, "somebody@somewhere")
        taken = lease.take(new_lease, nodes, site.on_nodes, quorate=())
        assert lease.release(new_lease, nodes, site.on_nodes) == ()
        return taken.idle_seconds

    def backdate(name: str, seconds: float) -> None:
        then = time.time() - seconds
        os.utime(stage.root / "nodes" / name / "pvefleet", (then, then))

    assert idle_seconds(1) == inf, "no node has ever held a lease"
    for name, seconds in (("pve01", 90000.0), ("pve02", 3000.0), ("pve03", 90000.0)):
        backdate(name, seconds)
    assert 2999 < idle_seconds(2) < 3600, "the node with the most recent lease counts"
