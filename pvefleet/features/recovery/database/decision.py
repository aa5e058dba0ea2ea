"""Decide where a node's new database comes from, and what blocks or endangers the repair."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings import database as kinds
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.database.tree_program import guest_owners
from pvefleet.features.recovery.database import sources
from pvefleet.features.recovery.database.sources import BackupFit, RatedBackup
from pvefleet.features.recovery.sources.database_check import DATABASE_CHECK, DatabaseBackup, DatabaseCopy
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.unread_sources import fix_for_timeout

NEWEST = "newest"
"""The value of ``--backup`` that selects the newest usable backup on the node."""
_USE_PEERS = (pvefleet_step("Get the current database from the other nodes", TaskCall("node.repair-db {subject}")),)
_REFRESH = (
    pvefleet_step("Restore the node's /etc/corosync/corosync.conf", TaskCall("cluster.refresh-node {subject}")),
)
_ADD_TO_INVENTORY = (
    manual_step("Add {subject} to hosts.toml, so that it can be checked for signs of life"),
    pvefleet_step("Then check the nodes", TaskCall("cluster.nodes")),
)


class Method(StrEnum):
    """Where the new database comes from."""

    PEERS = "peers"
    COPY = "copy"
    BACKUP = "backup"


@dataclass(frozen=True, slots=True)
class SourceRequest:
    """The operator's choice of a source. By default pvefleet chooses.

    Attributes:
        salvage: repair a copy, even if rows are lost and a backup exists.
        backup: :data:`NEWEST`, or the name or path of a backup on the node.
        file: a backup on the workstation.
    """

    salvage: bool = False
    backup: str = ""
    file: DatabaseBackup | None = None


@dataclass(frozen=True, slots=True)
class Decision:
    """The source of the new database. *method* is None if there is none, or if the database is intact."""

    method: Method | None = None
    findings: tuple[Finding, ...] = ()
    peers: tuple[str, ...] = ()
    backup: DatabaseBackup | None = None
    needs_memory: bool = False


def decide(cluster: Cluster, node: ClusterNode, request: SourceRequest) -> Decision:
    """Return the source for *node*."""
    seen = node[DATABASE_CHECK]
    if not seen.is_read:
        message = f"the database of {node.name} could not be checked"
        evidence = [seen.problem.message] if seen.problem else []
        return Decision(findings=(kinds.REPAIR_STATE_UNKNOWN.finding(node.name, message, evidence),))
    damaged = seen.value.copy
    # A standalone node may have lost its /etc/pve without a trace, so the operator can insist on a backup.
    if not damaged.defects and (sources.is_clustered(cluster, node) or not (request.backup or request.file)):
        return Decision()
    if blockers := tuple(node_blockers(cluster, node)):
        return Decision(findings=blockers)
    if peers := sources.supplying_peers(cluster, node):
        if request != SourceRequest():
            message = f"{peers[0]} is online, and an older copy must not replace its database"
            return Decision(findings=(kinds.PEER_HAS_DATABASE.finding(node.name, message, fix=_USE_PEERS),))
        return Decision(Method.PEERS, tuple(_peer_risks(cluster, node, damaged, peers)), peers)
    decision = _own_source(cluster, node, damaged, request)
    if not sources.is_clustered(cluster, node):
        return decision
    findings = (*peer_blockers(cluster, node), *_damaged_peer_risks(cluster, node, damaged))
    return replace(decision, findings=(*findings, *map(_with_effect_on_peers, decision.findings)))


def _with_effect_on_peers(finding: Finding) -> Finding:
    if finding.code != kinds.REPAIR_LOSES_DATA:
        return finding
    effect = (
        "a returning node with a lower version loses the same data, even if its database is intact: "
        "copy its /var/lib/pve-cluster before you reconnect it"
    )
    return replace(finding, evidence=(*finding.evidence, effect))


def node_blockers(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    """Yield what keeps pmxcfs on *node* from being stopped safely, or from reaching the other nodes."""
    name, pmxcfs = node.name, node.pmxcfs.or_none
    watchdog = node.watchdog.or_none
    if pmxcfs is None or watchdog is None:
        unknown = "pmxcfs is running" if pmxcfs is None else "the HA watchdog is armed"
        yield kinds.REPAIR_STATE_UNKNOWN.finding(name, f"could not determine whether {unknown} on {name}")
    elif watchdog.armed and not pmxcfs.writable:
        message = f"the HA watchdog of {name} is armed, and /etc/pve is not writable"
        yield kinds.WATCHDOG_CANNOT_BE_RELEASED.finding(name, message)
    if not sources.is_clustered(cluster, node):
        return
    if not node.conf_running_file.is_read:
        message = f"{name} is a cluster member, but its /etc/corosync/corosync.conf is missing or unreadable"
        yield kinds.REPAIR_NEEDS_COROSYNC.finding(
            name, message, fix=fix_for_timeout([node], "conf_running_file") or _REFRESH
        )
    elif not node.quorum.is_read:
        fix = fix_for_timeout([node], "quorum")
        yield kinds.REPAIR_NEEDS_COROSYNC.finding(name, f"corosync is not responding on {name}", fix=fix)


def peer_blockers(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    """Yield a finding for each other member that is neither confirmed down nor unable to load its own database."""
    if not sources.is_clustered(cluster, node):
        return
    damaged = _damaged_peers(cluster, node)
    responding = {peer.name for peer in cluster.responding_nodes}
    retry = fix_for_timeout(cluster.responding_nodes, "quorum", "members", "folders")
    for peer in cluster.membership.peers:
        name, proof = peer.name, cluster.evidence_for(peer.name)
        if name == node.name or name in damaged:
            continue
        if name in responding:
            message = f"{name} is running and may have an intact database, but its pmxcfs cannot supply {node.name}"
            yield kinds.PEER_HAS_DATABASE.finding(name, message, fix=retry)
        elif proof is None:
            message = f"{name} could not be read and is not confirmed down"
            yield kinds.PEER_HAS_DATABASE.finding(name, message, fix=retry if peer.listed else _ADD_TO_INVENTORY)
        elif not proof.suffices:
            yield from proof.findings


def _damaged_peers(cluster: Cluster, node: ClusterNode) -> dict[str, DatabaseCopy]:
    """Return the databases of the other members on which pmxcfs is stopped and cannot start."""
    members = {peer.name for peer in cluster.membership.peers} - {node.name}
    return {
        peer.name: check.copy
        for peer in cluster.responding_nodes
        if peer.name in members and peer.pmxcfs.or_none and not peer.pmxcfs.value.mounted
        if (check := peer[DATABASE_CHECK].or_none) and check.copy.stops_pmxcfs
    }


def _damaged_peer_risks(cluster: Cluster, node: ClusterNode, damaged: DatabaseCopy) -> Iterator[Finding]:
    if peers := _damaged_peers(cluster, node):
        evidence = [
            f"{name}: version {copy.version}, {'all rows are readable' if copy.is_complete else 'rows are lost'}"
            for name, copy in {node.name: damaged, **peers}.items()
        ]
        message = f"pmxcfs cannot start on {listed(list(peers))} either, so {node.name} becomes the source for all"
        yield kinds.ALL_DATABASES_DAMAGED.finding(node.name, message, evidence)


def _peer_risks(cluster: Cluster, node: ClusterNode, damaged: DatabaseCopy, peers: tuple[str, ...]) -> list[Finding]:
    """Return the risks of replacing *damaged* with the database of the *peers*."""
    peer = cluster.responding_node(peers[0])
    if peer is None:
        message = f"could not determine whether {node.name} has changes that the other nodes lack"
        return [kinds.REPAIR_LOSES_DATA.finding(node.name, message, [f"online, but not readable: {listed(peers)}"])]
    check, vmlist = peer[DATABASE_CHECK].or_none, peer.known_guests.or_none
    if check is None or vmlist is None:
        return [kinds.REPAIR_STATE_UNKNOWN.finding(peer.name, f"the database of {peer.name} could not be checked")]
    owners, evidence = {guest.vmid: guest.node for guest in vmlist}, []
    # A running pmxcfs is synchronized, but may have been read a moment later than its peer.
    is_synchronized = bool(node.members.or_none and node.members.value.cluster)
    if not is_synchronized and not check.copy.defects and damaged.version > check.copy.version:
        evidence.append(f"{node.name} has version {damaged.version}, and {peer.name} has {check.copy.version}")
    if not is_synchronized and (only_here := sorted(guest_owners(damaged.files).keys() - owners.keys())):
        evidence.append(f"guests that only the damaged database has: {listed(only_here)}")
    message = f"{node.name} may have changes that the other nodes lack"
    losses = [kinds.REPAIR_LOSES_DATA.finding(node.name, message, evidence)] if evidence else []
    return [*losses, *_owner_risks(node, owners)]


def _own_source(cluster: Cluster, node: ClusterNode, damaged: DatabaseCopy, request: SourceRequest) -> Decision:
    """Choose between a repaired copy and a backup. The copy is newer, and is preferred unless rows are lost."""
    rated = sources.rated_backups(cluster, node)
    is_blank = sources.has_defect(damaged, "local-mode", "recreated") and damaged.is_complete
    is_blank = is_blank and not guest_owners(damaged.files)
    # A backup that was made after the loss is as blank as the database.
    usable = [backup for backup in rated if backup.is_usable and (_has_guests(backup) or not is_blank)]
    newest = next(iter(usable), None)
    if request.file:
        return _from_backup(node, damaged, sources.rate_backup(cluster, node, request.file))
    if request.backup not in ("", NEWEST):
        wanted = request.backup.rstrip("/")
        named = next((backup for backup in rated if f"/{backup.backup.path}".endswith(f"/{wanted}")), None)
        missing = f"{request.backup} is neither a file on this workstation nor a backup on {node.name}"
        return _from_backup(node, damaged, named) if named else _no_source(node, missing, rated)
    in_memory = _has_copy_in_memory(node, damaged)
    is_whole = damaged.is_complete and not sources.has_defect(damaged, "local-mode")
    can_repair = (in_memory or node.pve_name in damaged.nodes) and not is_blank
    if not request.backup and can_repair and (request.salvage or is_whole or in_memory or newest is None):
        return Decision(Method.COPY, tuple(_copy_risks(node, damaged)), needs_memory=in_memory)
    if newest and not request.salvage:
        return _from_backup(node, damaged, newest)
    unreadable = f"too little is left of the database of {node.name} to repair it"
    no_backup = f"{node.name} has no usable backup"
    message = unreadable if request.salvage else no_backup if request.backup else f"{unreadable}, and {no_backup}"
    return _no_source(node, message, rated)


def _has_guests(rated: RatedBackup) -> bool:
    return bool(rated.backup.copy and guest_owners(rated.backup.copy.files))


def _has_copy_in_memory(node: ClusterNode, damaged: DatabaseCopy) -> bool:
    """Return whether a running pmxcfs still has the files that are lost on the disk."""
    return not damaged.is_complete and bool(node.folders and node.pve_name in node.folders.or_else(()))


def _no_source(node: ClusterNode, message: str, rated: tuple[RatedBackup, ...]) -> Decision:
    evidence = [f"{backup.backup.path}: {backup.reason or 'usable'}" for backup in rated]
    return Decision(findings=(kinds.NO_DATABASE_SOURCE.finding(node.name, message, evidence),))


def _copy_risks(node: ClusterNode, damaged: DatabaseCopy) -> Iterator[Finding]:
    # pmxcfs starts on a damaged WAL, so its memory may lack the same writes.
    if _has_copy_in_memory(node, damaged) and not sources.has_defect(damaged, "damaged-wal"):
        return
    evidence = [f"set aside: {listed(damaged.set_aside)}"] if damaged.set_aside else []
    if not damaged.is_complete:
        evidence.append("an unknown number of files or writes cannot be read")
    elif sources.has_defect(damaged, "local-mode"):
        evidence.append("pmxcfs has run in local mode, so the database may lack anything that the cluster has")
    if evidence:
        yield kinds.REPAIR_LOSES_DATA.finding(node.name, f"the repaired database of {node.name} lacks data", evidence)
    yield from _owner_risks(node, guest_owners(damaged.files))


def _from_backup(node: ClusterNode, damaged: DatabaseCopy, rated: RatedBackup) -> Decision:
    backup, name = rated.backup, node.name
    if not rated.is_usable or backup.copy is None:
        kind = kinds.BACKUP_OF_ANOTHER_CLUSTER if rated.fit is BackupFit.ANOTHER_CLUSTER else kinds.NO_DATABASE_SOURCE
        return Decision(findings=(kind.finding(name, f"cannot use the backup {backup.path}: {rated.reason}"),))
    findings = []
    if rated.fit is BackupFit.UNVERIFIED:
        message = f"cannot verify that {backup.path} is from the cluster of {name}"
        findings.append(kinds.BACKUP_IDENTITY_UNKNOWN.finding(name, message, [rated.reason]))
    message = f"the backup lacks all changes to /etc/pve after {sources.write_time(backup.copy)}"
    findings.append(kinds.REPAIR_LOSES_DATA.finding(name, message, [f"backup: {backup.path}"]))
    owners, current = guest_owners(backup.copy.files), guest_owners(damaged.files)
    evidence = [
        f"guest {vmid} belongs to {current[vmid]}, but to {owner} in the backup"
        for vmid, owner in sorted(owners.items())
        if current.get(vmid, owner) != owner
    ]
    if len(backup.copy.nodes) > 1 and (unknown := sorted(owners.keys() - current.keys())):
        evidence.append(f"{count(len(unknown), 'guest')} deleted since, or with an unknown owner: {listed(unknown)}")
    return Decision(Method.BACKUP, (*findings, *_owner_risks(node, owners, evidence)), backup=backup)


def _owner_risks(node: ClusterNode, owners: Mapping[int, str], known: list[str] | None = None) -> Iterator[Finding]:
    """Yield the finding about the *known* outdated owners, and about guests that run on *node* but lose it as owner."""
    running, evidence = node.guest_processes.or_none, list(known or ())
    if running is None:
        yield kinds.REPAIR_STATE_UNKNOWN.finding(node.name, f"could not determine which guests run on {node.name}")
    for vmid in sorted(running.with_process) if running else ():
        if owners.get(vmid) != node.pve_name:
            outcome = f"will belong to {owners[vmid]}" if vmid in owners else "will have no configuration"
            evidence.append(f"guest {vmid} is running on {node.name}, but {outcome}")
    if evidence:
        message = f"the new database of {node.name} may have the wrong owner for some guests"
        yield kinds.STALE_GUEST_OWNERS.finding(node.name, message, evidence)
