"""Tests for writing corosync.conf with cluster.set-totem on an in-memory cluster.

A run arms the rollback timer, replaces the file with one rename, verifies the result and cancels the timer. The tests
also kill and undo runs, and change the cluster while they run.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import runs
from pvefleet.engine.lanes import Lane
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.set_totem import SetTotem
from pvefleet.features.corosync.sources import fallback
from pvefleet.features.corosync.write_conf import ConfChangePremise
from pvefleet.model.quorum.timers import are_link_timers_current
from tests.support import interrupted_runs, kill_sweep
from tests.support.conf_stage import make_conf_stage
from tests.support.gates import check_name
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.programs.corosync import publish_conf
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.corosync_set_totem import (
    RUN,
    SET_TOKEN,
    config_versions,
    configured_token,
    ha_files_during_recovery,
    plan_set_totem,
    report_different_ring_id,
    run_set_totem,
)


def take_over_run(
    process: Process, action: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    return interrupted_runs.resume_open_run(process, SetTotem, action, sweep=sweep)


@pytest.mark.slow
def test_set_totem_applies_the_setting_on_all_nodes_and_leaves_no_temporary_files(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")

    report = run_set_totem(stage.process("one"))

    assert report.state is RunState.DONE
    assert configured_token(stage) == "5000"
    assert config_versions(stage) == {4}
    assert stage.leftover_files() == []


@pytest.mark.slow
def test_set_totem_reloads_a_second_time_for_the_link_timers_after_a_token_change_only(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    run_set_totem(stage.process("one"))
    assert are_link_timers_current(facts_for(SET_TOKEN, stage.process("two").run_context())).met
    assert [name for name, line in stage.commands_run if line == "corosync-cfgtool -R"] == ["pve01"]

    run_set_totem(stage.process("two"), "20261121-032104-0002", SetTotem(("join=60",)))
    assert sum(line == "corosync-cfgtool -R" for _, line in stage.commands_run) == 1


def test_set_totem_plan_shows_the_diff_of_corosync_conf(tmp_path: Path) -> None:
    report = plan_set_totem(make_conf_stage(tmp_path / "stage").process("one")).report

    assert "+  token: 5000" in report.diff
    assert "-  config_version: 3" in report.diff
    assert report.refusals == ()


@pytest.mark.slow
def test_set_totem_suggests_restart_corosync_for_a_setting_that_needs_a_restart(tmp_path: Path) -> None:
    process = make_conf_stage(tmp_path / "stage").process("one")

    report = runs.start(plan_set_totem(process, SetTotem(("netmtu=1400",))), process.run_context(), RUN)

    advice = "Restart corosync on one node at a time to apply netmtu=1400"
    assert report.next == (advice, "fab cluster.restart-corosync")
    assert report.next_command == "fab cluster.restart-corosync"


def sweep(directory: Path, check: Callable[[Stage, int], None]) -> None:
    """Kill the change at each kill point of an uninterrupted run, and call *check* on the resulting cluster."""
    assert kill_sweep.sweep(directory, make_conf_stage, run_set_totem, check) > 50


def check_resume(stage: Stage, kill_point: int) -> None:
    report = take_over_run(stage.process("two"))
    if report is None:
        assert (configured_token(stage) == "5000") == (config_versions(stage) == {4}), kill_point
        return
    assert report.state is RunState.DONE, (kill_point, report.steps)
    assert configured_token(stage) == "5000", kill_point
    assert config_versions(stage) == {4}, kill_point
    assert stage.leftover_files() == [], kill_point


def check_undo(stage: Stage, kill_point: int) -> None:
    report = take_over_run(stage.process("two"), runs.undo, sweep="undone")
    if report is not None:
        assert report.state is RunState.UNDONE, (kill_point, report.steps)
        assert configured_token(stage) is None, kill_point
        assert len(config_versions(stage)) == 1, kill_point
        assert stage.leftover_files() == [], kill_point


@pytest.mark.sweep
def test_set_totem_killed_at_any_point_completes_when_another_process_resumes_it(tmp_path: Path) -> None:
    sweep(tmp_path, check_resume)


def test_set_totem_refuses_nodes_with_different_corosync_versions(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    stage.world["pve02"].overrides["corosync-version"] = (0, "Corosync Cluster Engine, version '3.1.7'\n", "")

    refusals = plan_set_totem(stage.process("one")).report.refusals

    assert [refusal.split(":")[0] for refusal in refusals] == ["EDT-E-0016"]


@pytest.mark.sweep
def test_set_totem_killed_at_any_point_is_reverted_when_another_process_undoes_it(tmp_path: Path) -> None:
    sweep(tmp_path, check_undo)


@pytest.mark.slow
def test_undoing_set_totem_after_the_write_restores_the_old_values_with_a_higher_version(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    written_at: list[int] = []

    def kill_after_write(moment: int) -> None:
        if configured_token(stage) == "5000" and not written_at:
            written_at.append(moment)
            raise Killed

    with pytest.raises(Killed):
        run_set_totem(stage.process("one", on_kill_point=kill_after_write))

    report = take_over_run(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert "corosync-cfgtool -R" in report.next[0], "link timers need another reload to follow the old token"
    assert configured_token(stage) is None
    assert config_versions(stage) == {5}
    assert stage.leftover_files() == []


@pytest.mark.slow
def test_set_totem_cannot_be_resumed_but_can_be_undone_after_the_automatic_rollback(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    (edit,) = plan_set_totem(stage.process("one")).premise.edits

    def kill_after_write(_moment: int) -> None:
        if configured_token(stage) == "5000":
            raise Killed

    with pytest.raises(Killed):
        run_set_totem(stage.process("one", on_kill_point=kill_after_write))
    # Simulate the rollback: the run was not resumed in time, and one node had not received the new file.
    stage.advance_time(60)
    stage.world.use_conf(edit.revert)
    for path in (*stage.root.glob("nodes/*/pvefleet/fallback"), *stage.root.glob("nodes/*/systemd/*")):
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    for name, node in stage.world.nodes.items():
        node.units.clear()
        stage.read_source(name, fallback.SOURCES[0])

    stopped = take_over_run(stage.process("two"))
    assert stopped is not None
    assert stopped.state is RunState.STOPPED, stopped.steps
    assert "the automatic rollback restored the previous corosync.conf as version 5" in stopped.steps[0].why

    undo_report = take_over_run(stage.process("three"), runs.undo, sweep="undone")
    assert undo_report is not None
    assert undo_report.state is RunState.UNDONE, undo_report.steps
    assert config_versions(stage) == {5}
    assert run_set_totem(stage.process("four"), "20261121-040000-0002").state is RunState.DONE
    assert configured_token(stage) == "5000"


@pytest.mark.slow
def test_cleaning_set_totem_before_the_write_leaves_only_the_old_configuration(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")

    def kill_after_arming(_moment: int) -> None:
        if len(list(stage.root.glob("nodes/*/pvefleet/fallback/deadline"))) == 3:
            raise Killed

    with pytest.raises(Killed):
        run_set_totem(stage.process("one", on_kill_point=kill_after_arming))
    report = take_over_run(stage.process("two"), runs.clean, sweep="cleaned")

    assert report is not None
    assert report.state is RunState.CLEANED, report.steps
    assert config_versions(stage) == {3}
    assert stage.leftover_files() == []


@pytest.mark.slow
def test_set_totem_does_not_write_a_file_that_corosync_on_one_node_would_reject(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage", broken=("pve02",))

    report = run_set_totem(stage.process("one"))

    assert report.state is RunState.STOPPED
    assert config_versions(stage) == {3}
    assert "corosync on pve02 would reject the new configuration: parse error" in report.steps[1].why


def test_set_totem_is_refused_if_corosync_conf_changed_since_the_plan(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    process = stage.process("one")
    plan = plan_set_totem(process)
    stage.world.use_conf(stage.world.generate_conf(7))

    with pytest.raises(Refused, match="has changed since the plan"):
        runs.start(plan, process.run_context(), RUN)

    assert config_versions(stage) == {7}
    assert stage.leftover_files() == []


def test_set_totem_is_refused_while_the_rollback_timer_of_another_change_is_armed(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    directory = stage.node("pve03") / "pvefleet" / "fallback"
    directory.mkdir(parents=True)
    (directory / "plan").write_text("version 9\n")
    (directory / "deadline").write_text("9999999999\n")
    stage.world["pve03"].units["pvefleet-fallback.timer"] = "active"
    stage.read_source("pve03", fallback.SOURCES[0])

    assert plan_set_totem(stage.process("one")).report.refusals == ("CHG-E-0002:pve03",)


@dataclass(frozen=True, slots=True)
class SetTotemWithoutGate(SetTotem):
    """The set-totem procedure, without the gate of its write step that *dropped* names."""

    dropped: str = ""

    def lanes(self, premise: ConfChangePremise) -> Iterator[Lane]:
        for lane in SetTotem(self.settings, self.accepted).lanes(premise):
            yield Lane(
                tuple(
                    replace(step, gate=tuple(check for check in step.gate if check_name(check) != self.dropped))
                    if step.id.startswith("write/")
                    else step
                    for step in lane.steps
                )
            )


def ha_files_with_a_dead_crm() -> tuple[int, str, str]:
    world = World(3)
    world.add("vm:100", "pve02")
    world.ha.manager_age = 600
    return world._ha_files(world["pve01"])


GATE_FAULTS: dict[str, Callable[[World], object]] = {
    "all_nodes_are_members": report_different_ring_id,
    "links_are_connected": lambda world: world.cut.add(("pve03", 1)),
    "all_run_same_config": lambda world: setattr(world["pve03"], "config_version", 2),
    "pmxcfs_writable_on_all": lambda world: setattr(world["pve03"], "pmxcfs", "read-only"),
    "disk_space_on_all": lambda world: world["pve03"].overrides.update({"corosync-room": (0, "4096\n", "")}),
    "is_ha_settled": lambda world: [
        node.overrides.update({"ha-files": ha_files_with_a_dead_crm()}) for node in world.nodes.values()
    ],
    "no_resource_in_transition": lambda world: [
        node.overrides.update({"ha-files": ha_files_during_recovery()}) for node in world.nodes.values()
    ],
}
ONLY_DETECTED_BY_GATE = {"disk_space_on_all", "no_resource_in_transition"}
"""Only the gates detect these faults: in memory, a full disk accepts writes and a reload does not disturb HA."""
RECHECKED_BY_SCRIPT = {"conf_is_written", "rollback_is_armed"}
"""The write script checks these conditions again while it holds the lock."""


def test_every_gate_of_the_set_totem_write_has_a_fault_or_is_rechecked_by_the_script(tmp_path: Path) -> None:
    plan = plan_set_totem(make_conf_stage(tmp_path / "stage").process("one"))
    (write,) = [step for step in plan.lanes[0].steps if step.id.startswith("write/")]

    assert {check_name(check) for check in write.gate} == set(GATE_FAULTS) | RECHECKED_BY_SCRIPT


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATE_FAULTS)
def test_set_totem_writes_corosync_conf_despite_a_fault_only_if_its_gate_is_removed(tmp_path: Path, gate: str) -> None:
    """The fault appears after all rollback timers are armed, so only the gate can stop the write."""
    for dropped in ("", gate):
        stage = make_conf_stage(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = plan_set_totem(process, SetTotemWithoutGate(SET_TOKEN.settings, dropped=dropped))

        def inject_fault_after_arming(_moment: int, stage: Stage = stage) -> None:
            journals = [path.read_text() for path in stage.root.glob("nodes/pve03/pvefleet/runs/*/journal")]
            if any('"arm/4","phase":"done"' in text for text in journals):
                GATE_FAULTS[gate](stage.world)

        process.on_kill_point = inject_fault_after_arming
        report = runs.start(plan, process.run_context(), RUN)

        assert (report.state is RunState.DONE) is (dropped in ONLY_DETECTED_BY_GATE)
        assert (configured_token(stage) == "5000") is bool(dropped), (dropped, report.steps)


@pytest.mark.slow
def test_set_totem_stops_at_once_and_can_be_resumed_if_the_write_script_finds_a_changed_file(tmp_path: Path) -> None:
    """Another process writes the file between the last poll and the lock.

    The step has changed nothing, so the run does not wait for its verification.
    """
    stage = make_conf_stage(tmp_path / "stage")
    process = stage.process("one")
    before = stage.world.shared_conf("pve01")

    def edit_file_after_gate(_moment: int) -> None:
        journals = [path.read_text() for path in stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")]
        if any('"write/4","phase":"intent"' in text for text in journals):
            publish_conf(stage, "pve01", before + "# edited by hand\n")

    process.on_kill_point = edit_file_after_gate
    report = run_set_totem(process)

    assert report.state is RunState.STOPPED
    assert report.exit_code == 20
    write = next(step for step in report.steps if step.id == "write/4")
    assert (write.phase, write.why.split(": ")[-1]) == (
        "refused",
        "/etc/pve/corosync.conf has changed since the plan was made",
    )
    assert configured_token(stage) is None

    publish_conf(stage, "pve01", before)
    resumed = take_over_run(stage.process("two"))

    assert resumed is not None
    assert resumed.state is RunState.DONE
    assert configured_token(stage) == "5000"
    assert stage.leftover_files() == []


@pytest.mark.slow
@pytest.mark.parametrize("after_step", ["stage/", "arm/", "write/"])
def test_set_totem_tolerates_a_brief_link_outage_between_its_steps(tmp_path: Path, after_step: str) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    process = stage.process("one")
    down: list[int] = []

    def cut_link_briefly(moment: int) -> None:
        if not down and any(event.step.startswith(after_step) and event.phase == "done" for event in process.events):
            down.append(moment)
            stage.world.cut.add(("pve03", 1))
            stage.call_later(1.0, lambda: stage.world.cut.discard(("pve03", 1)))

    process.on_kill_point = cut_link_briefly
    report = run_set_totem(process)

    assert down
    assert report.state is RunState.DONE, report.steps
    assert stage.leftover_files() == []
