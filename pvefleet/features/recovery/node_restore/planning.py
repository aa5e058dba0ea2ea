"""Derive the premise of ``node.restore`` from the situation."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from parsers import storage_cfg
from parsers.errors import ParseError
from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.held import HeldGuest
from pvefleet.features.guests.comparison.model import Difference
from pvefleet.features.guests.comparison.staleness import holds_rebuilt_guests, is_from_rebuild
from pvefleet.features.guests.comparison.unconfigured import owed_without_config
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.start_checks import missing_options
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.recovery.node_restore import host_files
from pvefleet.features.recovery.node_restore.cluster_files import withheld_options
from pvefleet.features.recovery.node_restore.disks import disk_problem, is_releasable, open_doubt
from pvefleet.features.recovery.node_restore.node_program import WITHHELD_LIST
from pvefleet.features.recovery.node_restore.premise import RestorePremise, corosync_files
from pvefleet.features.recovery.node_restore.situation import Mode, Situation, addresses_on, awaits_quorum, ip_addresses
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.owed import WITHOUT_CONFIG, ended_holds, owed_starts, recorded_starts
from pvefleet.model.node import ClusterNode
from pvefleet.model.replicas.target_only import pool_of, unavailable_for_guest


def identity_of(node: ClusterNode) -> str:
    """Return a text that changes with the corosync.conf or the authkey of a member."""
    file = node.conf_cluster_file.or_none
    return f"{file.digest if file else ''}:{node.fingerprint.authkey}"


def guests_to_add(situation: Situation, named: Collection[int]) -> tuple[int, ...]:
    """Return the guests whose configurations come from the backup although the cluster is running.

    A guest that is missing was usually deleted on purpose, unless the node's whole directory is missing.
    """
    if unknown := sorted(set(named) - situation.guests_in_backup.keys()):
        raise UsageError(f"--guests: the backup does not have {format_vmids(unknown)} on {situation.node.name}")
    source = situation.source
    if source is None or not situation.will_have_quorum:
        return ()
    directories = source.folders.or_none if source.folders else None
    lost_all = directories is not None and situation.node.pve_name not in directories
    wanted = situation.guests_in_backup if lost_all else named
    return tuple(sorted(vmid for vmid in wanted if vmid not in situation.owners))


def _held(situation: Situation) -> Mapping[int, HeldGuest]:
    recorded = situation.source.held_guests.value if situation.source else {}
    return {vmid: held for vmid, held in recorded.items() if vmid not in ended_holds(situation.facts)}


def _members_afterwards(situation: Situation) -> dict[str, ClusterNode]:
    """Return the responding nodes that share the node's /etc/pve after the run, by their name in the cluster."""
    status = situation.source.quorum.or_none if situation.source else None
    nodeids = {member.nodeid for member in status.members} if status else set()
    others = [node for node in situation.members if node.quorum.or_none and node.quorum.value.nodeid in nodeids]
    return {node.pve_name: node for node in (*others, situation.node)}


def unverified_guests(situation: Situation) -> dict[int, str]:
    """Return why each held guest of a node that is already restored must stay held."""
    if situation.mode is not Mode.FINISH or not situation.has_quorum:
        return {}
    node = situation.node
    own = [vmid for vmid in sorted(_held(situation)) if situation.owners.get(vmid, ("",))[0] == node.pve_name]
    return {
        vmid: problem for vmid in own if (problem := disk_problem(situation.facts, node, vmid, situation.comparison))
    }


def incomplete_guests(situation: Situation, added: Collection[int]) -> dict[int, tuple[str, ...]]:
    """Return the options that a download has withheld from the guests that are held already, or are *added*."""
    options = withheld_options(situation.backup) if situation.backup else {}
    if situation.mode is Mode.REBUILD:
        return options
    held = {vmid: missing_options(situation.facts, vmid) for vmid in situation.owners}
    return {vmid: names for vmid, names in (held | {vmid: options.get(vmid, ()) for vmid in added}).items() if names}


@dataclass(frozen=True, slots=True)
class Accepted:
    """The risks that the operator has accepted.

    Attributes:
        guests: the guests to release without verification.
        doubts: the nodes, storages and standbys that need not be compared.
        incomplete: the guests to release although their configurations lack options.
    """

    guests: frozenset[int] = frozenset()
    doubts: frozenset[str] = frozenset()
    incomplete: frozenset[int] = frozenset()


def _may_release(situation: Situation, guest: PlacedGuest, accepted: Accepted, *, is_later: bool) -> bool:
    """Check whether the run includes a guest. With *is_later*, its disks can be verified only during the run."""
    cluster, comparison = situation.facts, situation.comparison
    found = comparison.of(guest.vmid)
    if any(discrepancy.kind is Difference.SECOND_INSTANCE for discrepancy in found):
        return False
    if guest.vmid in accepted.guests:
        return is_later or guest.node == situation.node.name
    # The backups of a rebuilt cluster are compared by a run of its own, once all nodes and storages are back.
    if situation.mode is Mode.REBUILD or (situation.backup and is_from_rebuild(cluster, guest.vmid)):
        return False
    if is_later and not is_from_rebuild(cluster, guest.vmid):
        return not any(discrepancy.cluster for discrepancy in found)
    return (is_later or guest.node == situation.node.name) and not (
        disk_problem(cluster, cluster.node(guest.node), guest.vmid, comparison)
        or open_doubt(cluster, guest.vmid, comparison, accepted.doubts)
    )


def _endangering_jobs(situation: Situation, guests: Sequence[PlacedGuest]) -> tuple[str, ...]:
    """Return the held jobs that would delete the replica of a disk which the configuration of *guests* lacks."""
    comparison, held, jobs = situation.comparison, _held(situation), list[str]()
    for vmid in (guest.vmid for guest in guests if guest.vmid in held):
        additional = {found.volume for found in comparison.of(vmid) if found.kind is Difference.ADDITIONAL_DISK}
        if any(volume.replicated_at and volume.volid in additional for volume in comparison.volumes.get(vmid, ())):
            jobs += held[vmid].replication_jobs
    return tuple(jobs)


def build_premise(situation: Situation, named: Collection[int], accepted: Accepted) -> RestorePremise:
    """Return the premise. *named* are the guests of ``--guests``."""
    node, mode, host, source = situation.node, situation.mode, situation.host, situation.source
    is_fresh, held, added = mode is not Mode.FINISH, _held(situation), guests_to_add(situation, named)
    members = _members_afterwards(situation) if situation.will_have_quorum else {}
    finishing = [member for member in members.values() if awaits_quorum(member) or (member is node and is_fresh)]
    owners = dict(situation.owners) | {
        vmid: (node.pve_name, "lxc" if "/lxc/" in situation.guests_in_backup[vmid] else "qemu") for vmid in added
    }
    # Guests that are held already keep their holder, so that a failed guest.restore is not mistaken for complete.
    restored = {member.pve_name for member in finishing}
    kept = {vmid for vmid, guest in held.items() if not guest.released}
    hold = [vmid for vmid, (owner, _) in owners.items() if (owner in restored or vmid in added) and vmid not in kept]
    candidates = {*hold, *(vmid for vmid, guest in held.items() if is_releasable(guest)), *accepted.guests}
    incomplete = incomplete_guests(situation, added)
    candidates -= incomplete.keys() - accepted.incomplete
    guests = [
        PlacedGuest(vmid, kind, members[owner].name)
        for vmid, (owner, kind) in sorted(owners.items())
        if vmid in candidates and owner in members and not (vmid in held and held[vmid].site)
    ]
    guests = [guest for guest in guests if _may_release(situation, guest, accepted, is_later=bool(finishing or added))]
    network = situation.network[0] if is_fresh else None
    silent = situation.silent_addresses if is_fresh else {}
    compares = situation.has_quorum and not situation.backup
    return RestorePremise(
        mode=mode,
        pve_name=node.pve_name,
        source=source.name if source and mode is Mode.JOIN else "",
        fingerprint=identity_of(source) if source and mode is Mode.JOIN else "",
        is_clustered=situation.conf is not None,
        has_quorum=situation.has_quorum,
        will_have_quorum=situation.will_have_quorum,
        peers=tuple(peer.name for peer in situation.peers.values() if peer),
        old_addresses=silent.get(node.name, ()),
        peer_addresses=tuple(address for name, found in silent.items() if name != node.name for address in found),
        restores_host_keys=is_fresh and host is not None and bool(host_files.host_keys(host)),
        network=network,
        restores_hosts=is_fresh and _does_hosts_file_fit(situation),
        pools=_pools(situation) if is_fresh else (),
        mounts=_mounts(situation) if is_fresh else (),
        starts_qdevice=is_fresh and _has_qdevice(situation) and not _why_no_qdevice(situation),
        jobs=_jobs_to_disable(situation, finishing),
        added=added,
        missing_options=tuple((vmid, incomplete[vmid]) for vmid in added if vmid in incomplete),
        hold=() if mode is Mode.REBUILD else tuple(sorted(hold)),
        finishing=tuple(member.name for member in finishing),
        guests=tuple(guests),
        starts=tuple(_missed_starts(situation, guests)),
        kept_jobs=_endangering_jobs(situation, guests),
        unconfigured=() if situation.backup else _unconfigured(situation),
        unrecorded=_unrecorded(situation) if compares else (),
        settled=_settled(situation) if compares else (),
        stopped_backups=_stopped_backups(held) if compares else (),
        notes=tuple(_notes(situation)) if is_fresh else (),
        routing=host_files.routing_packages(host, situation.backup) if is_fresh and situation.backup else (),
    )


def _missed_starts(situation: Situation, guests: Sequence[PlacedGuest]) -> Iterator[tuple[int, str]]:
    """Yield the stopped ``onboot`` guests that neither HA nor the boot will start after their release."""
    held, known = _held(situation), situation.facts.guests_by_vmid
    for guest in filter(None, (known.get(placed.vmid) for placed in guests)):
        hold = held.get(guest.vmid)
        if guest.conf is None or guest.is_template or guest.ha_managed.is_yes or guest.state is GuestState.RUNNING:
            continue
        if hold.onboot if hold else needs_from_config(guest.vmid, guest.type, guest.conf, {}).onboot:
            yield guest.vmid, f"hold-{hold.since}" if hold else ""


def _unconfigured(situation: Situation) -> tuple[int, ...]:
    comparison = situation.comparison
    missing = (vmid for vmid in comparison.by_vmid if vmid not in situation.owners)
    return tuple(vmid for vmid in missing if any(discrepancy.volume for discrepancy in comparison.of(vmid)))


def _unrecorded(situation: Situation) -> tuple[int, ...]:
    """Return the VMIDs to record. Once the held guests are released, the operator may have given up the others."""
    if situation.owners and not holds_rebuilt_guests(situation.facts):
        return ()
    recorded = owed_without_config(situation.facts)
    return tuple(vmid for vmid in _unconfigured(situation) if vmid not in recorded)


def _settled(situation: Situation) -> tuple[int, ...]:
    """Return the recorded VMIDs that have no data any more, or have their configuration and are owed no start."""
    cluster = situation.facts
    pending = {*_unconfigured(situation), *owed_starts(cluster).or_else(())}
    if situation.comparison.doubts:
        pending.update(owed_without_config(cluster))
    recorded = recorded_starts(cluster).or_else({}).values()
    return tuple(sorted({entry.vmid for entry in recorded if entry.event == WITHOUT_CONFIG} - pending))


def _stopped_backups(held: Mapping[int, HeldGuest]) -> tuple[str, ...]:
    guests = (guest for guest in held.values() if guest.lacks_stand_ins)
    return tuple(sorted({job for guest in guests for job in guest.disabled_backup_jobs}))


def _jobs_to_disable(situation: Situation, restored: Sequence[ClusterNode]) -> tuple[str, ...]:
    """Return the enabled jobs that replicate to a *restored* node on which the guest's old disks may have survived.

    Any of these guests may have moved to that node after the backup was made, and been recovered elsewhere later.
    """
    source, targets = situation.source, {node.pve_name: node for node in restored}
    if source is None or not targets:
        return ()
    jobs = source.replication_jobs.or_none
    if jobs is None:
        raise Refused(
            f"the replication jobs could not be read on {source.name}", hint=suggest(TaskCall("cluster.check"))
        )
    return tuple(
        job.id
        for job in jobs.jobs
        if not job.disabled
        and job.target in targets
        and situation.owners.get(job.guest, (job.target,))[0] != job.target
        and _may_have_disks(situation, targets[job.target], job.guest)
    )


def _may_have_disks(situation: Situation, node: ClusterNode, vmid: int) -> bool:
    if node is situation.node and situation.is_fresh and _pools(situation):
        return True
    pool = pool_of(situation.facts, node.name)
    if pool is None or unavailable_for_guest(situation.facts, node.name, vmid):
        return True
    return any(f"-{vmid}-" in name for name in pool.datasets)


def _does_hosts_file_fit(situation: Situation) -> bool:
    """Check that the old /etc/hosts resolves the node's name to one of its addresses. pmxcfs depends on that."""
    named, plan = ip_addresses(situation.addresses_in_old_hosts_file), situation.network[0]
    return bool(set(named) & set(ip_addresses(plan.addresses) if plan else addresses_on(situation.node)))


def _pools(situation: Situation) -> tuple[str, ...]:
    text = situation.backup.pve_files.get("storage.cfg", b"") if situation.backup else b""
    try:
        storages = storage_cfg.read(text.decode("utf-8", "replace"))
    except ParseError:
        storages = ()
    return host_files.data_pools(situation.host, storages, situation.node.pve_name)


def _mounts(situation: Situation) -> tuple[str, ...]:
    if situation.host is None:
        return ()
    points = (line.split()[1] for line in host_files.data_fstab_lines(situation.host))
    return (*points, *(path.rpartition("/")[2] for path in host_files.data_mount_units(situation.host)))


def _has_qdevice(situation: Situation) -> bool:
    return situation.mode is not Mode.HOST_ONLY and situation.conf is not None and situation.conf.qdevice is not None


def _why_no_qdevice(situation: Situation) -> str:
    files = corosync_files(situation.inputs, situation.mode, situation.node.pve_name)
    if not any(path.startswith("etc/corosync/qdevice/") for path in files):
        return f"its certificates are missing. Set it up again: {PROGRAM} cluster.qdevice-setup"
    if "corosync-qdevice" not in situation.state.programs:
        return "it is not installed. On the node: apt install corosync-qdevice"
    return ""


def _notes(situation: Situation) -> Iterator[str]:
    name = situation.node.name
    if _has_qdevice(situation) and (reason := _why_no_qdevice(situation)):
        yield f"The QDevice client of {name} was not started, because {reason}"
    backup = situation.backup
    if backup and backup.withheld:
        yield f"The backup lacked files and settings. Enter them again; /{WITHHELD_LIST} on {name} lists them"
    if backup and ("ceph.conf" in backup.pve_files or "etc/pve/ceph.conf" in backup.missing_secrets):
        yield f"Ceph was not restored on {name}. For the steps: {PROGRAM} runbook.show restore-node --set node={name}"
    if situation.unreachable_peers:
        names = ", ".join(peer.name for peer in situation.unreachable_peers)
        yield f"Do not boot the old system of {names}: its /etc/pve could replace the restored one. Reinstall it first."
