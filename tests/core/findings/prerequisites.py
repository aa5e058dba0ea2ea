"""Advised commands that are refused until an earlier step of their advice is done, or until their condition holds.

An entry is no blanket exemption: it changes the cluster as that step would, and the command must then be accepted.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from pvefleet.features.certificates.sources.acme import PRODUCTION, STAGING
from tests.core.findings.cases.case import Fault
from tests.core.findings.cases.cluster import boot_removed_node
from tests.core.findings.change_cases.case import answers, kill, set_on
from tests.core.findings.change_cases.hosts import acme_accounts
from tests.core.findings.change_cases.membership import add_bmc
from tests.support.in_memory.world import World


@dataclass(frozen=True)
class Prerequisite:
    """A condition for a command to be accepted, and a function that fulfils the condition in a cluster model."""

    reason: str
    fulfil: Fault


def _list_pve03(world: World) -> None:
    world.listed.append("pve03")


def _copy_authkey(world: World) -> None:
    for node in world.nodes.values():
        node.overrides.pop("authkey", None)


def _add_link_addresses(world: World) -> None:
    links = range(world.links + 1)
    vars(world)["inventory"] = {
        node.name: {"links": tuple((link, f"10.{77 + link}.0.{node.nodeid}") for link in links)}
        for node in world.nodes.values()
    }


def _add_backup(world: World) -> None:
    world.backup(100, world.shared.confs["pve02", "qemu", 100])


def _stop_crashed_vm(world: World) -> None:
    world["pve01"].vms[100] = "stopped"
    for node in world.nodes.values():
        node.overrides.pop("machine-states", None)


def _unlock_guests(world: World) -> None:
    confs = world.shared.confs
    confs |= {key: text.replace("lock: backup\n", "") for key, text in confs.items()}


def _clear_drain_blockers(world: World) -> None:
    _unlock_guests(world)
    for service in world.ha.manager["service_status"].values():
        service |= {"state": "started", "running": 1}


def _configure_acme(world: World) -> None:
    settings = f"setting acme: account=default,domains=pve02.example.com\naccount default {PRODUCTION}\n"
    answers("pve02", "acme", settings)(world)


PREREQUISITES: Mapping[tuple[str, str], Prerequisite] = {
    ("QUO-W-0003", "cluster.expected --restore"): Prerequisite(
        "all nodes are online again", set_on("pve03", unreachable=None, corosync="running")
    ),
    ("CFG-W-0005", "cluster.trust"): Prerequisite("the node is added to hosts.toml", _list_pve03),
    ("REP-W-0023", "cluster.trust"): Prerequisite("the node is added to hosts.toml", _list_pve03),
    ("CFG-E-0008", "cluster.restart-corosync"): Prerequisite("the authkey is copied", _copy_authkey),
    ("CHG-E-0005", "cluster.refresh-node"): Prerequisite("the authkey is copied", _copy_authkey),
    ("ARC-W-0003", "cluster.add-link"): Prerequisite("hosts.toml has the new addresses", _add_link_addresses),
    ("ARC-I-0007", "cluster.add-link"): Prerequisite("hosts.toml has the new addresses", _add_link_addresses),
    ("GST-I-0005", "guest.unlock"): Prerequisite("the guest's node is reachable", set_on("pve02", unreachable=None)),
    ("GST-E-0022", "guest.start"): Prerequisite("the crashed VM is stopped", _stop_crashed_vm),
    ("GST-W-0004", "guest.start"): Prerequisite("the guest is unlocked", _unlock_guests),
    ("DRN-E-0001", "node.drain"): Prerequisite("the guests are unlocked and recovered", _clear_drain_blockers),
    ("CRT-W-0001", "cluster.acme-order"): Prerequisite("the certificate came from ACME", _configure_acme),
    ("HLD-W-0001", "guest.restore"): Prerequisite("the guest has a backup", _add_backup),
    ("SBY-I-0021", "guest.start"): Prerequisite(
        "the other cluster has held the guest", lambda world: world.other.hold(100, site="dr")
    ),
    ("DRN-E-0005", "node.shutdown"): Prerequisite("the command runs on another host", set_on("pve02", hostname="")),
    ("REM-W-0006", "cluster.reset"): Prerequisite("the node was removed and has booted again", boot_removed_node),
    ("REM-E-0007", "--dead"): Prerequisite("the node is powered off", kill("pve03")),
    ("REM-E-0009", "--dead"): Prerequisite("the node is powered off", kill("pve03")),
    ("REM-W-0012", "cluster.refresh-node"): Prerequisite("the node is reachable", set_on("pve04", unreachable=None)),
    ("SEP-E-0001", "--dead"): Prerequisite("the node is powered off", kill("pve03")),
    ("SEP-E-0001", "cluster.remove"): Prerequisite("hosts.toml lists a BMC", add_bmc),
    ("CDB-E-0004", "node.repair-db"): Prerequisite("the node has reset itself", lambda world: world.armed.clear()),
    ("ACM-W-0001", "cluster.acme-register"): Prerequisite(
        "there is no staging account", acme_accounts(default=PRODUCTION)
    ),
    ("ACM-W-0001", "cluster.acme-order"): Prerequisite(
        "the staging account is registered", acme_accounts(default=PRODUCTION, staging=STAGING)
    ),
}
"""The keys are a finding code and a part of the advised command. The first entry that matches applies."""
