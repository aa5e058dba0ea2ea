"""Tests the recovery of a guest whose node is online but has lost its disks.

The guest starts from its replica, and its last replica is never deleted.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import NotNow, Refused
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from pvefleet.features.replication.delete import DeleteJob
from tests.support import interrupted_runs
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.state.replication import HOUR
from tests.support.kill_points import KillPoints
from tests.support.pending_imports import add_import
from tests.support.plans import facts_for
from tests.support.replication_stage import job_options

RUN = "20261121-032104-0001"
SWITCHOVER = Switchover("pve03", "100")


def make_stage(directory: Path) -> Stage:
    """Return a cluster with a reinstalled pve02, whose guest 100 has a replica on pve03 and an older one on pve01."""
    world = make_failover_world()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    world.vm(100, "pve02", "scsi0: local-zfs:vm-100-disk-0,size=4G\n")
    world.job("100-0", "pve03", on="pve02", exists=False, synced=None)
    world.job("100-1", "pve01", on="pve02", exists=False, synced=None)
    world.add_replicas(100, "pve01", "pve03", age=HOUR)
    world.add_replicas(100, "pve03")
    return stage_with_dead_node(directory, world)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_stage(tmp_path / "stage")


def planned(stage: Stage, procedure: Any) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def start(stage: Stage, procedure: Any, *, kill_at: int | None = None) -> tuple[RunReport, int]:
    process = stage.process("one", kill_at=kill_at)
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.run_context(), RUN), process.kill_points_passed


@pytest.mark.slow
def test_switchover_starts_a_guest_with_lost_disks_from_its_newest_replica(stage: Stage) -> None:
    report, _ = start(stage, SWITCHOVER)

    assert report.state is RunState.DONE
    assert stage.world.owners == stage.world.running_on == {100: "pve03"}
    assert job_options(stage, "100-0").get("disable") == "1", "the job would replicate to the former owner"
    assert "disable" not in job_options(stage, "100-1")
    assert any("fab replication.enable 100-0" in line for line in report.next)


@pytest.mark.slow
def test_recovery_from_a_replica_ends_the_imports_on_all_replica_nodes(stage: Stage) -> None:
    for node in ("pve01", "pve03"):
        add_import(stage.world[node], 100)

    start(stage, SWITCHOVER)

    assert stage.world.running_on == {100: "pve03"}
    assert stage.world["pve01"].processes == stage.world["pve03"].processes == {}


def test_recovery_from_a_replica_shows_the_data_loss_and_requires_a_confirmation_text(stage: Stage) -> None:
    plan = planned(stage, SWITCHOVER)

    (guest,) = plan.guests
    assert plan.confirmation == "recover 100 from replica"
    assert plan.impact == ("recovered from a replica: VM 100", "worst-case data loss: 300 s of writes (VM 100)")
    assert (guest.target, guest.copy_age, guest.lost) == ("pve03", 300, None)


def test_recovery_from_a_replica_is_refused_if_another_node_may_have_a_newer_one(stage: Stage) -> None:
    (guest,) = planned(stage, Switchover("pve01", "100")).guests
    assert guest.why == "pve03 has a newer replica; use --to pve03"

    stage.world.kill("pve03")
    (guest,) = planned(stage, Switchover("pve01", "100")).guests
    assert guest.why == "pve03 could not be read and may have a newer replica"


@pytest.mark.parametrize("procedure_type", [Migrate, Failback])
def test_migrate_and_failback_of_a_guest_with_lost_disks_advise_a_switchover(stage: Stage, procedure_type: Any) -> None:
    (guest,) = planned(stage, procedure_type("pve03", "100")).guests

    assert guest.why.endswith("start the guest from its replica: fab guest.switchover --guests 100 --to pve03")


def test_recovery_from_a_replica_requires_removing_the_guest_from_ha_first(stage: Stage) -> None:
    stage.world.add("vm:100", "pve02")

    (guest,) = planned(stage, SWITCHOVER).guests
    assert (
        guest.why
        == "the guest is an HA resource; remove it from HA first and add it again afterwards: ha-manager remove vm:100"
    )


@pytest.mark.slow
def test_recovery_from_a_replica_rolls_disks_back_to_their_last_common_snapshot(stage: Stage) -> None:
    stage.world.shared.confs[("pve02", "qemu", 100)] += "scsi1: local-zfs:vm-100-disk-1,size=4G\n"
    stage.world.add_replicas(100, "pve01", "pve03", age=HOUR, disk=1)

    start(stage, SWITCHOVER)

    common = stage.world.pools.volumes["pve03"][f"{DATA}/vm-100-disk-1"].snapshots[0][0]
    zfs_commands = [line for _, line in stage.commands_run if line.startswith("zfs ")]
    assert zfs_commands == [f"zfs rollback -r {DATA}/vm-100-disk-0@{common}"]
    assert stage.world.running_on == {100: "pve03"}


def test_recovery_from_a_replica_does_not_start_if_the_original_disks_reappear(stage: Stage) -> None:
    """The owner's pool is imported while the operator reads the plan."""
    process = stage.process("one")
    plan = planning.plan(SWITCHOVER, facts_for(SWITCHOVER, process.run_context()), ())
    stage.world.add_replicas(100, "pve02", age=60)

    with pytest.raises(NotNow):
        runs.start(plan, process.run_context(), RUN)

    assert stage.world.owners == {100: "pve02"}


def test_salvage_does_not_rename_the_last_replica_of_a_guest_with_lost_disks(stage: Stage) -> None:
    report = planned(stage, Salvage("pve03"))

    assert (report.steps, report.refusals) == ((), ())


def test_salvage_is_refused_if_the_volumes_of_the_node_could_not_be_read(stage: Stage) -> None:
    stage.world["pve03"].overrides["zfs-datasets"] = (124, "", "")

    with pytest.raises(Refused, match="the ZFS volumes on pve03 could not be read"):
        Salvage("pve03").premise(facts_for(Salvage("pve03"), stage.process("plan").run_context()))


def test_deleting_a_job_is_refused_for_the_newest_replica_of_a_lost_disk_only(stage: Stage) -> None:
    assert planned(stage, DeleteJob("100-0")).refusals == ("JOB-E-0012:100",)
    assert planned(stage, DeleteJob("100-1")).refusals == ()


@pytest.mark.sweep
def test_a_killed_and_resumed_recovery_from_a_replica_leaves_the_guest_on_one_node(tmp_path: Path) -> None:
    undisturbed = make_stage(tmp_path / "calm")
    points = KillPoints(undisturbed)
    site = points.process.run_context()
    runs.start(planning.plan(SWITCHOVER, facts_for(SWITCHOVER, site), ()), site, RUN)
    for kill_point in points.each():
        stage = make_stage(tmp_path / f"killed-{kill_point}")
        with pytest.raises(Killed):
            start(stage, SWITCHOVER, kill_at=kill_point)
        report = interrupted_runs.resume_open_run(stage.process("two"), Switchover)
        assert report is None or (report.state, stage.world.owners) == (RunState.DONE, undisturbed.world.owners), (
            kill_point
        )
        assert stage.world.owners.keys() == {100}, kill_point
        assert stage.world.running_on in ({}, stage.world.owners), kill_point
        assert set(stage.world.pools.volumes["pve03"]) == {f"{DATA}/vm-100-disk-0"}, kill_point


@pytest.mark.slow
def test_writes_on_the_former_owner_are_kept_after_ha_moved_the_guest_without_disks(stage: Stage) -> None:
    volumes = [volume for name, volume in stage.world.pools.volumes["pve03"].items() if "-100-" in name]
    for volume in volumes:
        volume.written, volume.snapshots = 2**20, volume.snapshots[:1]

    start(stage, SWITCHOVER)

    assert stage.world.running_on == {100: "pve03"}
    assert all(volume.names[-1].startswith("salvage-") for volume in volumes)
    assert not [line for _, line in stage.commands_run if line.startswith("zfs rollback")]


def test_a_snapshot_that_only_the_former_owner_has_is_not_rolled_back(stage: Stage) -> None:
    stage.world.pools.snapshot("vm-100-disk-0", "before-upgrade", 10, "pve03")

    start(stage, SWITCHOVER)

    assert stage.world.running_on == {100: "pve03"}
    assert "before-upgrade" in stage.world.pools.volume("pve03", "vm-100-disk-0").names
