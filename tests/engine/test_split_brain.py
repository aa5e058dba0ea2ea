"""While two partitions are quorate, the engine refuses every change except those that only stop guests."""

from __future__ import annotations

from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.findings.quorum import SPLIT_BRAIN
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.lanes import actions_of
from pvefleet.engine.reports.runs import RunNoteReport, RunReport, RunState
from pvefleet.engine.split_brain import SplitBrainWatch
from pvefleet.facts.base import BASE, QUORUM
from pvefleet.features.cluster_power.emergency.procedure import EmergencyShutdown, plan_emergency
from pvefleet.features.guest_power.procedures import StartGuests, StopGuests
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from tests.released.changes import CHANGES
from tests.released.journals import RUN, plan_and_run, run_until_killed
from tests.support.fleets import fleet_of
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage
from tests.support.stage_operator import StageOperator

STOP_GUESTS = {"guest.stop", "guest.shutdown"}
WITHOUT_SECOND_MEMBER = {"cluster.create", "cluster.reset"}
"""The scenarios of these procedures have no member that could be isolated, so they get an ordinary cluster."""
RUNBOOK = "runbook.show split-brain"


def split(world: World) -> None:
    """Isolate the last member with forced quorum. Offline members return, so that each side has a node."""
    members = [node for node in world.nodelist if node.name in world.listed]
    for node in members:
        node.unreachable, node.corosync, node.partition = None, "running", 0
    members[-1].partition, world.expected = 1, 1


def heal(world: World) -> None:
    world.expected = None
    for node in world.nodes.values():
        node.partition = 0


def plan_of(stage: Stage, procedure: object, *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context(), accepts), accepts)


def leases(stage: Stage) -> set[str]:
    return {held.node for held in journal_copies.read_runs(stage.process("reader").run_context()).leases}


def advised(error: Refused) -> list[str]:
    return [step.command.partition(" ")[2] for step in error.advice if step.command]


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(CHANGES))
def test_every_procedure_is_refused_in_a_split_brain_unless_it_only_stops_guests(name: str, tmp_path: Path) -> None:
    change = CHANGES[name]
    stage = (make_power_stage if name in WITHOUT_SECOND_MEMBER else change.stage)(tmp_path)
    split(stage.world)

    report = plan_of(stage, change.procedure).report

    if name in STOP_GUESTS:
        assert (report.refusals, bool(report.steps)) == ((), True)
    else:
        assert report.refusals[0] == f"{SPLIT_BRAIN}:lab"
        assert RUNBOOK in report.next_command


def test_a_split_brain_cannot_be_accepted(tmp_path: Path) -> None:
    change = CHANGES["guest.start"]
    stage = change.stage(tmp_path)
    split(stage.world)

    with pytest.raises(UsageError, match="cannot be overridden"):
        plan_of(stage, change.procedure, Accept(SPLIT_BRAIN, "", "urgent"))


def test_a_guest_that_one_side_does_not_know_is_refused_because_of_the_split_brain(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    split(stage.world)

    with pytest.raises(Refused, match=SPLIT_BRAIN):
        plan_of(stage, StartGuests("4711"))


def test_a_stop_that_also_holds_the_guests_is_refused(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    split(stage.world)

    assert f"{SPLIT_BRAIN}:lab" in plan_of(stage, StopGuests("100", hold_for="standby")).report.refusals


@pytest.mark.slow
@pytest.mark.parametrize("isolated", ["pve01", "pve02", "pve03"])
@pytest.mark.parametrize("name", sorted(STOP_GUESTS))
def test_guests_are_stopped_on_both_sides(name: str, isolated: str, tmp_path: Path) -> None:
    stage = CHANGES[name].stage(tmp_path)
    stage.world[isolated].partition, stage.world.expected = 1, 1

    report = plan_and_run(stage.process("one"), CHANGES[name])

    assert (report.state, len(report.steps), leases(stage)) == (RunState.DONE, 2, set())
    assert not any((tmp_path / "locks").iterdir())


def test_the_emergency_shutdown_covers_both_sides(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    split(stage.world)
    procedure = EmergencyShutdown(tuple(stage.world.nodes), 300)

    planned = plan_emergency(procedure, facts_for(procedure, stage.world))

    assert planned.report.refusals == ()
    assert SPLIT_BRAIN not in {finding.code for finding in planned.report.findings}
    assert {command.node for step in actions_of(planned.lanes) for command in step.act} == set(stage.world.nodes)


def test_the_split_brain_runbook_needs_no_change_that_the_engine_refuses() -> None:
    world = World(3)
    split(world)

    steps = show_runbook(fleet_of(world), "split-brain", settings=("node=pve03",), language="en").runbook.steps

    tasks = {line[0] for step in steps for line in step.pvefleet}
    assert tasks
    assert not {task for task in tasks if ns[task].changes} - STOP_GUESTS


def test_a_split_brain_that_begins_at_the_prompt_is_refused_under_the_lease(tmp_path: Path) -> None:
    change = CHANGES["snapshot.create"]
    stage = change.stage(tmp_path)
    planned = plan_of(stage, change.procedure)
    split(stage.world)

    with pytest.raises(Refused, match=SPLIT_BRAIN) as refused:
        runs.start(planned, stage.process("one").run_context(), RUN)

    assert advised(refused.value) == [f"{RUNBOOK} --set node=pve03"]
    assert (stage.commands_run, leases(stage)) == ([], set())


def test_no_further_step_acts_after_a_poll_has_shown_a_split_brain(tmp_path: Path) -> None:
    change = CHANGES["replication.apply"]
    stage = change.stage(tmp_path)

    def split_after_first_command(_kill_point: int) -> None:
        if stage.commands_run:
            split(stage.world)

    report = plan_and_run(stage.process("one", on_kill_point=split_after_first_command), change)

    assert len(stage.commands_run) == 1
    assert [step.phase for step in report.steps][:2] == ["done", "refused"]
    assert SPLIT_BRAIN in report.steps[1].why


def test_a_split_brain_is_remembered_until_both_sides_report_that_it_has_ended() -> None:
    world, watch = World(3), SplitBrainWatch()
    split(world)
    watch.update(world.facts(QUORUM))
    heal(world)

    world["pve03"].corosync = "frozen"
    watch.update(world.facts(BASE))
    assert SPLIT_BRAIN in watch.reason

    world["pve03"].corosync = "running"
    watch.update(world.facts(BASE))
    assert watch.reason == ""


def killed_in_split_brain(name: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    stage = CHANGES[name].stage(directory)
    run_until_killed(stage, CHANGES[name])
    split(stage.world)
    stage.commands_run.clear()
    return StageOperator(stage, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize("task", ["run.resume", "run.undo"])
def test_resume_and_undo_are_refused_and_lead_to_a_free_lease(
    task: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = killed_in_split_brain("snapshot.create", tmp_path, monkeypatch)

    clean = operator.type(f"pvefleet {task} {RUN}")
    assert advised(operator.last) == [f"run.clean --run {RUN}", f"{RUNBOOK} --set node=pve03"]
    operator.type(clean)

    assert operator.last.state is RunState.CLEANED
    assert (operator.stage.commands_run, leases(operator.stage)) == ([], set())


@pytest.mark.slow
def test_a_stop_is_resumed_but_not_undone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    operator = killed_in_split_brain("guest.stop", tmp_path, monkeypatch)

    operator.type(f"pvefleet run.undo {RUN}")
    assert SPLIT_BRAIN in operator.last.message

    operator.type(f"pvefleet run.resume {RUN}")
    assert operator.last.state is RunState.DONE


@pytest.mark.slow
def test_clean_releases_the_lease_and_reverts_only_after_the_split_brain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = killed_in_split_brain("node.reboot", tmp_path, monkeypatch)
    stage, clean = operator.stage, f"pvefleet run.clean --run {RUN}"

    operator.type(clean)
    assert isinstance(operator.last, RunNoteReport), operator.transcript
    assert (stage.commands_run, leases(stage)) == ([], set())

    operator.type(clean)
    assert advised(operator.last) == [f"{RUNBOOK} --set node=pve03"]

    heal(stage.world)
    operator.type(clean)
    assert isinstance(operator.last, RunReport)
    assert (operator.last.state, bool(stage.commands_run)) == (RunState.CLEANED, True), operator.transcript
