"""Nodes taken out of the nodelist in memory: without quorum, and with locks in the way."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Lane, Procedure
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.membership.delnode import LeavingNode, delnode_step
from tests.support.member_stage import MemberStage
from tests.support.stage import Process
from tests.support.world import World

RUN = "20261121-032104-0001"


@dataclass(frozen=True, slots=True)
class Premise:
    """Nothing: these tests know who is there."""


@dataclass(frozen=True, slots=True)
class Leave(Procedure[Premise]):
    """The step alone, once for each node."""

    name: ClassVar[str] = "cluster.a-test"
    reads: ClassVar[frozenset[Section]] = frozenset()
    premise_type: ClassVar[type[Premise]] = Premise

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
        yield Lane(tuple(delnode_step(one, gate=(), timeout=20.0) for one in leaving))


LAST = Leave(("pve03", "pve02"), ("pve01",), votes=1)
"""One of three is left, and takes the others out."""


def staged(folder: Path, *dead: str) -> MemberStage:
    stage = MemberStage(folder, World(3), lambda _stage, _node, _argv: None)
    for name in dead:
        stage.world.kill(name)
    return stage


def start(process: Process, procedure: Leave) -> RunReport:
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def asked(stage: MemberStage) -> list[str]:
    return [line for _, line in stage.asked if line.startswith(("pvecm", "corosync-quorumtool"))]


def test_with_quorum_it_is_pvecm_alone(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve03")

    report = start(stage.process("one"), Leave(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert asked(stage) == ["pvecm delnode pve03"]
    assert "pve03" not in stage.record.read_text()
    assert not stage.lock


def test_the_last_of_three_takes_out_both_others_and_keeps_quorum(tmp_path: Path) -> None:
    """The first delnode costs quorum again, and could not give up its lock: the second would wait for it in vain."""
    stage = staged(tmp_path / "stage", "pve02", "pve03")

    report = start(stage.process("one"), LAST)

    assert report.state is RunState.DONE, report.steps
    expect = "corosync-quorumtool -e 1"
    assert asked(stage) == [expect, "pvecm delnode pve03", expect, "pvecm delnode pve02"]
    assert stage.world.expected == 1
    assert not stage.lock


def test_without_quorum_and_without_leave_to_expect_fewer_votes_nothing_is_done(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve02", "pve03")

    report = start(stage.process("one"), Leave(("pve03",), ("pve01",), votes=0))

    assert report.state is RunState.REFUSED
    assert "cluster not ready - no quorum?" in report.steps[0].why
    assert "pve03" in stage.record.read_text()


def test_a_lock_that_an_earlier_attempt_has_left_is_given_up_at_once(tmp_path: Path) -> None:
    """It was killed between the reload and the votes. The lock is known by the time at which it was made."""
    stage = staged(tmp_path / "stage", "pve02", "pve03")
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    known = stage.node("pve01") / "pvefleet" / "file-corosync_conf"
    known.write_text(f"{int(lock.stat().st_mtime)}\n")

    report = start(stage.process("one"), LAST)

    assert report.state is RunState.DONE, report.steps
    assert not stage.lock
    assert not known.exists()


def test_somebody_elses_lock_is_never_removed_but_waited_for(tmp_path: Path) -> None:
    """Proxmox VE itself gives one up that is left over, when it is asked to."""
    stage = staged(tmp_path / "stage", "pve03")
    lock = stage.root / "locks" / "file-corosync_conf"
    lock.mkdir()
    asks = stage.root / "asks"
    touch = stage.root / "shims" / "touch"
    touch.write_text(
        f'#!/bin/sh\ncase $* in *file-corosync_conf) ;; *) exec /usr/bin/touch "$@" ;; esac\n'
        f'echo "$1 $2 $3" >>{asks}\n[ "$(wc -l <{asks})" -lt 2 ] || /bin/rmdir {lock}\n'
    )
    touch.chmod(0o755)

    report = start(stage.process("one"), Leave(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert asks.read_text() == "-c -d @0\n" * 2


def test_the_lock_of_another_process_is_kept_if_the_state_of_pmxcfs_cannot_be_read(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", "pve03")
    pvecm, stat = (stage.root / "shims" / name for name in ("pvecm", "stat"))
    pvecm.write_text(f'{pvecm.read_text()}/bin/mkdir "$lock"\n')
    stat.write_text(
        stat.read_text().replace("if quorate;", '[ ! -d "$pve/../locks/file-corosync_conf" ] || exit 124\nif quorate;')
    )

    report = start(stage.process("one"), Leave(("pve03",), ("pve01", "pve02"), votes=0))

    assert report.state is RunState.DONE, report.steps
    assert stage.lock
