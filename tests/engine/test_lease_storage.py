"""A node with a full or read-only disk is named in the plan, and a rescue leaves it out if no step acts there."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.core.errors import NodeUnfit, Refused
from pvefleet.core.findings.storage import DISK_FULL, ROOT_READ_ONLY
from pvefleet.engine import journal_copies, lease, planning, runs
from pvefleet.engine.lease import Lease, LeaseHeld
from pvefleet.engine.reports.runs import RunNoteReport, RunState
from pvefleet.facts.runs.storage import RUN_STORAGE, RunStorage
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from tests.released.changes import CHANGES
from tests.released.journals import RUN, run_until_killed
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.stage_operator import StageOperator

FULL, READ_ONLY = "4096 26214400 0 0 6291456 6000000\n", "read-only\n"
OTHER_RUN, OWNER = "20261121-032104-0002", "root@workstation"
FAILOVER = Failover(FailoverOptions("pve02"), (("pve02", "its cord is pulled"),))


def break_disk(stage: Stage, node: str, answer: str | None = FULL, file: str = "lease.new") -> None:
    """Make writes of *file* fail on *node*. Polls get *answer*, or with None do not notice the fault."""
    path = stage.root / "nodes" / node / "pvefleet" / file
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to("/dev/full")
    shim = stage.root / "shims/dd"
    shim.write_text(
        '#!/bin/sh\ncase $* in *pvefleet/probe*) echo "dd: probe: No space left on device" >&2; exit 1 ;; esac\n'
        'exec /bin/dd "$@"\n'
    )
    shim.chmod(0o755)
    if answer:
        stage.world[node].overrides["run-storage"] = (0, answer, "")


def failover_stage(directory: Path, replicas: dict[str, int] | None = None) -> Stage:
    world = make_failover_world()
    world.guest(100, replicas or {"pve03": 120})
    return stage_with_dead_node(directory, world)


def plan_of(stage: Stage, procedure: object) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ())


def leases(stage: Stage) -> set[str]:
    return {held.node for held in journal_copies.read_runs(stage.process("reader").run_context()).leases}


def runbook_for(node: str) -> str:
    return f"runbook.show disk-full --set node={node}"


@pytest.mark.parametrize(
    ("answer", "state"),
    [
        ("4096 26214400 23068672 22000000 6291456 6000000\n", RunStorage.WRITABLE),
        ("4096 26214400 1200000 0 6291456 6000000\n", RunStorage.WRITABLE),
        ("4096 26214400 1200000 1200000 0 0\n", RunStorage.WRITABLE),
        ("4096 26214400 4096 0 6291456 6000000\n", RunStorage.FULL),
        ("131072 26214400 0 0 51234 0\n", RunStorage.FULL),
        ("4096 26214400 1200000 1200000 6291456 0\n", RunStorage.NO_INODES),
        (READ_ONLY, RunStorage.READ_ONLY),
        ("?\n", None),
        ("4096 0 0 0 0 0\n", RunStorage.WRITABLE),
    ],
    ids=["free", "reserve of root", "btrfs", "full ext4", "full ZFS", "inodes", "read-only", "unknown", "no limit"],
)
def test_the_state_of_the_file_system_is_judged_as_root_sees_it(answer: str, state: RunStorage | None) -> None:
    world = World(1)
    world["pve01"].overrides["run-storage"] = (0, answer, "")

    assert world.facts(RUN_STORAGE).nodes[0][RUN_STORAGE].or_none is state


@pytest.mark.parametrize(("answer", "code"), [(FULL, DISK_FULL), (READ_ONLY, ROOT_READ_ONLY)])
def test_a_failover_names_an_unwritable_node_and_goes_on_without_it(answer: str, code: str, tmp_path: Path) -> None:
    stage = failover_stage(tmp_path)
    break_disk(stage, "pve01", answer)

    planned = plan_of(stage, FAILOVER)
    report = runs.start(planned, stage.process("one").run_context(), RUN)

    (finding,) = (finding for finding in planned.report.findings if finding.code == code)
    assert (finding.subject, planned.report.refusals) == ("pve01", ())
    assert report.state is RunState.DONE
    assert {node for node, _ in stage.commands_run} == {"pve03"}
    assert any(note.startswith("pve01 was left out") and "No space left" in note for note in report.notes)
    assert (leases(stage), list((tmp_path / "locks").iterdir())) == (set(), [])


def test_a_failover_prefers_an_equally_recent_replica_on_a_node_that_can_write(tmp_path: Path) -> None:
    stage = failover_stage(tmp_path, {"pve01": 100, "pve03": 120})
    assert plan_of(stage, FAILOVER).report.guests[0].target == "pve01"
    break_disk(stage, "pve01")

    report = plan_of(stage, FAILOVER).report

    assert (report.guests[0].target, report.refusals) == ("pve03", ())


def test_a_failover_to_the_full_node_is_refused_with_the_cause(tmp_path: Path) -> None:
    stage = failover_stage(tmp_path, {"pve01": 100})
    break_disk(stage, "pve01")

    report = plan_of(stage, FAILOVER).report

    assert report.refusals
    assert "/var/lib/pvefleet on pve01 is full" in report.guests[0].why
    assert any(runbook_for("pve01") in finding.fix for finding in report.findings)


@pytest.mark.parametrize(
    ("name", "node"),
    [("guest.start", "pve02"), ("guest.migrate", "pve01"), ("node.reboot", "pve03"), ("cluster.set-totem", "pve03")],
    ids=["a step acts there", "it receives a guest", "not a rescue", "needs a backup"],
)
def test_a_change_that_needs_the_full_node_is_refused_in_the_plan(name: str, node: str, tmp_path: Path) -> None:
    stage = CHANGES[name].stage(tmp_path)
    break_disk(stage, node)

    report = plan_of(stage, CHANGES[name].procedure).report

    assert report.refusals
    (finding,) = (finding for finding in report.findings if finding.code == DISK_FULL)
    assert f"on {node} is full" in finding.message
    assert runbook_for(node) in finding.fix
    # A plan without steps is refused because no target was found.
    assert not report.steps or report.next_command.endswith(runbook_for(node))


@pytest.mark.slow
@pytest.mark.parametrize("file", ["lease.new", f"runs/{RUN}/header.new"])
def test_a_disk_that_fills_up_after_the_plan_blocks_only_a_node_that_acts(file: str, tmp_path: Path) -> None:
    bystander, target = failover_stage(tmp_path / "bystander"), failover_stage(tmp_path / "target")
    bystander.world["pve01"].overrides["run-storage"] = (0, FULL, "")
    break_disk(bystander, "pve01", None, file)
    break_disk(target, "pve03", None, file)

    report = runs.start(plan_of(bystander, FAILOVER), bystander.process("one").run_context(), RUN)
    with pytest.raises(NodeUnfit, match=r"pve03: cannot write to .*: No space left on device") as refused:
        runs.start(plan_of(target, FAILOVER), target.process("one").run_context(), RUN)

    assert report.state is RunState.DONE
    assert refused.value.advice[-1].command.endswith(runbook_for("pve03"))
    assert (target.commands_run, leases(target), leases(bystander)) == ([], set(), set())


def test_a_full_node_that_holds_the_lease_of_another_run_is_not_left_out(tmp_path: Path) -> None:
    stage = failover_stage(tmp_path)
    context = stage.process("one").run_context()
    lease.take(Lease(OTHER_RUN, 1, OWNER), [context.nodes["pve01"]], context.on_nodes, quorate=())
    break_disk(stage, "pve01")

    with pytest.raises(LeaseHeld, match=OTHER_RUN):
        runs.start(plan_of(stage, FAILOVER), context, RUN)


def test_the_next_node_takes_the_cluster_lock_and_excludes_other_runs(tmp_path: Path) -> None:
    stage = Stage(tmp_path, World(3))
    context = stage.process("one").run_context()
    nodes, names = list(context.nodes.values()), list(context.nodes)
    break_disk(stage, "pve01")

    taken = lease.take(Lease(RUN, 1, OWNER), nodes, context.on_nodes, quorate=names, optional=names)
    with pytest.raises(LeaseHeld, match=RUN):
        lease.take(Lease(OTHER_RUN, 1, OWNER), nodes, context.on_nodes, quorate=names, optional=names)

    assert (taken.left_out, leases(stage)) == (("pve01",), {"pve02", "pve03"})
    assert (tmp_path / "locks/pvefleet/owner").read_text() == f"{RUN}\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "state"),
    [("run.resume", RunState.DONE), ("run.undo", RunState.UNDONE), ("run.clean --run", RunState.CLEANED)],
)
@pytest.mark.parametrize("full_from_start", [True, False])
def test_an_interrupted_failover_is_closed_without_the_full_node(
    command: str, state: RunState, full_from_start: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = failover_stage(tmp_path)
    # The first plan avoids pve01 in both cases. If the lease still fits, pve01 holds it when its disk fills up.
    stage.world["pve01"].overrides["run-storage"] = (0, FULL, "")
    if full_from_start:
        break_disk(stage, "pve01")
    operator = StageOperator(stage, monkeypatch)

    def kill_after_first_command(_kill_point: int) -> None:
        if stage.commands_run:
            process.die()

    process = stage.process("one", on_kill_point=kill_after_first_command)
    with pytest.raises(Killed):
        runs.start(plan_of(stage, FAILOVER), process.run_context(), RUN)
    assert ("pve01" in leases(stage)) is not full_from_start
    if not full_from_start:
        break_disk(stage, "pve01")

    operator.type(f"pvefleet {command} {RUN}")

    assert (operator.last.state, leases(stage)) == (state, set()), operator.transcript


@pytest.mark.slow
def test_a_resume_that_needs_the_full_node_keeps_the_lease_and_clean_releases_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    change = CHANGES["node.reboot"]
    stage = change.stage(tmp_path)
    run_until_killed(stage, change)
    held = leases(stage)
    for node in held:
        break_disk(stage, node)
    operator = StageOperator(stage, monkeypatch)

    assert operator.type(f"pvefleet run.resume {RUN}").endswith(runbook_for("pve01")), operator.transcript
    assert leases(stage) == held

    operator.type(f"pvefleet run.clean --run {RUN}")
    assert isinstance(operator.last, RunNoteReport), operator.transcript
    assert (operator.last.missed, leases(stage)) == ((), set())


@pytest.mark.parametrize("split", [False, True])
def test_a_scheduled_change_may_skip_a_full_node_unless_that_would_hide_a_split_brain(
    split: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    change = CHANGES["snapshot.apply"]
    stage = change.stage(tmp_path)
    break_disk(stage, "pve03")
    if split:
        stage.world["pve03"].partition, stage.world.expected = 1, 1

    with pytest.raises(Refused) as refused:
        run_change(StageOperator(stage, monkeypatch).fleet, change.procedure, ChangeOptions(unattended=True))

    assert isinstance(refused.value, NodeUnfit) is not split
