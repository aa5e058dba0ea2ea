"""``--stop-rest`` shuts guests down within their own timeout, and never by force."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_report import build_run_report
from pvefleet.features.maintenance.command import undrain_from_journals
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from tests.support import kill_sweep
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage, make_empty_world, with_storages
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import run, running_guests

pytestmark = pytest.mark.slow

DRAIN = Drain("pve02", stop_rest=True)
DEVICE = "hostpci0: 0000:01:00.0\n"


def with_slow_vm(directory: Path, *, managed: bool = True, seconds: int = 400) -> Stage:
    """Return a cluster in which VM 106 is the only guest on pve02, cannot migrate, and has ``down=600``."""
    world = with_storages(make_empty_world())
    world.vm(106, "pve02", f"{SHARED_DISK_CONF.format(106)}{DEVICE}startup: down=600\n", status="running")
    world.vm(110, "pve01", SHARED_DISK_CONF.format(110), status="running")
    world.add("vm:110", "pve01")
    if managed:
        world.add("vm:106", "pve02")
    stage = Stage(directory, world)
    stage.world.shutdown_seconds[106] = seconds
    return stage


def begin(process: Process, procedure: Any = DRAIN) -> None:
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    runs.start(planned, process.run_context(), "20261121-032104-0001")


def kill_after(stage: Stage, procedure: Any, step: str) -> None:
    process = stage.process("one")

    def die(_kill_point: int) -> None:
        if any((event.step, event.phase) == (step, "done") for event in process.events):
            process.die()

    process.on_kill_point = die
    with pytest.raises(Killed):
        begin(process, procedure)


@pytest.mark.parametrize(
    ("procedure", "managed"),
    [(DRAIN, False), (DRAIN, True), (Reboot(("pve02",), stop_rest=True), True), (Shutdown("pve02", True), True)],
    ids=["drain without HA", "drain", "reboot", "shutdown"],
)
def test_stop_rest_gives_a_slow_vm_its_down_timeout_and_does_not_kill_it(
    tmp_path: Path, procedure: Any, managed: bool
) -> None:
    stage = with_slow_vm(tmp_path, managed=managed)

    report = run(stage, procedure)

    assert (stage.killed, stage.running_at_shutdown) == ([], [])
    assert ("pve02", "qm shutdown 106 --timeout 600") in stage.commands_run
    assert report.state is RunState.DONE, report.steps
    restarted = isinstance(procedure, Reboot)
    assert (106 in running_guests(stage)) is restarted
    if managed:
        assert stage.world.ha_options("vm:106")["state"] == ("started" if restarted else "stopped")


def test_stop_rest_does_not_put_a_slow_ha_container_into_the_error_state(tmp_path: Path) -> None:
    stage = with_slow_vm(tmp_path, managed=False, seconds=0)
    stage.world.ct(107, "pve02", "rootfs: nas:107/vm-107-disk-0.raw,size=4G\ndev0: /dev/ttyS0\n", status="running")
    stage.world.add("ct:107", "pve02")
    stage.world.shutdown_seconds[107] = 120

    report = run(stage, DRAIN)

    assert report.state is RunState.DONE, report.steps
    assert stage.world.ha.manager["service_status"]["ct:107"]["state"] == "stopped"  # type: ignore[index]


def test_stop_rest_leaves_an_ha_vm_running_under_ha_when_its_shutdown_times_out(tmp_path: Path) -> None:
    stage = with_slow_vm(tmp_path, seconds=10**6)

    report = run(stage, DRAIN)
    stage.advance_time(120)

    assert stage.killed == []
    assert report.exit_code != 0
    assert "got timeout" in {step.id: step.why for step in report.steps}["shutdown/106"]
    assert (running_guests(stage)[106], stage.world.ha_options("vm:106")["state"]) == ("pve02", "started")


@pytest.mark.parametrize("procedure", [DRAIN, Reboot(("pve02",), stop_rest=True)], ids=["drain", "reboot"])
@pytest.mark.parametrize("abort", [runs.undo, runs.clean], ids=["undo", "clean"])
def test_undo_or_clean_returns_a_guest_stopped_by_stop_rest_to_ha(tmp_path: Path, procedure: Any, abort: Any) -> None:
    stage = with_slow_vm(tmp_path, seconds=0)
    kill_after(stage, procedure, "shutdown/106")
    assert stage.world.ha_options("vm:106")["state"] == "ignored"

    report = resume_open_run(
        stage.process("two"), type(procedure), abort, sweep="undone" if abort is runs.undo else "cleaned"
    )

    assert report is not None
    assert report.exit_code == 0, report.steps
    assert (running_guests(stage)[106], stage.world.ha_options("vm:106")["state"]) == ("pve02", "started")


def test_undrain_returns_a_guest_to_ha_that_an_earlier_drain_left_ignored(tmp_path: Path) -> None:
    stage = with_slow_vm(tmp_path, seconds=0)
    fault = stage.fail("qm shutdown 106")
    run(stage, DRAIN)
    stage.world.set_ha_options("vm:106", state="ignored")
    stage.advance_time(30)
    fault.remove()
    assert run(stage, DRAIN, 2).state is RunState.DONE

    report = run(
        stage, undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02"), 3
    )

    assert report.state is RunState.DONE, report.steps
    assert (running_guests(stage)[106], stage.world.ha_options("vm:106")["state"]) == ("pve02", "started")


def test_a_node_shutdown_resumes_after_the_node_with_the_stopped_guest_is_off(tmp_path: Path) -> None:
    stage = with_slow_vm(tmp_path, managed=False, seconds=0)
    process = stage.process("one")
    process.on_kill_point = lambda _kill_point: process.die() if "poweroff" in str(stage.commands_run) else None
    with pytest.raises(Killed):
        begin(process, Shutdown("pve02", stop_rest=True))
    stage.advance_time(30)

    report = resume_open_run(stage.process("two"), Shutdown)

    assert report is not None
    assert report.state is RunState.DONE, report.steps


def test_a_drain_that_fails_midway_names_the_stopped_guests_and_undrain(tmp_path: Path) -> None:
    stage = make_drain_stage(tmp_path)
    stage.world.vm(105, "pve02", SHARED_DISK_CONF.format(105) + DEVICE, status="running")
    stage.fail("pct migrate 102")

    report = run(stage, DRAIN)

    (known,) = journal_copies.read_runs(stage.process("later").run_context()).runs
    shown = build_run_report(known.header, known.entries, runs.lanes_of(known.header, DRAIN), DRAIN)
    for run_report in (report, shown):
        assert (run_report.state, run_report.exit_code) == (RunState.PARTLY, 20)
        assert run_report.next_command == "fab node.undrain pve02"
        assert any("VM 105" in note for note in run_report.next)
    assert run(stage, undrain_from_journals([known], "pve02"), 2).state is RunState.DONE
    assert running_guests(stage)[105] == "pve02"


@pytest.mark.sweep
def test_a_drain_killed_at_any_moment_never_forces_the_ha_vm(tmp_path: Path) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), Drain)
        assert stage.killed == [], kill_point
        assert report is None or report.state is RunState.DONE, (kill_point, report)
        state = stage.world.ha_options("vm:106")["state"]
        untouched = report is None and not stage.commands_run
        assert (state, 106 in running_guests(stage)) == (("started", True) if untouched else ("stopped", False)), (
            kill_point
        )

    kill_sweep.sweep(tmp_path, lambda directory: with_slow_vm(directory, seconds=90), begin, check)
