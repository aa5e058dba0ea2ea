"""Test drain and undrain on an in-memory cluster: every running guest leaves the node and later returns."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from pvefleet.engine import journal_copies, planning, reverts, runs
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.maintenance.checks import accepts_guests
from pvefleet.features.maintenance.command import undrain_from_journals
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.undrain_node import Undrain
from tests.support import kill_sweep
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import memory_config, plan, run, running_guests

HOME = {100: "pve02", 101: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_drain_stage(tmp_path / "stage")


def test_drain_plan_shows_the_migration_method_and_target_of_each_guest(stage: Stage) -> None:
    rows = {row.guest: (row.how, row.target) for row in plan(stage, Drain("pve02")).guests}

    assert rows == {
        100: ("live", "pve01"),
        101: ("off, stays", ""),
        102: ("short stop", "pve01"),
        103: ("live, by HA", "pve03"),
    }


@pytest.mark.slow
def test_drain_moves_all_running_guests_away_and_undrain_returns_them(stage: Stage) -> None:
    report = run(stage, Drain("pve02"))

    assert report.state is RunState.DONE, report.steps
    assert "pve02" not in running_guests(stage).values()
    assert running_guests(stage).keys() == {100, 102, 103, 110}
    assert "fab node.undrain pve02" in report.next[0]

    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")
    report = run(stage, undrain, 2)

    assert report.state is RunState.DONE, report.steps
    stage.advance_time(60)
    assert running_guests(stage) == {vmid: node for vmid, node in HOME.items() if vmid != 101}
    assert not stage.world.ha.manager["node_request"]


OBSTACLES = {
    "a device": ("hostpci0: 0000:01:00.0\n", "hostpci0 is a passed-through host device"),
    "an ISO": ("ide2: local:iso/a.iso,media=cdrom\n", "ide2 holds an ISO image on local storage"),
    "a backup": ("lock: backup\n", "the guest is locked (backup)"),
    "no room": (f"memory: {2**20}\n", "not enough capacity on pve01"),
}


@pytest.mark.parametrize("managed", [False, True], ids=["plain", "under HA"])
@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_unmovable_guest_refuses_the_drain_and_stop_rest_helps_unless_it_is_locked(
    stage: Stage, obstacle: str, managed: bool
) -> None:
    line, reason = OBSTACLES[obstacle]
    stage.world.vm(105, "pve02", SHARED_DISK_CONF.format(105).replace("memory: 512\n", "") + line, status="running")
    if managed:
        stage.world.add("vm:105", "pve02")

    refused = plan(stage, Drain("pve02"))
    allowed = plan(stage, Drain("pve02", stop_rest=True))

    assert refused.refusals == ("DRN-E-0001:pve02",)
    (row,) = [row for row in refused.guests if row.guest == 105]
    assert row.why.startswith(reason)
    assert (allowed.refusals == ()) == (obstacle != "a backup")


@pytest.mark.slow
def test_stop_rest_shuts_down_unmovable_guests_and_undrain_starts_them_again(stage: Stage) -> None:
    for vmid in (105, 106):
        stage.world.vm(vmid, "pve02", f"{SHARED_DISK_CONF.format(vmid)}hostpci0: 0000:01:00.0\n", status="running")
    stage.world.add("vm:106", "pve02", failback="0")

    assert run(stage, Drain("pve02", stop_rest=True)).state is RunState.DONE
    assert {105, 106}.isdisjoint(running_guests(stage))
    assert all(vmid in stage.world["pve02"].vms for vmid in (105, 106))

    report = run(
        stage, undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02"), 2
    )

    assert report.state is RunState.DONE, report.steps
    assert {vmid: running_guests(stage)[vmid] for vmid in (105, 106)} == {105: "pve02", 106: "pve02"}
    assert stage.world.ha_options("vm:106") == {"state": "started", "failback": "0"}


@pytest.mark.slow
def test_drain_with_eject_removes_a_local_iso_and_migrates_the_vm(stage: Stage) -> None:
    stage.world.vm(105, "pve02", f"{SHARED_DISK_CONF.format(105)}ide2: local:iso/a.iso,media=cdrom\n", status="running")

    report = run(stage, Drain("pve02", eject=True))

    assert report.state is RunState.DONE, report.steps
    assert running_guests(stage)[105] != "pve02"
    assert report.next[1].endswith("qm set 105 --ide2 local:iso/a.iso,media=cdrom")


def test_drain_migrates_a_vm_with_cpu_type_host_only_to_a_node_with_the_same_cpu(stage: Stage) -> None:
    stage.world.vm(105, "pve02", f"{SHARED_DISK_CONF.format(105)}cpu: host,flags=+aes\n", status="running")
    stage.world["pve01"].cpu_model, stage.world["pve03"].cpu_model = "Xeon 2", "Xeon 1"
    assert {row.target for row in plan(stage, Drain("pve02")).guests if row.guest == 105} == {"pve03"}

    stage.world["pve03"].cpu_model = "Xeon 2"  # type: ignore[attr-defined]
    (row,) = [row for row in plan(stage, Drain("pve02")).guests if row.guest == 105]
    assert row.why == "the VM has CPU type host, and pve01 has a different CPU: Xeon 2 instead of Xeon 1"


def test_drain_cannot_move_a_guest_that_a_strict_ha_rule_pins_to_the_node(stage: Stage) -> None:
    stage.world.node_affinity("here", "vm:103", "pve02", strict=True)

    (row,) = [row for row in plan(stage, Drain("pve02")).guests if row.guest == 103]
    assert row.why == "a strict HA rule or group allows only pve02 (rule here)"


def test_drain_cannot_move_a_guest_when_negative_affinity_excludes_all_other_nodes(stage: Stage) -> None:
    for vmid, node in ((120, "pve01"), (121, "pve03")):
        stage.world.vm(vmid, node, SHARED_DISK_CONF.format(vmid), status="running")
        stage.world.add(f"vm:{vmid}", node)
    stage.world.resource_affinity("apart", "negative", "vm:103,vm:120,vm:121")

    (row,) = [row for row in plan(stage, Drain("pve02")).guests if row.guest == 103]
    assert row.why == "a resource affinity rule keeps vm:103 apart from vm:120 on pve01, vm:121 on pve03 (rule apart)"


def test_drain_reserves_memory_for_the_guests_that_ha_will_move(stage: Stage) -> None:
    """Each of the other nodes has 40 GiB of capacity. The HA guest needs 30 GiB on the node that HA chooses."""
    stage.world.vm(105, "pve02", memory_config(30), status="running")
    stage.world.add("vm:105", "pve02")
    stage.world.vm(106, "pve02", memory_config(30), status="running")
    fitting_plan = plan(stage, Drain("pve02"))

    assert fitting_plan.refusals == ()
    assert {row.target for row in fitting_plan.guests if row.guest in (105, 106)} == {"pve01", "pve03"}

    stage.world.vm(107, "pve02", memory_config(15), status="running")
    assert plan(stage, Drain("pve02")).refusals == ("DRN-E-0001:pve02",)


def test_drain_suggests_the_static_scheduler_when_ha_would_overfill_a_node(stage: Stage) -> None:
    """The basic HA scheduler counts guests: pve03 has one large guest, and pve01 has three small ones."""
    for vmid, node, gib in ((111, "pve01", 1), (112, "pve01", 1), (120, "pve03", 40), (105, "pve02", 20)):
        stage.world.vm(vmid, node, memory_config(gib), status="running")
    stage.world.add("vm:105", "pve02")
    stage.world["pve03"].memory = 8 * 2**30
    refused = plan(stage, Drain("pve02"))

    (row,) = [row for row in refused.guests if row.guest == 105]
    assert row.why.startswith(
        "HA would choose pve03 as the target, which is not possible: not enough capacity on pve03"
    )
    (finding,) = refused.blocking_findings
    assert finding.evidence == ("the basic HA scheduler only counts guests; with crs: ha=static, HA could place 105",)

    stage.world.ha.datacenter = "crs: ha=static\n"
    static_plan = plan(stage, Drain("pve02"))
    assert (static_plan.refusals, {row.target for row in static_plan.guests if row.guest == 105}) == (
        (),
        {"pve01"},
    )


def test_drain_plan_warns_that_the_dynamic_ha_scheduler_may_choose_another_target(stage: Stage) -> None:
    stage.world.ha.datacenter = "crs: ha=dynamic\n"

    (row,) = [row for row in plan(stage, Drain("pve02")).guests if row.guest == 103]

    assert row.target
    assert row.why == "HA may choose another node, depending on the current load"


PLANNED_ACTIONS = {
    "it would have left": ("", Drain("pve02")),
    "it would have been shut down": ("hostpci0: 0000:01:00.0\n", Drain("pve02", stop_rest=True)),
    "its ISO would have been taken out": ("ide2: local:iso/a.iso,media=cdrom\n", Drain("pve02", eject=True)),
}


@pytest.mark.slow
@pytest.mark.parametrize("planned_action", PLANNED_ACTIONS)
def test_drain_skips_a_guest_that_ha_has_moved_away_since_planning(stage: Stage, planned_action: str) -> None:
    """Dynamic balancing can move a guest at any time. The test assumes that the guest's obstacle has been removed."""
    line, procedure = PLANNED_ACTIONS[planned_action]
    stage.world.ha.datacenter = "crs: ha=dynamic\n"
    stage.world.vm(105, "pve02", SHARED_DISK_CONF.format(105) + line, status="running")
    stage.world.add("vm:105", "pve02")
    process, moved = stage.process("one"), []
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

    def rebalance(_kill_point: int) -> None:
        if not moved and (not line or list(stage.root.glob("nodes/*/pvefleet/runs/*/journal"))):
            moved.append(105)
            stage.migrate_at_once(105, "pve01")

    process.on_kill_point = rebalance
    report = runs.start(planned, process.run_context(), "20261121-032104-0001")

    assert moved
    assert report.state is RunState.DONE, report.steps
    assert running_guests(stage)[105] == "pve01"
    assert "pve02" not in running_guests(stage).values()
    assert not [line for _, line in stage.commands_run if "105" in line], "no command was run for VM 105"


@pytest.mark.parametrize("procedure", [Drain("pve02"), Drain("pve02", stop_rest=True)], ids=["plain", "stop-rest"])
def test_drain_plan_accepts_a_guest_that_ha_is_already_migrating_away(stage: Stage, procedure: Drain) -> None:
    """This state occurs right after the undrain of another node."""
    stage.world.vm(103, "pve02", f"{SHARED_DISK_CONF.format(103)}lock: migrate\n", status="running")
    stage.world.ha.manager["service_status"]["vm:103"] |= {"state": "migrate", "target": "pve01"}

    planned = plan(stage, procedure)

    (row,) = [row for row in planned.guests if row.guest == 103]
    assert (planned.refusals, row.target, row.how) == ((), "pve01", "live, by HA")


@pytest.mark.parametrize("ha_state", ["disarmed", "no manager"])
def test_drain_and_undrain_are_refused_while_ha_is_disarmed_or_has_no_active_crm(stage: Stage, ha_state: str) -> None:
    if ha_state == "disarmed":
        stage.world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
    else:
        stage.world.ha.manager_age = 300

    assert "DRN-E-0002:lab" in plan(stage, Drain("pve02")).refusals
    assert "DRN-E-0002:lab" in plan(stage, Undrain("pve02")).refusals


def test_drain_does_not_choose_a_target_node_that_is_in_maintenance(stage: Stage) -> None:
    stage.world.maintenance("pve03")

    assert {row.target for row in plan(stage, Drain("pve02")).guests if row.target} == {"pve01"}


def test_node_accepts_no_guests_as_soon_as_its_maintenance_mode_is_requested(stage: Stage) -> None:
    """The LRM needs one round to process the request. Until then, the CRM reports the node as online."""
    stage.world.ha.manager["node_request"] = {"pve03": {"maintenance": 1}}

    facts = stage.process("one").run_context().observe(plan_reads(Drain))

    assert [accepts_guests(facts, node=node).met for node in ("pve01", "pve03")] == [True, False]


@pytest.mark.slow
def test_undrain_leaves_a_guest_that_was_moved_again_after_the_drain(stage: Stage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    stage.migrate_at_once(100, "pve03")

    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")

    rows = {row.guest: (row.target, row.why) for row in plan(stage, undrain).guests}
    assert rows == {100: ("", "the guest was moved to pve03 after the drain"), 102: ("pve02", ""), 103: ("pve02", "")}


@pytest.mark.slow
def test_second_undrain_has_no_guests_to_migrate_back(stage: Stage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    assert (
        run(
            stage,
            undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02"),
            2,
        ).state
        is RunState.DONE
    )

    assert undrain_from_journals(
        journal_copies.read_runs(stage.process("third").run_context()).runs, "pve02"
    ) == Undrain("pve02")


@pytest.mark.slow
def test_drain_enables_maintenance_mode_again_if_a_request_to_disable_it_is_queued(stage: Stage) -> None:
    stage.run("pve01", "ha-manager crm-command node-maintenance enable pve02")
    stage.advance_time(120)
    stage.run("pve01", "ha-manager crm-command node-maintenance disable pve02")

    report = run(stage, Drain("pve02"))
    stage.advance_time(60)

    assert report.state is RunState.DONE, report.steps
    assert "pve02" in stage.world.ha.manager["node_request"]
    assert "pve02" not in running_guests(stage).values()


@pytest.mark.slow
def test_drain_reports_maintenance_mode_that_was_disabled_outside_the_run(stage: Stage) -> None:
    """HA moves its guest slowly, so an operator stops waiting and disables maintenance mode with ``ha-manager``."""
    stage.seconds["migrate"] = 100
    stage.call_later(60.0, lambda: stage.run("pve01", "ha-manager crm-command node-maintenance disable pve02"))

    report = run(stage, Drain("pve02"))

    assert report.state is RunState.PARTLY
    assert {step.id: step.why for step in report.steps}[
        "left/pve02"
    ] == "maintenance mode on pve02 was disabled outside this run"
    assert running_guests(stage)[100] != "pve02", "the non-HA guests have still migrated"


@pytest.mark.slow
def test_drain_with_a_failed_migration_reports_that_the_node_stays_in_maintenance_mode(stage: Stage) -> None:
    before = running_guests(stage)
    stage.fail("pct migrate 102")

    report = run(stage, Drain("pve02"))

    assert report.state is RunState.PARTLY
    assert "pve02 stays in maintenance mode and receives no guests until you run: fab node.undrain pve02" in report.next
    known_runs = journal_copies.read_runs(stage.process("later").run_context()).runs
    assert run(stage, undrain_from_journals(known_runs, "pve02"), 2).state is RunState.DONE
    assert running_guests(stage) == before


@pytest.mark.sweep
def test_resumed_drain_empties_the_node_at_every_kill_point(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        procedure = Drain("pve02")
        planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        runs.start(planned, process.run_context(), "20261121-032104-0001")

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), Drain)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert "pve02" not in running_guests(stage).values(), kill_point
        assert running_guests(stage).keys() == {100, 102, 103, 110}, kill_point

    kill_sweep.sweep(tmp_path, make_drain_stage, begin, check)


def kill_drain_after(stage: Stage, step: str) -> None:
    process = stage.process("one")

    def kill_if_step_is_done(_kill_point: int) -> None:
        if any(event.step == step and event.phase == "done" for event in process.events):
            process.die()

    process.on_kill_point = kill_if_step_is_done
    planned = planning.plan(Drain("pve02"), facts_for(Drain("pve02"), process.run_context()), ())
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")


@pytest.mark.slow
def test_run_clean_of_an_interrupted_drain_disables_maintenance_mode(stage: Stage) -> None:
    kill_drain_after(stage, "maintenance/pve02")

    report = resume_open_run(stage.process("two"), Drain, runs.clean, sweep="cleaned")

    assert report is not None
    assert report.state is RunState.CLEANED
    assert not stage.world.ha.manager["node_request"]


@pytest.mark.slow
def test_undo_of_an_interrupted_drain_returns_all_guests_to_the_node(stage: Stage) -> None:
    kill_drain_after(stage, "left/pve02")

    report = resume_open_run(stage.process("two"), Drain, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    stage.advance_time(60)
    assert running_guests(stage) == {vmid: node for vmid, node in HOME.items() if vmid != 101}


def test_drain_ignores_a_stale_ha_node_status_when_no_crm_is_active(stage: Stage) -> None:
    """The last HA resource was removed long ago, while pve03 was offline."""
    stage.world.ha.resources, stage.world.ha.manager_age = "", 10**6
    stage.world.ha.manager["service_status"] = {}
    stage.world.ha.manager["node_status"] |= {"pve03": "unknown"}

    assert {row.target for row in plan(stage, Drain("pve02")).guests if row.target} == {"pve01", "pve03"}


@pytest.mark.slow
def test_maintenance_mode_can_be_reverted_without_the_journal_of_the_node_that_enabled_it(stage: Stage) -> None:
    def kill_after_the_request(_: int) -> None:
        if any("node-maintenance enable" in line for _, line in stage.commands_run):
            process.die()

    process = stage.process("drain", on_kill_point=kill_after_the_request)
    planned = planning.plan(Drain("pve02"), facts_for(Drain("pve02"), process.run_context()), ())
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")
    (acting,) = {node for node, line in stage.commands_run if "node-maintenance enable" in line}
    shutil.rmtree(stage.root / "nodes" / acting / "pvefleet")

    (known,) = journal_copies.read_runs(stage.process("elsewhere").run_context()).runs

    lanes = reverts.abort_lanes(runs.lanes_of(known.header, Drain("pve02")), known.entries)
    assert [step.id for lane in lanes for step in lane.steps] == ["service/pve02"]
