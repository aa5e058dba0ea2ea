"""Test the ``pvecm delnode`` step on an in-memory cluster, also without quorum and with leftover locks."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.features.membership.delnode import LeavingNode, delnode_step
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.call import Call
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"


@dataclass(frozen=True, slots=True)
class Premise:
    """An empty premise, because each test passes the nodes to the procedure itself."""


@dataclass(frozen=True, slots=True)
class DeleteNodes(Procedure[Premise]):
    """A procedure that runs only the delnode step, once for each node."""

    name: ClassVar[str] = "cluster.a-test"

    nodes: tuple[str, ...]
    staying: tuple[str, ...]
    votes: int

    @property
    def summary(self) -> str:
        return "take nodes out"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        return Premise()

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        leaving = [LeavingNode(node, node, self.staying[0], self.staying, self.votes) for node in self.nodes]
        yield Lane(tuple(delnode_step(node, gate=(), timeout=20.0) for node in leaving))


KEEP_ONLY_PVE01 = DeleteNodes(("pve03", "pve02"), ("pve01",), votes=1)
"""The only surviving node of three removes the other two."""


def staged(directory: Path, *dead: str) -> Stage:
    stage = make_conf_stage(directory, World(3))
    for name in dead:
        stage.world.kill(name)
    return stage


def start(process: Process, procedure: DeleteNodes) -> RunReport:
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def cluster_commands(stage: Stage) -> list[str]:
    return [line for _, line in stage.commands_run if line.startswith(("pvecm", "corosync-quorumtool"))]


def test_delnode_step_with_quorum_runs_only_pvecm_delnode(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve03")

    report = start(stage.process("one"), DeleteNodes(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert cluster_commands(stage) == ["pvecm delnode pve03"]
    assert "pve03" not in stage.world.shared_conf("pve01")
    assert not (stage.root / "locks" / "file-corosync_conf").exists()


def test_last_surviving_node_deletes_both_dead_nodes_and_keeps_quorum(tmp_path: Path) -> None:
    """The first delnode loses quorum again and cannot release its lock, which would block the second delnode."""
    stage = staged(tmp_path / "stage", "pve02", "pve03")

    report = start(stage.process("one"), KEEP_ONLY_PVE01)

    assert report.state is RunState.DONE, report.steps
    lower_votes = "corosync-quorumtool -e 1"
    assert cluster_commands(stage) == [lower_votes, "pvecm delnode pve03", lower_votes, "pvecm delnode pve02"]
    assert stage.world.is_quorate("pve01")
    assert not (stage.root / "locks" / "file-corosync_conf").exists()


def test_delnode_step_is_refused_without_quorum_if_it_may_not_lower_expected_votes(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve02", "pve03")

    report = start(stage.process("one"), DeleteNodes(("pve03",), ("pve01",), votes=0))

    assert report.state is RunState.REFUSED
    assert "cluster not ready - no quorum?" in report.steps[0].why
    assert "pve03" in stage.world.shared_conf("pve01")


def test_delnode_step_removes_the_corosync_conf_lock_left_by_its_earlier_attempt(tmp_path: Path) -> None:
    """The attempt was killed after the reload, before it lowered the votes. The lock's mtime identifies the lock."""
    stage = staged(tmp_path / "stage", "pve02", "pve03")
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    lock_record = stage.node("pve01") / "pvefleet" / "file-corosync_conf"
    lock_record.parent.mkdir(exist_ok=True)
    lock_record.write_text(f"{int(lock.stat().st_mtime)}\n")

    report = start(stage.process("one"), KEEP_ONLY_PVE01)

    assert report.state is RunState.DONE, report.steps
    assert not (stage.root / "locks" / "file-corosync_conf").exists()
    assert not lock_record.exists()


def test_delnode_step_waits_for_a_foreign_corosync_conf_lock_instead_of_removing_it(tmp_path: Path) -> None:
    """Proxmox VE itself releases a stale lock on request."""
    stage = staged(tmp_path / "stage", "pve03")
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    unlock_requests = stage.root / "asks"
    touch = stage.root / "shims" / "touch"
    touch.write_text(
        f'#!/bin/sh\ncase $* in *file-corosync_conf) ;; *) exec /usr/bin/touch "$@" ;; esac\n'
        f'echo "$1 $2 $3" >>{unlock_requests}\n[ "$(wc -l <{unlock_requests})" -lt 2 ] || /bin/rmdir {lock}\n'
    )
    touch.chmod(0o755)

    report = start(stage.process("one"), DeleteNodes(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert unlock_requests.read_text() == "-c -d @0\n" * 2


def test_delnode_step_keeps_a_foreign_lock_when_the_pmxcfs_state_cannot_be_read(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve03")

    def lock_and_hang(call: Call) -> None:
        (stage.root / "locks" / "file-corosync_conf").mkdir()
        call.node.pmxcfs = "hung"
        stage.call_later(0, lambda: setattr(call.node, "pmxcfs", "running"))

    stage.after("^pvecm delnode", lock_and_hang)

    report = start(stage.process("one"), DeleteNodes(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert (stage.root / "locks" / "file-corosync_conf").exists()
