"""Cases for the findings about volumes and backups that the configuration does not explain."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.features.status.check import check_report, checked_sections
from tests.core.findings.cases.case import Case
from tests.support.rebuilt_cluster import LVM, RebuiltWorld, disk


def check_findings(world: RebuiltWorld) -> Sequence[Finding]:
    return check_report(world.facts(*checked_sections()), only=("DAT",)).findings


def rebuilt() -> RebuiltWorld:
    world = RebuiltWorld()
    world.restore_config({201: disk(201)})
    world.add_volumes("pve01", "vm-201-disk-0")
    return world


def never_rebuilt() -> RebuiltWorld:
    world = RebuiltWorld()
    world.set_origin("")
    return world


def lose_storage(world: RebuiltWorld) -> None:
    world.storage_contents["pve02"][LVM] = None


CASES = (
    Case("DAT-W-0001", check_findings, rebuilt, lambda world: world.add_volumes("pve01", "vm-201-disk-1")),
    Case("DAT-W-0002", check_findings, rebuilt, lambda world: world.add_volumes("pve01", "vm-202-disk-0")),
    Case("DAT-I-0003", check_findings, never_rebuilt, lambda world: world.add_volumes("pve01", "vm-202-disk-0")),
    Case("DAT-W-0004", check_findings, rebuilt, lose_storage),
    Case("DAT-I-0005", check_findings, never_rebuilt, lose_storage),
)
