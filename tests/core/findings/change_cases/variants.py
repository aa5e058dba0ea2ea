"""Further cases for kinds whose advice depends on the evidence, so that each variant's change is planned."""

from __future__ import annotations

from pvefleet.core.errors import UnreachableReason
from tests.core.findings.cases.case import Fault
from tests.core.findings.cases.changes import pending_upgrade
from tests.core.findings.cases.common import three_nodes, with_guests
from tests.core.findings.cases.guests import guest_of_removed_node
from tests.core.findings.change_cases.case import answers, command_case, set_on
from tests.core.findings.change_cases.failover import lost_guest
from tests.core.findings.change_cases.guests import (
    ha_error,
    hold_guest,
    locked,
    qemu_state,
    with_backup,
    with_snapshots,
)
from tests.core.findings.change_cases.hosts import damaged_database
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world
from tests.support.in_memory.world import World
from tests.support.providers import serve_nas_from_pve02


def vm_103(config: str) -> Fault:
    """Change the configuration of the running HA resource vm:103."""
    return lambda world: world.vm(103, "pve02", config, status="running")


def prefers_pve02(world: World) -> None:
    world.node_affinity("home", "vm:103", "pve02")


def damaged_newest_backup(world: World) -> None:
    world.archives[world.backup(100)] = ""


def delete_guest(world: World) -> None:
    del world.shared.confs["pve02", "qemu", 100], world["pve02"].vms[100]
    world.pools.volumes.clear()


def owner_was_removed(world: World) -> None:
    config = world.shared.confs["pve02", "qemu", 100]
    delete_guest(world)
    world.shared.confs["pve09", "qemu", 100] = config
    world.removed_nodes.append("pve09")


def expiring_custom_certificate(world: World) -> None:
    custom = openssl_output(CUSTOM_CERTIFICATE, ends="Nov 29 00:00:00 2026 GMT", mark="CD", name="pve02.example.com")
    answers(
        "pve02", "certificates", custom + openssl_output(NODE_CERTIFICATE) + openssl_output(CA_CERTIFICATE, mark="CA")
    )(world)


def missing_ca_key(world: World) -> None:
    for name in world.nodes:
        answers(name, "key-pairs", f"ca missing {CA_CERTIFICATE} /etc/pve/priv/pve-root-ca.key\n")(world)


def ha_is_stopping_vm(world: World) -> None:
    world.add("vm:100", "pve02", wanted="stopped", state="request_stop")


def locked_onboot_vm(world: World) -> None:
    world.vm(101, "pve02", f"{SHARED_DISK_CONF.format(101)}onboot: 1\nlock: backup\n")


def outdated_conf(world: World) -> None:
    set_on("pve03", partition=1, config_version=2, file_version=2, record_version=2)(world)


LOCAL_DISK = "memory: 512\nscsi0: local-zfs:vm-103-disk-0,size=4G\n"
DAMAGED = damaged_database(stops_pmxcfs=False)

CASES = (
    command_case("NOD-E-0001", "cluster.status", lost_guest()),
    command_case("CFG-E-0001", "cluster.status", three_nodes, outdated_conf),
    command_case("CFG-W-0010", "cluster.status", with_guests, guest_of_removed_node),
    command_case("CRT-W-0001", "cluster.check", three_nodes, expiring_custom_certificate),
    command_case("CRT-W-0008", "cluster.check", three_nodes, missing_ca_key),
    command_case("CDB-E-0006", "node.repair-db pve02 --backup newest", three_nodes, DAMAGED),
    command_case("HAV-E-0040", "ha.what-if --lost pve02", lambda: make_drain_world(2)),
    command_case("HAV-W-0033", "ha.set 103 --state disabled", make_drain_world),
    command_case("HAV-W-0034", "cluster.check", make_drain_world, vm_103(LOCAL_DISK)),
    command_case("DRN-E-0001", "node.drain pve02", make_drain_world, locked("backup", "running")),
    command_case("DRN-E-0001", "node.drain pve02", make_drain_world, ha_error),
    command_case(
        "DRN-E-0001", "node.drain pve02", make_drain_world, vm_103(f"{SHARED_DISK_CONF.format(103)}memory: 4000000\n")
    ),
    command_case("DRN-W-0003", "node.reboot pve02", lambda: make_drain_world(2)),
    command_case("DRL-W-0008", "runbook.drill --lost pve02", make_drain_world, serve_nas_from_pve02),
    command_case("DRN-W-0008", "ha.migrate 103 pve01", make_drain_world, prefers_pve02),
    command_case(
        "RBT-I-0008",
        "node.reboot pve02 --update",
        make_drain_world,
        pending_upgrade("Inst vim [1] (2 Debian:stable [all])"),
    ),
    command_case(
        "RST-W-0001",
        "node.update pve02",
        make_drain_world,
        pending_upgrade("Inst corosync [3.1.8] (3.1.9 Proxmox:stable [amd64])"),
    ),
    command_case("FOV-E-0001", "guest.failover pve02", make_drain_world),
    command_case("GST-E-0040", "guest.start 100", lost_guest()),
    command_case("GST-W-0004", "guest.list", make_drain_world, locked_onboot_vm),
    command_case("GST-E-0045", "guest.shutdown 100", make_drain_world, qemu_state("io-error")),
    command_case(
        "GST-E-0046",
        "guest.start 100",
        make_drain_world,
        ha_error,
        lambda world: world["pve02"].vms.update({100: "stopped"}),
    ),
    command_case("GST-E-0046", "guest.reboot 100", make_drain_world, ha_is_stopping_vm),
    command_case("GRS-E-0001", "guest.restore 100", with_backup, owner_was_removed),
    command_case(
        "GRS-E-0001",
        "guest.restore 100",
        with_backup,
        set_on("pve02", partition=1, unreachable=UnreachableReason.REFUSED),
    ),
    command_case("GRS-E-0003", "guest.restore 100", with_backup, damaged_newest_backup),
    command_case(
        "HLD-W-0001", "cluster.status", with_backup, lambda world: hold_guest(world, "guest.restore"), delete_guest
    ),
    command_case("SNT-W-0003", "snapshot.create 120 next", lambda: with_snapshots("lock: suspended\n")),
    command_case(
        "REP-E-0007",
        "replication.status",
        make_drain_world,
        lambda world: world.job("120-0", "pve03", schedule="2001-01-01"),
    ),
)
