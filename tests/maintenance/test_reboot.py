"""Nodes are rebooted one after another and switched off, in memory: nobody's guest goes down with its node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.maintenance.command import undrain_from_journals
from pvefleet.maintenance.drain_node import Drain
from pvefleet.maintenance.reboot_nodes import Reboot
from pvefleet.maintenance.shutdown_node import Shutdown
from pvefleet.maintenance.undrain_node import Undrain
from tests.support import branches
from tests.support.device import Device
from tests.support.drain_stage import DrainStage, DrainWorld, cluster, does, inhabited
from tests.support.ha_world import HaState
from tests.support.replication_stage import copied
from tests.support.scenarios.drain import plan, run, running
from tests.support.scenarios.drain_reboot import HOME, boots
from tests.support.stage import Process
from tests.support.takeover import take_up

ALL = ("pve01", "pve02", "pve03")


@pytest.fixture
def stage(tmp_path: Path) -> DrainStage:
    return cluster(tmp_path / "stage")


@pytest.mark.slow
def test_every_node_is_booted_once_and_every_guest_is_home_again(stage: DrainStage) -> None:
    report = run(stage, Reboot(ALL))

    assert report.state is RunState.DONE, [one for one in report.steps if one.phase != "done"]
    assert boots(stage) == {"pve01": 2, "pve02": 2, "pve03": 2}
    assert running(stage) == HOME
    assert stage.down_with == []
    reboots = [one.id for one in report.steps if one.id.startswith("reboot/")]
    assert reboots[-1] == "reboot/pve01", "the HA manager's is the last"


@pytest.mark.slow
def test_a_guest_goes_to_its_copy_and_home_by_the_same_job(stage: DrainStage) -> None:
    """Whose disks are copied nowhere takes them along, both ways."""
    for vmid in (104, 105):
        stage.cluster.vm(vmid, "pve02", f"memory: 512\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        stage.cluster.pools.volume("pve02", f"vm-{vmid}-disk-0")
    stage.cluster.job("104-0", "pve03", on="pve02", exists=False)
    copied(stage.cluster, 104, "pve02", "pve03")

    report = run(stage, Reboot(("pve02",)))

    assert report.state is RunState.DONE, [one for one in report.steps if one.phase != "done"]
    moves = [(node, line.split()[3]) for node, line in stage.asked if line.startswith("qm migrate 104 ")]
    assert moves == [("pve02", "pve03"), ("pve03", "pve02")]
    assert running(stage) == HOME | {104: "pve02", 105: "pve02"}


def test_it_stops_at_the_first_node_that_does_not_come_back(stage: DrainStage) -> None:
    stage.stays_down.add("pve02")

    report = run(stage, Reboot(("pve02", "pve01")))

    assert report.state is RunState.STUCK
    assert boots(stage)["pve01"] == 1
    assert running(stage).keys() == HOME.keys()
    assert any("fab node.power pve02 status" in line for line in report.next)


def test_given_up_the_others_are_free_and_its_guests_come_back_later(stage: DrainStage) -> None:
    stage.stays_down.add("pve02")
    run(stage, Reboot(("pve02",)))

    cleaned = take_up(stage.process("two"), Reboot, runs.clean, sweep="cleaned")

    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED, cleaned.steps
    stage.boots_again("pve02")
    back = undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02")
    assert [vmid for vmid, _ in back.away] == [100, 102]


def test_a_node_that_was_in_maintenance_before_stays_so(stage: DrainStage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE

    assert run(stage, Reboot(("pve02",)), 2).state is RunState.DONE

    assert boots(stage)["pve02"] == 2
    assert stage.manager["node_request"] == {"pve02": {"maintenance": 1}}
    assert "pve02" not in running(stage).values()


def two(folder: Path, device: bool = False) -> DrainStage:
    """Two nodes, and none of their guests under HA: its watchdogs would be armed."""
    world = inhabited(2)
    world.ha = HaState(agents=world.ha.agents)
    world.armed.clear()
    world.device = Device() if device else None
    return DrainStage(folder, world, does)


def test_one_of_two_nodes_goes_down_only_if_that_is_accepted(tmp_path: Path) -> None:
    stage = two(tmp_path / "stage")
    accept = Accept("DRN-W-0003", "lab", "at night")

    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0003:lab",)

    process = stage.process("one")
    reboot = Reboot(("pve02",))
    planned = planning.plan(reboot, process.site().observe(reboot.reads), [accept])
    assert runs.start(planned, process.site(), "20261121-032104-0001").state is RunState.DONE
    assert running(stage) == HOME


def test_with_a_device_that_votes_one_of_two_may_go(tmp_path: Path) -> None:
    stage = two(tmp_path / "stage", device=True)
    assert plan(stage, Reboot(("pve02",))).refusals == ()

    assert stage.world.device is not None
    stage.world.device.states = dict.fromkeys(stage.world.nodes, "stopped")
    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0003:lab",)


def test_without_the_votes_of_another_that_is_away_none_goes_down(stage: DrainStage) -> None:
    stage.world.kill("pve03")

    assert any(one.startswith("VOT-E-") for one in plan(stage, Reboot(("pve02",))).refusals)


def test_ceph_is_told(stage: DrainStage) -> None:
    assert isinstance(stage.world, DrainWorld)
    stage.world["pve02"].overrides["ceph-daemons"] = (124, "", "")

    assert plan(stage, Reboot(("pve02",))).refusals == ("DRN-W-0004:pve02",)


def stands_on(stage: DrainStage, node: str, *, there: bool) -> None:
    """We are on a node, or no more."""
    kernels = "running 6.14.8-2-pve\n"
    stage.world[node].overrides["next-boot"] = (0, f"{kernels}here\n" if there else kernels, "")


@pytest.mark.slow
def test_the_node_that_we_stand_on_is_the_last_and_reboots_when_somebody_else_watches(stage: DrainStage) -> None:
    """That goes before the HA manager's, pve01."""
    stands_on(stage, "pve02", there=True)
    nodes = Reboot(("pve02", "pve01", "pve03"), here="pve02")
    (told,) = [one for one in plan(stage, nodes).findings if one.code == "RBT-I-0002"]
    assert told.fix.endswith("fab run.resume")

    report = run(stage, nodes)

    assert report.state is RunState.STOPPED
    assert boots(stage) == {"pve01": 2, "pve02": 1, "pve03": 2}
    assert [one.id for one in report.steps if one.phase == "refused"] == ["reboot/pve02"]
    assert report.next_command == f"fab run.resume {report.id}"

    stands_on(stage, "pve02", there=False)
    again = take_up(stage.process("two"), Reboot)
    assert again is not None
    assert again.state is RunState.DONE, again.steps
    assert boots(stage) == {"pve01": 2, "pve02": 2, "pve03": 2}
    assert running(stage) == HOME


@pytest.mark.slow
def test_a_backup_of_what_is_off_is_waited_for(stage: DrainStage) -> None:
    stage.cluster.task("pve02", "vzdump", 101)
    stage.later(300.0, stage.cluster.tasks.clear)
    gone_down_at: list[float] = []
    goes_down = stage.goes_down

    def noted(node: str, *, again: bool) -> None:
        gone_down_at.append(stage.now)
        goes_down(node, again=again)

    stage.goes_down = noted  # type: ignore[method-assign]
    began = stage.now

    assert run(stage, Reboot(("pve02",))).state is RunState.DONE
    assert gone_down_at[0] > began + 300


@pytest.mark.slow
def test_switched_off_it_is_empty_and_keeps_nobody_out(stage: DrainStage) -> None:
    report = run(stage, Shutdown("pve02"))

    assert report.state is RunState.DONE, report.steps
    assert stage.down_with == []
    assert running(stage).keys() == HOME.keys()
    assert report.notes == ()

    stage.boots_again("pve02")
    assert not journal_copies.read_runs(stage.process("later").site()).leases
    back = undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02")
    assert run(stage, back, 2).state is RunState.DONE
    stage.pass_time(60)
    assert running(stage) == HOME


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda one: one.name)
def test_killed_at_any_moment_and_resumed_nobody_went_down_with_a_node(tmp_path: Path, procedure: Any) -> None:
    def begin(process: Process) -> None:
        planned = planning.plan(procedure, process.site().observe(procedure.reads), ())
        runs.start(planned, process.site(), "20261121-032104-0001")

    def check(stage: DrainStage, moment: int) -> None:
        report = take_up(stage.process("two"), type(procedure))
        assert stage.down_with == [], moment
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert running(stage).keys() == HOME.keys(), moment
            assert boots(stage)["pve02"] == (2 if isinstance(procedure, Reboot) else 1), moment

    branches.sweep(tmp_path, cluster, begin, check)


@pytest.mark.slow
def test_after_a_reboot_that_went_well_nothing_is_left_to_bring_back(stage: DrainStage) -> None:
    assert run(stage, Reboot(("pve02",))).state is RunState.DONE

    assert undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02") == Undrain(
        "pve02"
    )


@pytest.mark.slow
def test_a_reboot_between_drain_and_undrain_forgets_no_guest(stage: DrainStage) -> None:
    assert run(stage, Drain("pve02")).state is RunState.DONE
    assert run(stage, Reboot(("pve02",)), 2).state is RunState.DONE

    back = undrain_from_journals(journal_copies.read_runs(stage.process("later").site()).runs, "pve02")

    assert run(stage, back, 3).state is RunState.DONE
    stage.pass_time(60)
    assert running(stage) == HOME
