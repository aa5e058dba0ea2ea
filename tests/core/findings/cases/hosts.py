"""Cases for the findings about a host's services, storage, disks, kernel, network and boot."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.ha import HA
from pvefleet.features.status.check import check_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import (
    check_findings,
    pve02_answers,
    storage_check_findings,
    three_nodes,
    with_guests,
)
from tests.support import boot_answers, disk_faults, host_network, kernel_faults
from tests.support.host_storage import mount_share, with_share
from tests.support.in_memory.state.default_usage import root_disk
from tests.support.in_memory.world import World
from tests.support.real_kernel import fail_database


def check_findings_with_ha(world: World) -> Sequence[Finding]:
    return check_report(world.facts(HEALTH, HA)).findings


def host_storage_findings(world: World) -> Sequence[Finding]:
    return check_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS, ROOM)).findings


def storage_status(row: str) -> Fault:
    return pve02_answers("room-storages", f"Name Type Status Total Used Available %\n{row}\n")


def fill_root_disk_with_armed_watchdog(world: World) -> None:
    world.armed.add("pve02")
    world["pve02"].overrides["root-disk"] = root_disk(free=0)


CASES = (
    Case(
        "SVC-W-0001",
        check_findings,
        three_nodes,
        lambda world: world["pve02"].units.update({"watchdog-mux": "inactive"}),
    ),
    Case(
        "SVC-I-0002",
        check_findings_with_ha,
        lambda: World(3),
        lambda world: world["pve02"].units.update({"pve-ha-lrm": "inactive"}),
    ),
    Case("SVC-W-0003", host_storage_findings, three_nodes, pve02_answers("statistics", "started 1\nstarted 1\n")),
    Case("STO-W-0001", storage_check_findings, three_nodes, storage_status("tank zfspool active 1000 960 40 96.00%")),
    Case("STO-W-0002", storage_check_findings, three_nodes, storage_status("nas nfs inactive 0 0 0 0.00%")),
    Case(
        "STO-E-0003",
        host_storage_findings,
        three_nodes,
        pve02_answers("mounts", "mount 28 1 8:2 / / ro - ext4 /dev/sda2 ro\n"),
    ),
    Case("STO-E-0008", host_storage_findings, three_nodes, fill_root_disk_with_armed_watchdog),
    Case("PMX-E-0007", host_storage_findings, three_nodes, lambda world: fail_database(world, "pve02")),
    Case("STO-E-0004", host_storage_findings, with_share, lambda world: mount_share(world["pve02"])),
    Case(
        "STO-W-0005",
        host_storage_findings,
        three_nodes,
        lambda world: mount_share(world["pve02"], directory="/mnt/media"),
    ),
    Case("STO-W-0006", host_storage_findings, with_share, pve02_answers("room-storages", "", 124)),
    *(Case(code, host_network.network_findings, World, fault) for code, fault in host_network.FAULTS.items()),
    *(Case(code, boot_answers.boot_findings, with_guests, cause) for code, cause in boot_answers.CAUSES.items()),
    *(
        Case(code, disk_faults.disk_findings, disk_faults.host_with_disks, fault)
        for code, fault in disk_faults.FAULTS.items()
    ),
    *(
        Case(code, kernel_faults.kernel_findings, kernel_faults.busy_host, fault)
        for code, fault in kernel_faults.FAULTS.items()
    ),
)
