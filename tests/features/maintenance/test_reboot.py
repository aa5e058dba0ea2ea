"""Test rolling reboots and node shutdowns on an in-memory cluster: no running guest goes down with its node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.runs import undo_run
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.maintenance.command import undrain_from_journals
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.maintenance.undrain_node import Undrain
from tests.support import kill_sweep
from tests.support.drain_stage import make_drain_stage, make_drain_world
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.ha import HaState
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.drain_reboot import ORIGINAL_PLACEMENT, boot_counts
from tests.support.staged_fleet import fleet_for_stage

ALL = ("pve01", "pve02", "pve03")


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_drain_stage(tmp_path / "stage")


@pytest.mark.slow
def test_rolling_reboot_boots_each_node_once_and_returns_all_guests(stage: Stage) -> None:
    report = run(stage, Reboot(ALL))

    assert report.state is RunState.DONE, [step for step in report.steps if step.phase != "done"]
    assert boot_counts(stage) == {"pve01": 2, "pve02": 2, "pve03": 2}
    assert running_guests(stage) == ORIGINAL_PLACEMENT
    assert stage.running_at_shutdown == []
    reboots = [step.id for step in report.steps if step.id.startswith("reboot/")]
    assert reboots[-1] == "reboot/pve01", "the CRM's node is rebooted last"


@pytest.mark.slow
def test_reboot_migrates_a_replicated_guest_to_its_replica_node_and_back(stage: Stage) -> None:
    """VM 105 has no replica, so its local disks migrate with it in both directions."""
    for vmid in (104, 105):
        stage.world.vm(vmid, "pve02", f"memory: 512\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        stage.world.pools.volume("pve02", f"vm-{vmid}-disk-0")
    stage.world.job("104-0", "pve03", on="pve02", exists=False)
    stage.world.add_replicas(104, "pve02", "pve03")

    report = run(stage, Reboot(("pve02",)))

    assert report.state is RunState.DONE, [step for step in report.steps if step.phase != "done"]
    moves = [(node, line.split()[3]) for node, line in stage.commands_run if line.startswith("qm migrate 104 ")]
    assert moves == [("pve02", "pve03"), ("pve03", "pve02")]
    assert running_guests(stage) == ORIGINAL_PLACEMENT | {104: "pve02", 105: "pve02"}


@pytest.mark.slow
def test_rolling_reboot_stops_at_the_first_node_that_stays_down(stage: Stage) -> None:
    stage.stays_down.add("pve02")

    report = run(stage, Reboot(("pve02", "pve01")))

    assert report.state is RunState.STUCK
    assert boot_counts(stage)["pve01"] == 1
    assert running_guests(stage).keys() == ORIGINAL_PLACEMENT.keys()
    assert any("fab node.power pve02 status" in line for line in report.next)


@pytest.mark.slow
def test_stuck_reboot_can_be_cleaned_and_a_later_undrain_finds_the_moved_guests(stage: Stage) -> None:
    stage.stays_down.add("pve02")
    run(stage, Reboot(("pve02",)))

    cleaned = resume_open_run(stage.process("two"), Reboot, runs.clean, sweep="cleaned")

    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED, cleaned.steps
    stage.power_on("pve02")
    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")
    assert [vmid for vmid, _ in undrain.away] == [100, 102]


@pytest.mark.slow
def test_reboot_keeps_a_previously_drained_node_in_maintenance_mode(stage: Stage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE

    assert run(stage, Reboot(("pve02",)), 2).state is RunState.DONE

    assert boot_counts(stage)["pve02"] == 2
    assert stage.world.ha.manager["node_request"] == {"pve02": {"maintenance": 1}}
    assert "pve02" not in running_guests(stage).values()


def two_node_cluster(directory: Path, device: bool = False) -> Stage:
    """Return a two-node cluster without HA resources, because HA would arm the watchdogs."""
    world = make_drain_world(2)
    world.ha = HaState(lrm_statuses=world.ha.lrm_statuses)
    world.armed.clear()
    world.device = QDeviceModel() if device else None
    return Stage(directory, world)


@pytest.mark.slow
def test_reboot_in_a_two_node_cluster_requires_accepting_the_loss_of_quorum(tmp_path: Path) -> None:
    stage = two_node_cluster(tmp_path / "stage")
    accept = Accept("DRN-W-0003", "lab", "at night")

    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0003:lab",)

    process = stage.process("one")
    reboot = Reboot(("pve02",))
    planned = planning.plan(reboot, facts_for(reboot, process.run_context(), [accept]), [accept])
    assert runs.start(planned, process.run_context(), "20261121-032104-0001").state is RunState.DONE
    assert running_guests(stage) == ORIGINAL_PLACEMENT


def test_reboot_in_a_two_node_cluster_needs_no_accept_while_the_qdevice_votes(tmp_path: Path) -> None:
    stage = two_node_cluster(tmp_path / "stage", device=True)
    assert plan(stage, Reboot(("pve02",))).refusals == ()

    assert stage.world.device is not None
    stage.world.device.states = dict.fromkeys(stage.world.nodes, "stopped")
    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0003:lab",)


def test_reboot_is_refused_when_it_would_lose_quorum_because_another_node_is_down(stage: Stage) -> None:
    stage.world.kill("pve03")

    assert any(refusal.startswith("VOT-E-") for refusal in plan(stage, Reboot(("pve02",))).refusals)


def test_reboot_is_refused_when_the_query_for_ceph_daemons_times_out(stage: Stage) -> None:
    stage.world["pve02"].overrides["ceph-daemons"] = (124, "", "")

    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0004:pve02",)


def set_local_node(stage: Stage, node: str, *, is_local: bool) -> None:
    """Set whether *node* reports that pvefleet itself is running on it."""
    kernels = "running 6.14.8-2-pve\n"
    stage.world[node].overrides["next-boot"] = (0, f"{kernels}here\n" if is_local else kernels, "")


@pytest.mark.slow
def test_node_that_runs_pvefleet_is_rebooted_last_after_a_resume_from_another_host(stage: Stage) -> None:
    """This rule takes precedence over the rule that the CRM's node, pve01, is rebooted last."""
    set_local_node(stage, "pve02", is_local=True)
    reboot = Reboot(("pve02", "pve01", "pve03"), here="pve02")
    (notice,) = [finding for finding in plan(stage, reboot).findings if finding.code == "RBT-I-0002"]
    assert notice.fix.endswith("fab run.resume")

    report = run(stage, reboot)

    assert report.state is RunState.STOPPED
    assert boot_counts(stage) == {"pve01": 2, "pve02": 1, "pve03": 2}
    assert [step.id for step in report.steps if step.phase == "refused"] == ["reboot/pve02"]
    assert report.next_command == f"fab run.resume {report.id}"

    set_local_node(stage, "pve02", is_local=False)
    resumed = resume_open_run(stage.process("two"), Reboot)
    assert resumed is not None
    assert resumed.state is RunState.DONE, resumed.steps
    assert boot_counts(stage) == {"pve01": 2, "pve02": 2, "pve03": 2}
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.slow
def test_reboot_waits_for_the_backup_of_a_stopped_guest(stage: Stage) -> None:
    stage.world.task("pve02", "vzdump", 101)
    stage.call_later(300.0, stage.world.tasks.clear)
    gone_down_at: list[float] = []
    stage.before("^systemctl reboot", lambda _: gone_down_at.append(stage.now))
    began = stage.now

    assert run(stage, Reboot(("pve02",))).state is RunState.DONE
    assert gone_down_at[0] > began + 300


@pytest.mark.slow
def test_node_shutdown_drains_the_node_and_leaves_no_lease_that_blocks_the_undrain(stage: Stage) -> None:
    report = run(stage, Shutdown("pve02"))

    assert report.state is RunState.DONE, report.steps
    assert stage.running_at_shutdown == []
    assert running_guests(stage).keys() == ORIGINAL_PLACEMENT.keys()
    assert report.notes == ()
    assert "run.clean" not in [step.task for step in report.advice]

    stage.power_on("pve02")
    assert not journal_copies.read_runs(stage.process("later").run_context()).leases
    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")
    assert run(stage, undrain, 2).state is RunState.DONE
    stage.advance_time(60)
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda procedure: procedure.name)
def test_resumed_reboot_or_shutdown_takes_no_guest_down_at_any_kill_point(tmp_path: Path, procedure: Any) -> None:
    def begin(process: Process) -> None:
        planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        runs.start(planned, process.run_context(), "20261121-032104-0001")

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure))
        assert stage.running_at_shutdown == [], kill_point
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert running_guests(stage).keys() == ORIGINAL_PLACEMENT.keys(), kill_point
            assert boot_counts(stage)["pve02"] == (2 if isinstance(procedure, Reboot) else 1), kill_point

    kill_sweep.sweep(tmp_path, make_drain_stage, begin, check)


def kill_after_the_outage_is_scheduled(stage: Stage, procedure: Any) -> None:
    """Start a run, and kill its process in the seconds between the request and the node's reboot or power-off."""
    process = stage.process("one")

    def kill_if_scheduled(_kill_point: int) -> None:
        if stage.timers:
            process.die()

    process.on_kill_point = kill_if_scheduled
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")
    assert stage.world["pve02"].unreachable is None


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda procedure: procedure.name)
def test_undo_migrates_no_guest_to_a_node_that_is_about_to_go_down(stage: Stage, procedure: Any) -> None:
    kill_after_the_outage_is_scheduled(stage, procedure)

    report = resume_open_run(stage.process("two"), type(procedure), runs.undo, sweep="undo")
    stage.advance_time(600)

    assert report is not None
    assert report.state is (RunState.UNDONE if isinstance(procedure, Reboot) else RunState.STOPPED), report.steps
    assert stage.running_at_shutdown == []
    assert running_guests(stage).keys() == ORIGINAL_PLACEMENT.keys()


@pytest.mark.slow
def test_undo_returns_the_guests_if_the_scheduled_reboot_never_happens(stage: Stage) -> None:
    stage.ignore("^systemctl reboot")
    kill_after_the_outage_is_scheduled(stage, Reboot(("pve02",)))

    report = resume_open_run(stage.process("two"), Reboot, runs.undo, sweep="undo")
    stage.advance_time(600)

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.slow
def test_undo_that_starts_during_the_reboot_returns_the_guests_once_the_node_is_back(stage: Stage) -> None:
    kill_after_the_outage_is_scheduled(stage, Reboot(("pve02",)))
    stage.advance_time(10)
    assert stage.world["pve02"].unreachable is not None

    report = undo_run(fleet_for_stage(stage, stage.root / "state"), "", ChangeOptions(yes=True))

    assert isinstance(report, RunReport)
    assert report.state is RunState.UNDONE, report.steps
    assert running_guests(stage) == ORIGINAL_PLACEMENT


@pytest.mark.slow
def test_undrain_has_no_guests_to_migrate_back_after_a_successful_reboot(stage: Stage) -> None:
    assert run(stage, Reboot(("pve02",))).state is RunState.DONE

    assert undrain_from_journals(
        journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02"
    ) == Undrain("pve02")


@pytest.mark.slow
def test_undrain_returns_all_guests_after_a_reboot_of_the_drained_node(stage: Stage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    assert run(stage, Reboot(("pve02",)), 2).state is RunState.DONE

    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")

    assert run(stage, undrain, 3).state is RunState.DONE
    stage.advance_time(60)
    assert running_guests(stage) == ORIGINAL_PLACEMENT
