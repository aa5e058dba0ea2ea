"""Further cases for kinds whose advice depends on the evidence, so that each variant's change is planned."""

from __future__ import annotations

from pvefleet.core.errors import UnreachableReason
from tests.findings.cases.case import Fault
from tests.findings.cases.changes import pending_upgrade
from tests.findings.cases.common import three_nodes, with_guests
from tests.findings.cases.guests import guest_of_removed_node
from tests.findings.change_cases.case import answers, set_on, typed
from tests.findings.change_cases.failover import lost_guest
from tests.findings.change_cases.guests import ha_error, hold_guest, locked, qemu_state, with_backup, with_snapshots
from tests.findings.change_cases.hosts import damaged_database
from tests.support.certificates import AUTHORITY, CUSTOM, NODE, shown
from tests.support.drain_stage import CONF, DrainWorld, inhabited
from tests.support.restore_stage import RestoreWorld
from tests.support.world import World


def vm_103(config: str) -> Fault:
    """Change the configuration of the running HA resource vm:103."""
    return lambda world: world.vm(103, "pve02", config, status="running")


def prefers_pve02(world: DrainWorld) -> None:
    world.node_affinity("home", "vm:103", "pve02")


def damaged_newest_backup(world: RestoreWorld) -> None:
    world.archives[world.backup(100)] = ""


def delete_guest(world: RestoreWorld) -> None:
    del world.shared.confs["pve02", "qemu", 100], world["pve02"].vms[100]
    world.pools.volumes.clear()


def owner_was_removed(world: RestoreWorld) -> None:
    config = world.shared.confs["pve02", "qemu", 100]
    delete_guest(world)
    world.shared.confs["pve09", "qemu", 100] = config
    world.removed_nodes.append("pve09")


def expiring_custom_certificate(world: World) -> None:
    custom = shown(CUSTOM, ends="Nov 29 00:00:00 2026 GMT", mark="CD", name="pve02.example.com")
    answers("pve02", "certificates", custom + shown(NODE) + shown(AUTHORITY, mark="CA"))(world)


def missing_ca_key(world: World) -> None:
    for name in world.nodes:
        answers(name, "key-pairs", f"ca missing {AUTHORITY} /etc/pve/priv/pve-root-ca.key\n")(world)


def ha_is_stopping_vm(world: DrainWorld) -> None:
    world.add("vm:100", "pve02", wanted="stopped", state="request_stop")


def locked_onboot_vm(world: DrainWorld) -> None:
    world.vm(101, "pve02", f"{CONF.format(101)}onboot: 1\nlock: backup\n")


def outdated_conf(world: World) -> None:
    set_on("pve03", partition=1, config_version=2, file_version=2, record_version=2)(world)


LOCAL_DISK = "memory: 512\nscsi0: local-zfs:vm-103-disk-0,size=4G\n"
DAMAGED = damaged_database(stops_pmxcfs=False)

CASES = (
    typed("NOD-E-0001", "cluster.status", lost_guest()),
    typed("CFG-E-0001", "cluster.status", three_nodes, outdated_conf),
    typed("CFG-W-0010", "cluster.status", with_guests, guest_of_removed_node),
    typed("CRT-W-0001", "cluster.check", three_nodes, expiring_custom_certificate),
    typed("CRT-W-0008", "cluster.check", three_nodes, missing_ca_key),
    typed("CDB-E-0006", "node.repair-db pve02 --backup newest", three_nodes, DAMAGED),
    typed("HAV-E-0040", "ha.what-if --lost pve02", lambda: inhabited(2)),
    typed("HAV-W-0033", "ha.set 103 --state disabled", inhabited),
    typed("HAV-W-0034", "cluster.check", inhabited, vm_103(LOCAL_DISK)),
    typed("DRN-E-0001", "node.drain pve02", inhabited, locked("backup", "running")),
    typed("DRN-E-0001", "node.drain pve02", inhabited, ha_error),
    typed("DRN-E-0001", "node.drain pve02", inhabited, vm_103(f"{CONF.format(103)}memory: 4000000\n")),
    typed("DRN-W-0003", "node.reboot pve02", lambda: inhabited(2)),
    typed("DRN-W-0008", "ha.migrate 103 pve01", inhabited, prefers_pve02),
    typed(
        "RBT-I-0008", "node.reboot pve02 --update", inhabited, pending_upgrade("Inst vim [1] (2 Debian:stable [all])")
    ),
    typed(
        "RST-W-0001",
        "node.update pve02",
        inhabited,
        pending_upgrade("Inst corosync [3.1.8] (3.1.9 Proxmox:stable [amd64])"),
    ),
    typed("FOV-E-0001", "guest.failover pve02", inhabited),
    typed("GST-E-0040", "guest.start 100", lost_guest()),
    typed("GST-W-0004", "guest.list", inhabited, locked_onboot_vm),
    typed("GST-E-0045", "guest.shutdown 100", inhabited, qemu_state("io-error")),
    typed(
        "GST-E-0046", "guest.start 100", inhabited, ha_error, lambda world: world["pve02"].vms.update({100: "stopped"})
    ),
    typed("GST-E-0046", "guest.reboot 100", inhabited, ha_is_stopping_vm),
    typed("GRS-E-0001", "guest.restore 100", with_backup, owner_was_removed),
    typed(
        "GRS-E-0001",
        "guest.restore 100",
        with_backup,
        set_on("pve02", partition=1, unreachable=UnreachableReason.REFUSED),
    ),
    typed("GRS-E-0003", "guest.restore 100", with_backup, damaged_newest_backup),
    typed("HLD-W-0001", "cluster.status", with_backup, hold_guest, delete_guest),
    typed("SNT-W-0003", "snapshot.create 120 next", lambda: with_snapshots("lock: suspended\n")),
    typed(
        "REP-E-0007", "replication.status", inhabited, lambda world: world.job("120-0", "pve03", schedule="2001-01-01")
    ),
)
