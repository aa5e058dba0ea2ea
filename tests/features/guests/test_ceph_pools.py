"""Plans on a Ceph pool that is full, with the OSD maps of real Ceph."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support import restore_plans
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for

STATES = Path(__file__).parents[2] / "fixtures/ceph-18.2/states"
WRITERS = (CreateSnapshots("300", "two"), RollbackGuest("300", "one", 1))


def ceph_world(state: str, options: str = "\tpool vm\n") -> World:
    """Return a cluster in which VM 300 is on RBD and VM 301 on LVM-thin. Only pve02 has a Ceph monitor."""
    world = make_storage_world()
    world.storage_cfg += f"rbd: own\n{options}\n"
    for vmid, storage in ((300, "own"), (301, "local-lvm")):
        disk = f"scsi0: {storage}:vm-{vmid}-disk-0\n"
        world.vm(vmid, "pve01", f"{disk}parent: one\n\n[one]\n{disk}snaptime: 1\n")
    world.storage_contents["pve01"] = {
        ("own", "rbd"): ("vm-300-disk-0", "vm-300-disk-0@one"),
        ("local-lvm", "lvmthin"): ("vm-301-disk-0", "snap_vm-301-disk-0_one"),
    }
    world["pve02"].overrides["ceph-osds"] = (0, (STATES / f"{state}.osds.json").read_text(), "")
    return world


def plan(world: World, procedure: Procedure[Any]) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, world.guest_facts), ()).report


@pytest.mark.parametrize("procedure", WRITERS, ids=lambda procedure: procedure.name)
@pytest.mark.parametrize(
    ("state", "options", "is_refused"),
    [
        ("full", "\tpool vm\n", True),
        ("full", "\tpool metadata\n\tdata-pool vm\n", True),
        ("full", "\tpool other\n", False),
        ("full", "\tpool vm\n\tmonhost 192.0.2.1\n", False),
        ("nearfull", "\tpool vm\n", False),
    ],
    ids=["full", "full data pool", "another pool", "external cluster", "nearly full"],
)
def test_snapshot_and_rollback_are_refused_only_on_a_full_pool(
    procedure: Procedure[Any], state: str, options: str, is_refused: bool
) -> None:
    assert plan(ceph_world(state, options), procedure).refusals == (("CEP-E-0012:vm",) if is_refused else ())


@pytest.mark.parametrize(
    "procedure", [DeleteSnapshots(guests="300", snapshot="one"), CreateSnapshots("301", "two")], ids=["rbd", "lvm"]
)
def test_a_full_pool_blocks_no_deletion_and_no_guest_on_another_storage(procedure: Procedure[Any]) -> None:
    assert plan(ceph_world("full"), procedure).refusals == ()


def test_a_plan_warns_but_continues_if_ceph_does_not_respond() -> None:
    world = ceph_world("healthy")
    world["pve02"].overrides["ceph-osds"] = (124, "", "")

    report = plan(world, CreateSnapshots("301", "two"))

    assert report.refusals == ()
    assert any("ceph osd dump" in finding.message for finding in report.findings)


def test_a_scheduled_run_skips_only_the_guests_on_the_full_pool() -> None:
    prune = PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=3), now=1)
    apply = ApplySnapshots(CreateSnapshots("@all", "auto-daily-20261121-032104"), prune)
    world = ceph_world("full")

    assert plan(world, apply).refusals == ()
    assert apply.premise(world.guest_facts(*plan_reads(apply))).held == (
        (300, "Ceph pool vm is full and blocks writes"),
    )


@pytest.mark.slow
@pytest.mark.parametrize(("state", "is_refused"), [("full", True), ("nearfull", False)])
def test_a_guest_is_not_restored_to_a_full_pool(state: str, is_refused: bool) -> None:
    world = make_empty_world()
    world.storage_cfg = re.sub(r"rbd: ceph\n(\t.*\n)*", "rbd: ceph\n\tpool vm\n", world.storage_cfg)
    world["pve02"].overrides["ceph-osds"] = (0, (STATES / f"{state}.osds.json").read_text(), "")
    world.backup(100)

    report = restore_plans.plan(world, "100", storage="ceph").report

    assert bool(report.refusals) is is_refused
    assert any("Ceph pool vm is full" in finding.message for finding in report.findings) is is_refused
