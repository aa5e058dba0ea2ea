"""The pre-checks of ``node.restore``."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.core.findings import node_restore as kinds
from pvefleet.core.findings.evidence import SIGN_OF_LIFE
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.node_name import node_name
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.recovery.backup.contents import DATABASE, Backup, HostFiles, describe_secrets
from pvefleet.features.recovery.backup.withheld import WithheldFile
from pvefleet.features.recovery.node_restore import host_files
from pvefleet.features.recovery.node_restore.network import is_network_file, is_same_hardware, network_files
from pvefleet.features.recovery.node_restore.situation import (
    Mode,
    Situation,
    addresses_on,
    ip_addresses,
    is_empty_and_alone,
    is_running_member,
    state_of,
)
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster
from pvefleet.model.node import ClusterNode

_SETTINGS_FILE = re.compile(r"etc/pve/(?!priv/).*(?:\.cfg|\.conf|\.fw|\.cron|/config)")
"""Selects the omitted files that the plan names. The list on the node has all of them."""
_POWER_OFF = (
    manual_step("Power the old server off, and keep it off"),
    pvefleet_step("Then check what responds", TaskCall("cluster.nodes")),
)
_SSH_RESPONDED = (
    UnreachableReason.HOST_KEY_CHANGED,
    UnreachableReason.HOST_KEY_UNKNOWN,
    UnreachableReason.AUTH_REJECTED,
)


def restore_findings(situation: Situation, *, stated_off: Collection[str], added: Collection[int]) -> Iterator[Finding]:
    """Yield the findings of a restore from a backup. *added* are the guests whose configurations it creates."""
    backup, name = situation.backup, situation.node.name
    assert backup is not None
    if reason := _why_foreign(situation, backup):
        yield kinds.FOREIGN_BACKUP.finding(name, reason)
        return
    if redacted := backup.redacted_files_of(situation.node.pve_name):
        yield kinds.REDACTED_BACKUP.finding(name, f"the backup has redacted values in {listed(redacted)}")
    if situation.mode is Mode.FINISH and not situation.state.attempt:
        yield kinds.NOT_FRESH.finding(name, f"{name} is not a fresh installation: {_why_not_fresh(situation.node)}")
        return
    if situation.mode is not Mode.FINISH:
        yield from _old_node_findings(situation, stated_off)
        yield from _cluster_findings(situation, stated_off)
        yield from _installation_findings(situation)
        yield from _network_findings(situation)
        yield from _completeness_findings(situation, backup)
    if situation.mode is Mode.REBUILD:
        yield from _database_findings(name, backup)
    else:
        yield from _guest_findings(situation, added)


def _database_findings(name: str, backup: Backup) -> Iterator[Finding]:
    reasons = list(backup.problems)
    if newer := backup.nodes_with_newer_database:
        reasons.append(f"the file of {listed(newer)} from the same backup has a newer /etc/pve")
    if reasons:
        message = f"the backup's /etc/pve, from {backup.node}, is damaged or outdated: {reasons[0]}"
        yield kinds.BACKUP_SUSPECT.finding(name, message, reasons[1:])


def _why_foreign(situation: Situation, backup: Backup) -> str:
    conf, source, pve_name = situation.backup_conf, situation.source, situation.node.pve_name
    if conf and conf.cluster_name != situation.facts.cluster:
        return f"the backup belongs to cluster {conf.cluster_name}, not to {situation.facts.cluster}"
    if conf is None and backup.node != pve_name:
        return f"the backup belongs to the standalone node {backup.node}, not to {pve_name}"
    if source is None:
        if conf and not any(entry.name == pve_name for entry in conf.nodes):
            return f"{pve_name} was not a member of the cluster when the backup was made"
        return ""
    own, old, state = source.fingerprint, backup.fingerprint, state_of(source)
    is_same = (
        (own.authkey and own.authkey == old.authkey)
        or set(own.authorities[:1]) & set(old.authorities)
        or (state and state.origin == old.text)
    )
    return "" if is_same else f"the backup belongs to another cluster: it has {old}, but {source.name} has {own}"


def _why_not_fresh(node: ClusterNode) -> str:
    owned = node.known_guests.or_none
    if node.conf_running_file.or_none or node.conf_cluster_file.or_none:
        return "it is a member of a cluster"
    if owned is None or not in_no_cluster(node) or not node.fingerprint.authorities:
        return "its /etc/pve could not be read"
    if owned:
        return f"it has {format_vmids([guest.vmid for guest in owned])}"
    return "it has the keys in the backup, so it is the old node"


def membership_signs(cluster: Cluster, name: str) -> list[str]:
    """Return how other nodes see *name* in the cluster. A fresh host runs no corosync, so these are the old node's."""
    members, pve_name = cluster.membership, cluster.node(name).pve_name
    peer, signs = members.by_name(name), [f"{viewer}: corosync member" for viewer in members.seen_by(name)]
    for node in cluster.responding_nodes:
        if node.name == name or peer is None:
            continue
        signs += [
            f"{node.name}: corosync link {link.number} is connected"
            for link in (node.links.value.links if node.links.or_none else ())
            if any(end.nodeid == peer.nodeid and end.state == "connected" for end in link.peers)
        ]
        listing = node.members.value.nodes if node.members.or_none and node.quorum.or_none else ()
        signs += [f"{node.name}: online in pmxcfs" for entry in listing if entry.name == pve_name and entry.online]
    return signs


def _old_node_findings(situation: Situation, stated_off: Collection[str]) -> Iterator[Finding]:
    name = situation.node.name
    if signs := [*membership_signs(situation.facts, name), *situation.inputs.signs_of_life.get(name, ())]:
        yield SIGN_OF_LIFE.finding(name, f"the old {name} shows signs of life", signs, fix=_POWER_OFF)
    elif name not in stated_off and not is_same_hardware(situation.host, situation.node.interfaces.value):
        has_macs = situation.host is not None and situation.host.nics is not None
        why = "the host has none of its MAC addresses" if has_macs else "the backup lacks its MAC addresses"
        yield kinds.OLD_SERVER_NOT_OFF.finding(name, f"the old server of {name} may still be running: {why}")


def _cluster_findings(situation: Situation, stated_off: Collection[str]) -> Iterator[Finding]:
    name, source = situation.node.name, situation.source
    if situation.mode is Mode.HOST_ONLY:
        yield kinds.NODE_WAS_REMOVED.finding(name, f"{name} is no longer in the nodelist of the running cluster")
    elif source is not None and not is_running_member(source):
        yield kinds.MEMBER_UNACCOUNTED.finding(
            source.name,
            f"{source.name} still has the cluster's configuration, but its corosync or pmxcfs is not running",
            fix=(
                manual_step("Repair {subject} first, so that the restored node can join it"),
                pvefleet_step("Show its state", TaskCall("cluster.status")),
            ),
        )
    for pve_name, peer in situation.peers.items():
        if peer is None:
            fix: Fix = (
                manual_step("Add {subject} to hosts.toml, even if it no longer exists"),
                pvefleet_step("Then check", TaskCall("cluster.nodes")),
            )
            yield kinds.MEMBER_UNACCOUNTED.finding(pve_name, f"cluster member {pve_name} is not in hosts.toml", fix=fix)
        else:
            yield from _peer_findings(situation, peer, stated_off)
    for other in situation.facts.responding_nodes if situation.mode is Mode.REBUILD else ():
        guests = other.known_guests.or_else(())
        taken = [guest.vmid for guest in guests if guest.vmid in situation.owners]
        if taken and other is not situation.node and other.pve_name not in situation.peers:
            message = f"{other.name} has {format_vmids(taken)}, which the backup would restore a second time"
            fix = (
                manual_step("Use a newer backup, or join the host as a new node"),
                pvefleet_step("List the guests", TaskCall("guest.list")),
            )
            yield kinds.MEMBER_UNACCOUNTED.finding(other.name, message, fix=fix)


def _peer_findings(situation: Situation, peer: ClusterNode, stated_off: Collection[str]) -> Iterator[Finding]:
    inputs, name = situation.inputs, peer.name
    if peer.error is None:
        if not is_empty_and_alone(peer):
            message = f"{name} is running and is not a fresh installation: {_why_not_fresh(peer)}"
            fix: Fix = (
                manual_step("Repair {subject}, or power it off and add --off"),
                pvefleet_step("Show its state", TaskCall("cluster.status")),
            )
            yield kinds.MEMBER_UNACCOUNTED.finding(name, message, fix=fix)
    elif has_ssh_responded(peer):
        message = f"{name} is running, but the login failed"
        fix = (
            pvefleet_step(
                "trust its new host key",
                TaskCall("cluster.trust {subject} --reinstalled"),
                condition="If {subject} was reinstalled",
            ),
        )
        yield kinds.MEMBER_UNACCOUNTED.finding(name, message, [peer.error.message], fix=fix)
    elif signs := inputs.signs_of_life.get(name):
        yield SIGN_OF_LIFE.finding(name, f"{name} is not down: it shows signs of life", signs)
    elif name not in inputs.powered_off and inputs.needs_bmc:
        fix = (
            pvefleet_step(
                "The policy in hosts.toml requires the confirmation of a BMC", TaskCall("node.power {subject} off")
            ),
        )
        yield kinds.MEMBER_UNACCOUNTED.finding(name, f"no BMC has confirmed that {name} is off", fix=fix)
    elif name not in inputs.powered_off and name not in stated_off:
        yield kinds.MEMBER_UNACCOUNTED.finding(
            name, f"{name} is unreachable, but not confirmed off", [peer.error.message]
        )


def has_ssh_responded(node: ClusterNode) -> bool:
    """Check that something runs at the node's address, although the node could not be read."""
    return node.error is not None and (not isinstance(node.error, Unreachable) or node.error.reason in _SSH_RESPONDED)


def _installation_findings(situation: Situation) -> Iterator[Finding]:
    node, hostname = situation.node, node_name(situation.state.hostname)
    if hostname != node.pve_name:
        if situation.mode is Mode.HOST_ONLY:
            fix = (
                manual_step("Install the host again with the name of the node"),
                pvefleet_step("Then check", TaskCall("cluster.nodes")),
            )
            yield kinds.NOT_FRESH.finding(node.name, f"the host is named {hostname}, not {node.pve_name}", fix=fix)
        else:
            yield kinds.INSTALLATION_DIFFERS.finding(
                node.name, f"the host {hostname} will be renamed to {node.pve_name}"
            )
    live = situation.source.version.or_none if situation.source else None
    recorded = re.search(r"pve-manager/([\d.]+)", situation.host.release if situation.host else "")
    old, new = live.version if live else recorded[1] if recorded else "", node.version.or_none
    if old and new and old.partition(".")[0] != new.version.partition(".")[0]:
        whose = "the cluster runs" if live else "the backup is from"
        yield kinds.INSTALLATION_DIFFERS.finding(
            node.name, f"the host runs Proxmox VE {new.version}, but {whose} {old}"
        )


def _network_findings(situation: Situation) -> Iterator[Finding]:
    node, (plan, problems) = situation.node, situation.network
    if problems:
        nics = [f"{nic.name} {nic.mac} {nic.state}" for nic in node.interfaces.value if nic.mac and not nic.kind]
        evidence = [*problems[1:], *([f"NICs of the host: {', '.join(nics)}"] if nics else [])]
        yield kinds.NETWORK_DOES_NOT_FIT.finding(node.name, problems[0], evidence)
        return
    future = ip_addresses(plan.addresses) if plan else addresses_on(node)
    if missing := [address for address in situation.link_addresses(node.pve_name) if address not in future]:
        where = "the network configuration in the backup" if plan else "the host"
        fix = (
            manual_step("Configure the network on {subject} yourself, and add --keep-network"),
            native_step("Check it on {subject}", "ip -brief address", node="{subject}"),
        )
        message = f"corosync uses {listed(missing)} for {node.name}, but {where} lacks this address"
        yield kinds.NETWORK_DOES_NOT_FIT.finding(node.name, message, fix=fix)


def _completeness_findings(situation: Situation, backup: Backup) -> Iterator[Finding]:
    name, host = situation.node.name, situation.host
    if situation.mode is Mode.REBUILD and backup.missing_secrets:
        paths = tuple(path for path in backup.missing_secrets_of(situation.node.pve_name) if path != DATABASE)
        settings = [file.summary for file in backup.withheld.values() if file.effective_settings]
        files = [f"{path}: whole file" for path in backup.missing_secrets if _SETTINGS_FILE.fullmatch(path)]
        evidence = (*describe_secrets(paths), *files, *settings)
        yield kinds.SECRETS_MISSING.finding(name, "the backup was downloaded without secrets", evidence)
    if host is None:
        yield kinds.BACKUP_INCOMPLETE.finding(name, f"for {name}, the backup lacks: all host files")
        return
    installed = _installed_files(situation, host)
    if incomplete := [file for file in installed if file.effective_settings or not file.settings]:
        message = f"the backup has only parts of {listed([f'/{file.path}' for file in incomplete])}"
        yield kinds.SETTINGS_WITHHELD.finding(name, message, [file.summary for file in incomplete])
    missing = tuple(filter(host_files.is_used, host.missing_secrets))
    evidence = (*(f"{path}: whole file" for path in missing if not path.startswith("etc/ssh/ssh_host_")),)
    gaps = [*describe_secrets(missing)]
    if commented := [f"/{file.path}" for file in installed if file not in incomplete]:
        gaps.append(f"the comments in {', '.join(commented)}")
    gaps += [] if network_files(host) else ["the network configuration"]
    gaps += [] if host.has_host_settings else ["SSH host keys, mounts and kernel settings"]
    if gaps:
        yield kinds.BACKUP_INCOMPLETE.finding(name, f"for {name}, the backup lacks: {'; '.join(gaps)}", evidence)


def _installed_files(situation: Situation, host: HostFiles) -> list[WithheldFile]:
    """Return the filtered files that the restore takes settings from, and the omitted parts of its network."""
    paths = {"etc/hosts", "etc/fstab", *host_files.safe_files(host), *host_files.data_mount_units(host)}
    paths &= host.files.keys()
    if situation.network[0]:
        paths |= set(filter(is_network_file, host.withheld))
    return [file for path, file in host.withheld.items() if path in paths]


def _guest_findings(situation: Situation, added: Collection[int]) -> Iterator[Finding]:
    node, owners = situation.node, situation.owners
    if moved := [
        vmid for vmid in sorted(situation.guests_in_backup) if owners.get(vmid, (node.pve_name,))[0] != node.pve_name
    ]:
        evidence = [f"guest {vmid} is on {owners[vmid][0]}" for vmid in moved[:10]]
        yield kinds.GUESTS_NOT_RESTORED.finding(node.name, f"other nodes now own {format_vmids(moved)}", evidence)
    if deleted := [vmid for vmid in sorted(situation.guests_in_backup) if vmid not in owners and vmid not in added]:
        yield kinds.GUESTS_NOT_RESTORED.finding(
            node.name,
            f"the cluster no longer has {format_vmids(deleted)}",
            fix=(
                manual_step("add --guests", condition="To restore their configurations"),
                pvefleet_step("List their backups", TaskCall("guest.backups {guests}")),
            ),
            guests=selector_for(deleted),
        )
