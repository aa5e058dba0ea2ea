"""The mode of a thin pool in the status and in plans, with the output of the real dmsetup."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning
from pvefleet.engine.procedure import Procedure
from pvefleet.facts.replay import recording
from pvefleet.facts.section import Section
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES
from pvefleet.features.guest_power.procedures import StartGuests, StopGuests
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.features.status.command import cluster_status
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.cluster import reconcile
from tests.support.drain_stage import make_empty_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World
from tests.support.real_kernel import default_installation, set_thin_pool
from tests.support.restore_stage import make_restore

STOPPED = {"thin-data-full": "has run out of data space", "thin-metadata-full": "has run out of metadata space"}
READ_ONLY = "storage local-lvm cannot be written: thin pool pve/data on pve01 has run out of metadata space"
THIN_VM = "memory: 512\nscsi0: local-lvm:vm-100-disk-0,size=4G\n"


def plan(world: World, procedure: Procedure[Any]) -> planning.Planned:
    sections = [section for section in planning.plan_reads(procedure) if isinstance(section, Section)]
    return planning.plan(procedure, world.facts(*sections), ())


def test_a_healthy_thin_pool_has_no_finding() -> None:
    world = default_installation()

    assert cluster_status(fleet_of(world)).findings == ()
    assert plan(world, CreateSnapshots("101", "two")).report.refusals == ()


def test_a_node_without_mapped_devices_has_no_finding() -> None:
    world = World(3)
    world.override("dm-status", (0, "No devices found\n", ""))

    assert cluster_status(fleet_of(world)).findings == ()


@pytest.mark.parametrize("transcript", STOPPED)
def test_the_status_reports_a_stopped_pool_although_no_vm_has_paused(transcript: str) -> None:
    report = cluster_status(fleet_of(default_installation(transcript)))

    (finding,) = report.findings
    assert finding.message == f"thin pool pve/data on pve01 {STOPPED[transcript]}"
    assert finding.affected == ("100", "101")
    assert finding.advice[-1].command.endswith(" runbook.show thin-pool-full --set node=pve01 --set pool=pve/data")


@pytest.mark.parametrize(("nodes_read", "codes"), [(0, []), (1, ["DSK-E-0011", "OUT-W-0003"])])
def test_an_older_recording_keeps_the_pool_of_its_follow_up_poll(
    nodes_read: int, codes: list[str], tmp_path: Path
) -> None:
    raw = default_installation("thin-data-full").poll(*STATUS_SECTIONS)
    for outcome in raw.outcomes[nodes_read:]:
        del outcome.value.answers.by_name["dm-status"]
    older = replace(raw, sections=raw.sections - {MAPPED_DEVICES} | {Section("pools-of-paused-vms", ())})
    recording.save(older, tmp_path / "older")

    replayed = reconcile(recording.load(tmp_path / "older", frozenset(STATUS_SECTIONS)))

    assert [finding.code for finding in status_report(replayed).findings] == codes


@pytest.mark.parametrize("transcript", STOPPED)
@pytest.mark.parametrize("procedure", [CreateSnapshots("101", "two"), RollbackGuest("101", "one", now=1)])
def test_a_stopped_pool_refuses_a_snapshot_and_a_rollback(transcript: str, procedure: Procedure[Any]) -> None:
    report = plan(default_installation(transcript), procedure).report

    assert "DSK-E-0011:pve01" in report.refusals
    assert "thin-pool-full" in report.next_command


def test_a_stopped_pool_does_not_refuse_a_snapshot_on_another_node() -> None:
    world = default_installation("thin-metadata-full")
    world.vm(102, "pve02", "virtio0: local-lvm:vm-102-disk-0,size=1G\n")

    assert plan(world, CreateSnapshots("102", "two")).report.refusals == ()


def test_scheduled_snapshots_skip_only_the_guests_on_a_stopped_pool() -> None:
    world = default_installation("thin-metadata-full")
    world.vm(102, "pve02", "virtio0: local-lvm:vm-102-disk-0,size=1G\n")

    prune = PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=3), now=int(NOW))
    planned = plan(world, ApplySnapshots(CreateSnapshots("@all", "auto-daily-20261121-032104"), prune))

    assert planned.report.refusals == ()
    assert dict(planned.premise.held).keys() == {100, 101}


@pytest.mark.parametrize(("transcript", "is_refused"), [("thin-data-full", False), ("thin-metadata-full", True)])
def test_a_snapshot_can_be_deleted_unless_its_pool_is_read_only(transcript: str, is_refused: bool) -> None:
    report = plan(default_installation(transcript), DeleteSnapshots(guests="101", snapshot="one")).report

    assert ("SNT-E-0040:101" in report.refusals) is is_refused
    assert bool(report.refusals) is is_refused


def world_with_stopped_pool() -> World:
    """Return a cluster in which ``local-lvm`` is read-only on pve01."""
    world = make_empty_world()
    set_thin_pool(world, "thin-metadata-full")
    return world


@pytest.mark.slow
def test_a_stopped_pool_excludes_only_its_own_guests_from_a_restore() -> None:
    world = world_with_stopped_pool()
    for vmid, storage in ((100, "local-lvm"), (101, "ceph")):
        world.vm(vmid, "pve01", f"memory: 512\nscsi0: {storage}:vm-{vmid}-disk-0,size=4G\n")
        volid = world.backup(vmid)
        world.archives[volid] = world.archives[volid].replace("local-zfs", storage)

    planned = plan(world, make_restore(world, "100,101", to="pve01"))

    assert planned.report.refusals == ()
    assert [guest.vmid for guest in planned.premise.guests] == [101]
    assert any(READ_ONLY in finding.message for finding in planned.report.findings if finding.subject == "100")


@pytest.mark.slow
def test_a_restore_avoids_a_node_whose_pool_has_stopped() -> None:
    world = world_with_stopped_pool()
    world.vm(100, "pve01", THIN_VM)
    world.backup(100)

    (guest,) = plan(world, make_restore(world, "100", storage="local-lvm")).premise.guests

    assert guest.node != "pve01"


def test_a_start_on_a_stopped_pool_needs_acceptance_and_blocks_no_other_guest() -> None:
    world = world_with_stopped_pool()
    world.vm(100, "pve01", THIN_VM)
    world.vm(101, "pve01", "memory: 512\nscsi0: ceph:vm-101-disk-0,size=4G\n")

    planned = plan(world, StartGuests("100,101"))

    assert [guest.vmid for guest in planned.premise.guests] == [101]
    (finding,) = (finding for finding in planned.report.findings if finding.subject == "100")
    assert finding.acceptable
    assert READ_ONLY in finding.message
    assert "thin-pool-full" in finding.advice[-1].command


@pytest.mark.slow
@pytest.mark.parametrize(
    "disk", ["scsi0: local-lvm:vm-100-disk-0,size=4G", "ide2: local-lvm:vm-100-cloudinit,media=cdrom"]
)
def test_a_guest_is_not_migrated_into_a_stopped_pool(disk: str) -> None:
    world = world_with_stopped_pool()
    world.vm(100, "pve02", f"memory: 512\n{disk}\n", status="running")

    report = plan(world, Migrate("pve01", "100")).report

    assert report.refusals
    assert READ_ONLY in report.guests[0].why
    assert "thin-pool-full" in report.next_command
    assert [row.target for row in plan(world, Drain("pve02")).report.guests] == ["pve03"]


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Migrate("pve02", "100"), StopGuests("100"), Migrate("pve01", "101")])
def test_a_plan_that_writes_nothing_to_a_stopped_pool_only_reports_the_pool(procedure: Procedure[Any]) -> None:
    world = world_with_stopped_pool()
    world.vm(100, "pve01", THIN_VM, status="running")
    world.vm(101, "pve02", "memory: 512\nscsi0: ceph:vm-101-disk-0,size=4G\n", status="running")

    report = plan(world, procedure).report

    assert report.refusals == ()
    assert [finding.subject for finding in report.findings if finding.code == "DSK-E-0011"] == ["pve01"]
