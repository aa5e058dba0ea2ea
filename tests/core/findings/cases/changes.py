"""Cases for the findings about drains, reboots, updates and cluster shutdowns."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.core.release import VERSION
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.features.cluster_power.emergency.procedure import EmergencyShutdown
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.status.reports import status_report
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import (
    disarm_ha,
    ha_findings,
    open_run,
    pve02_answers,
    reboot_findings,
    three_nodes,
    with_ha_resources,
)
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.providers import replicate_nas_with_drbd, serve_nas_from_pve02


def with_pending_kernel(world: World) -> World:
    pve02_answers("next-boot", "running 6.8.12-9-pve\ninstalled 6.14.8-2-pve\n")(world)
    return world


def node_shutdown_findings(world: World) -> Sequence[Finding]:
    """Return the findings of a shutdown that is started on the workstation "office"."""
    shutdown = Shutdown("pve02", here="office")
    return tuple(shutdown.findings(facts_for(shutdown, world)))


def rolling_reboot_findings(world: World) -> Sequence[Finding]:
    reboot = Reboot(("pve01", "pve02"))
    return tuple(reboot.findings(facts_for(reboot, world)))


def update_findings(world: World) -> Sequence[Finding]:
    update = Reboot(("pve02",), update=True)
    return tuple(update.findings(facts_for(update, world)))


def next_boot_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts(NEXT_BOOT)).findings


def cluster_shutdown_findings(world: World) -> Sequence[Finding]:
    return tuple(ShutdownCluster().findings(facts_for(ShutdownCluster(), world)))


def emergency_shutdown_findings(world: World) -> Sequence[Finding]:
    return tuple(EmergencyShutdown().findings(facts_for(EmergencyShutdown(), world)))


def auto_start_findings(world: World) -> Sequence[Finding]:
    return tuple(ShutdownCluster(auto_start=True).findings(facts_for(ShutdownCluster(auto_start=True), world)))


def last_shutdown_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts(LAST_SHUTDOWN)).findings


def leave_shutdown_marker(world: World) -> None:
    world["pve01"].overrides["last-shutdown"] = (0, "20261121-032104-0001 manual earlier-boot 0\n", "")


def with_agent() -> World:
    world = make_drain_world()
    world["pve01"].overrides["agent"] = (0, f"{VERSION} 0\n", "")
    return world


def migration_findings(world: World) -> Sequence[Finding]:
    move = MigrateGuest("103", "pve01")
    return tuple(move.findings(facts_for(move, world)))


def two_nodes_with_guests() -> World:
    """Return a two-node cluster with guests and a voting QDevice."""
    world = make_drain_world(2)
    world.device = QDeviceModel()
    return world


def with_two_ha_vms() -> World:
    world = make_drain_world()
    world.add("vm:110", "pve01")
    return world


def pending_upgrade(step: str, *, removed: int = 0) -> Fault:
    """Make *step* the only action of a simulated upgrade of pve02."""
    counts = f"{1 - removed} upgraded, 0 newly installed, {removed} to remove and 0 not upgraded."
    return pve02_answers("upgrade", f"{counts}\n{step}\n")


def add_passthrough_vm(world: World) -> None:
    world.vm(105, "pve02", "hostpci0: 0000:01:00.0\n", status="running")


def suspended_rule(world: World) -> None:
    world.ha.rules = "node-affinity: pin\n\tnodes pve02\n\tresources vm:100\n\tdisable 1\n"
    world.ha.rules += "\tcomment [suspended by pvefleet for pve02]\n"


def resource_affinity_rule(affinity: str) -> Fault:
    return lambda world: world.resource_affinity("two", affinity, "vm:103,vm:110")


CASES = (
    Case("DRN-E-0001", reboot_findings, make_drain_world, add_passthrough_vm),
    Case("DRN-E-0002", reboot_findings, make_drain_world, disarm_ha),
    Case(
        "DRN-W-0003", reboot_findings, two_nodes_with_guests, lambda world: world.device.states.update(pve01="stopped")
    ),
    Case(
        "DRN-W-0004",
        reboot_findings,
        make_ceph_world,
        lambda world: world["pve02"].overrides.update({"ceph-stop-osds": (124, "", "")}),
    ),
    Case(
        "DRN-E-0005",
        node_shutdown_findings,
        make_drain_world,
        lambda world: setattr(world["pve02"], "hostname", "office"),
    ),
    Case("DRN-I-0006", migration_findings, with_two_ha_vms, resource_affinity_rule("positive")),
    Case("DRN-E-0007", migration_findings, with_two_ha_vms, resource_affinity_rule("negative")),
    Case(
        "DRN-W-0008",
        migration_findings,
        make_drain_world,
        lambda world: world.node_affinity("home", "vm:103", "pve02", strict=True),
    ),
    Case(
        "DRN-W-0009",
        migration_findings,
        make_drain_world,
        lambda world: world.vm(103, "pve02", "hostpci0: 01:00.0\n", status="running"),
    ),
    Case("DRN-W-0011", reboot_findings, make_drain_world, serve_nas_from_pve02),
    Case("DRN-W-0012", rolling_reboot_findings, make_drain_world, replicate_nas_with_drbd),
    Case("DRN-W-0010", ha_findings, with_ha_resources, suspended_rule),
    Case(
        "RBT-I-0001",
        next_boot_findings,
        three_nodes,
        pve02_answers("next-boot", "running 6.8.12-9-pve\ninstalled 6.14.8-2-pve\n"),
    ),
    Case("RBT-I-0002", reboot_findings, make_drain_world, lambda world: setattr(world["pve02"], "hostname", "office")),
    Case("RBT-E-0003", update_findings, make_drain_world, pending_upgrade("Remv proxmox-ve [9.1.0]", removed=1)),
    Case(
        "RBT-E-0004",
        update_findings,
        make_drain_world,
        pending_upgrade("Inst pve-manager [8.4.14] (9.0.10 Proxmox:stable [all])"),
    ),
    Case("RBT-E-0005", update_findings, make_drain_world, pve02_answers("packages", "half dpkg\n")),
    Case("RBT-E-0006", update_findings, make_drain_world, pve02_answers("upgrade", "E: Unmet dependencies.\n")),
    Case("RBT-I-0007", update_findings, make_drain_world, pending_upgrade("Remv libfoo1 [1.0]", removed=1)),
    Case(
        "RBT-I-0008",
        reboot_findings,
        lambda: with_pending_kernel(make_drain_world()),
        pve02_answers("next-boot", "running 6.14.8-2-pve\n"),
    ),
    Case("SIT-W-0001", cluster_shutdown_findings, make_drain_world, lambda world: world.kill("pve03")),
    Case("SIT-E-0002", cluster_shutdown_findings, make_drain_world, lambda world: world.task("pve02", "vzdump", 101)),
    Case(
        "SIT-E-0003",
        cluster_shutdown_findings,
        make_drain_world,
        lambda world: world.vm(105, "pve02", "lock: backup\n", status="running"),
    ),
    Case(
        "SIT-W-0004",
        cluster_shutdown_findings,
        make_drain_world,
        lambda world: world.add("vm:105", "pve02", state="error"),
    ),
    Case("SIT-E-0005", cluster_shutdown_findings, make_drain_world, disarm_ha),
    Case("SIT-W-0007", cluster_shutdown_findings, make_ceph_world, lambda world: world.ceph.down.append(1)),
    Case("SIT-W-0008", emergency_shutdown_findings, make_drain_world, lambda world: world.kill("pve03")),
    Case(
        "SIT-W-0009",
        emergency_shutdown_findings,
        make_drain_world,
        lambda world: setattr(world["pve02"], "partition", 1),
    ),
    Case("SIT-W-0010", emergency_shutdown_findings, make_drain_world, open_run(0)),
    Case("SIT-W-0011", emergency_shutdown_findings, make_drain_world, lambda world: world.task("pve02", "vzdump", 101)),
    Case("SIT-E-0020", last_shutdown_findings, make_drain_world, leave_shutdown_marker),
    Case("SIT-W-0021", auto_start_findings, with_agent, lambda world: world["pve01"].overrides.pop("agent")),
)
