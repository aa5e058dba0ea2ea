"""What exists of a guest before its restore: its identity, volumes and replicas, and what blocks the restore."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import count

from parsers.guest_conf import GuestConf
from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guest_restore import (
    BACKUP_JOB_PAUSED,
    BACKUP_OF_OTHER_GUEST,
    HELD_GUEST_HAS_DISKS,
    ORIGINAL_MAY_RUN,
    REPLICA_IS_NEWER,
    VOLUME_IS_REPLICA,
)
from pvefleet.core.findings.unexplained_data import UNEXPLAINED_DISKS
from pvefleet.core.formatting import listed, span
from pvefleet.core.statements import off_option
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.disks import missing_disks
from pvefleet.features.guests.comparison.findings import data_finding, doubt_findings
from pvefleet.features.guests.comparison.staleness import awaits_verification, is_from_rebuild, recent_rebuild
from pvefleet.features.guests.copy_advice import duplicate_step, recovery_from_copy
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.sources.archive_configs import DiskContent
from pvefleet.features.guests.steps.gates import format_vmids, known_pool
from pvefleet.features.recovery.guest_restore import checks
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.premise import OldVolume
from pvefleet.features.recovery.sources.node_restore import HELD_VOLUMES
from pvefleet.features.snapshots.external_tools import SENDERS, tool_of_snapshot
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.copy import NOT_DUPLICATED, Copy, best_copy
from pvefleet.model.copies.listing import spare_copies
from pvefleet.model.guests.guest import TYPE_LABELS, Guest
from pvefleet.model.guests.identity import guest_uid
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.guests.ownership import confirmed_owners
from pvefleet.model.quorum.expected_votes import are_confirmed_down
from pvefleet.model.replicas.jobs import cluster_time
from pvefleet.model.replicas.target_only import pool_of, unavailable_for_guest
from pvefleet.model.replicas.unavailable_pools import POOL_IS_LOST, UnavailablePool
from pvefleet.model.replicas.volumes import (
    dataset_of,
    disk_volumes,
    first_volume,
    is_volume,
    latest_common_snapshot,
    split_properties,
)

_VOLUME_NAME = re.compile(r"(?:vm|base|subvol|basevol)-([0-9]+)-[^/,]+")
_MAC = re.compile(r"=((?:[0-9a-f]{2}:){5}[0-9a-f]{2})")
_DEVICE = re.compile(r"(?:hostpci|usb|serial|parallel|dev)[0-9]+")
_NOT_ATTACHED = ("unused", "vmstate")
_SLOW_NODE_FIX = (
    manual_step("Run the command again"),
    pvefleet_step("check it", TaskCall("cluster.check"), condition="If the node is still slow"),
)
_COPY_REPLICA_FIX = (
    native_step(
        "The guest has no configuration, so copy the data that you need from the replica on {node}",
        "zfs list",
        node="{node}",
    ),
)
_NODE_DOWN_FIX = (
    manual_step("Make sure that {node} is powered off, then add " + off_option("{node}")),
    pvefleet_step("Show the signs of life", TaskCall("node.evidence {node}")),
)
_FORMER_NODE_FIX = (
    manual_step("Make sure that the former member {node} is not running the guest"),
    manual_step("Move the guest's configuration file from /etc/pve/nodes/{node} to the directory of a cluster member"),
    pvefleet_step("Then run the restore again. Check the guest's new node", TaskCall("guest.list {subject}")),
)
_NODE_UNREAD_FIX = (
    manual_step("Restore access to {node}"),
    pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
)
_PMXCFS_FIX = (
    manual_step("Repair pmxcfs on {node} first"),
    pvefleet_step("Show the cause and its fix", TaskCall("cluster.status")),
)
_TASK_FIX = (
    manual_step("Wait until the task has ended"),
    native_step("List the tasks on {node}", "pvenode task list --source active", node="{node}"),
)
_FAILOVER_FIX = (
    pvefleet_step(
        "",
        TaskCall("guest.failover {lost} --guests {subject}"),
        condition="To start the guest with its newer data instead",
    ),
)


@cached_per_facts
def zfs_volumes(cluster: Cluster) -> Mapping[int, list[tuple[str, str]]]:
    """Return the node and dataset of each guest volume on the cluster's ZFS storages, by the VMID in its name."""
    storages = cluster.storages.value
    parents = {storage.get("pool") for storage in storages.values() if is_local_zfs(storage)}
    found: dict[int, list[tuple[str, str]]] = defaultdict(list)
    for node in cluster.deciding_nodes:
        pool = pool_of(cluster, node.name)
        for dataset in pool.datasets if pool else ():
            parent, _, name = dataset.rpartition("/")
            if parent in parents and (match := _VOLUME_NAME.fullmatch(name)):
                found[int(match[1])].append((node.name, dataset))
    return dict(found)


@cached_per_facts
def _borrowed_volumes(cluster: Cluster) -> frozenset[str]:
    """Return the names of the volumes that a guest with another VMID uses, such as the base of a linked clone."""
    return frozenset(
        match[0]
        for guest in cluster.guests
        for key, value in (guest.conf.options if guest.conf else ())
        if is_volume(key)
        for match in _VOLUME_NAME.finditer(first_volume(value))
        if int(match[1]) != guest.vmid
    )


def volumes_to_rename(cluster: Cluster, backup: ChosenBackup, *, target: str, key: str) -> tuple[OldVolume, ...]:
    """Return the guest's ZFS volumes on all nodes, which replication of the restored guest would delete as stale.

    A VM disk that is not in the backup keeps its name on the *target*, where it becomes an unused disk of the VM.
    """
    storages = cluster.storages.value
    dropped = {
        f"{storages[disk.storage].get('pool')}/{disk.volume.partition(':')[2]}"
        for disk in backup.disks
        if disk.content in (DiskContent.DROPPED, DiskContent.REFERENCED) and disk.storage in storages
    }
    return tuple(
        _old_volume(cluster, node, dataset, key)
        for node, dataset in zfs_volumes(cluster).get(backup.vmid, ())
        if dataset.rpartition("/")[2] not in _borrowed_volumes(cluster)
        and not (node == target and dataset in dropped)
        and node not in checks.nodes_without_pmxcfs(cluster)
    )


def _old_volume(cluster: Cluster, node: str, dataset: str, key: str) -> OldVolume:
    """Return the volume with the first new name that is free."""
    (parent, _, name), datasets = dataset.rpartition("/"), known_pool(cluster, node).datasets
    names = (f"{parent}/old-{key}{f'.{number}' if number > 1 else ''}-{name}" for number in count(1))
    return OldVolume(node, dataset, next(name for name in names if name not in datasets), datasets[dataset].reservation)


def may_keep_old_volumes(cluster: Cluster, backup: ChosenBackup, node: str) -> bool:
    """Return whether *node* may have old volumes of the guest that the restore cannot rename."""
    is_member = any(member.name == node for member in cluster.deciding_nodes)
    is_unread = not is_member or pool_of(cluster, node) is None or node in checks.nodes_without_pmxcfs(cluster)
    return is_unread or pool_hiding_volumes(cluster, backup, node) is not None


def pool_hiding_volumes(cluster: Cluster, backup: ChosenBackup, node: str) -> UnavailablePool | None:
    """Return the unavailable pool in which *node* may have old volumes of the guest, which cannot be renamed."""
    configs = (cluster.replication.configs.get(backup.vmid), backup.config.conf)
    return next(
        filter(None, (unavailable_for_guest(cluster, node, backup.vmid, conf) for conf in configs if conf)), None
    )


def unsaved_disks(backup: ChosenBackup, guest: Guest | None) -> dict[str, str]:
    """Return the volume of each disk of the original whose data is not in the backup, by its option."""
    if guest is None or guest.conf is None:
        volumes = {disk.key: disk.volume for disk in backup.config.lacking}
    else:
        disks = ((key, value) for key, value in guest.conf.options if is_volume(key) and "media=cdrom" not in value)
        volumes = {key: first_volume(value) for key, value in disks}
    saved = {disk.key for disk in backup.config.included}
    return {
        key: volume
        for key, volume in volumes.items()
        if key not in saved and ":" in volume and not volume.startswith("/")
    }


def detached_disks(backup: ChosenBackup, guest: Guest | None) -> list[str]:
    """Return the options of the disks and mount points that are empty or missing after the restore."""
    known = {disk.key for disk in backup.disks}
    lacking = [disk.key for disk in backup.config.lacking if disk.content is not DiskContent.REFERENCED]
    added = (key for key in unsaved_disks(backup, guest) if key not in known and not key.startswith(_NOT_ATTACHED))
    return [*lacking, *added]


def has_same_devices(backup: ChosenBackup, guest: Guest | None) -> bool:
    """Check that the guest's current configuration passes through every host device that its backup does."""
    devices = {option for option in backup.options if _DEVICE.fullmatch(option[0])}
    return guest is not None and guest.conf is not None and devices <= set(guest.conf.options)


def disabled_backup_jobs_findings(cluster: Cluster, held: Sequence[Guest]) -> Iterator[Finding]:
    """Yield a finding for each backup job that holding these guests disables for all its other guests too."""
    for job in Seen.first_read("the backup jobs", (node.backup_jobs for node in cluster.deciding_nodes)).or_else(()):
        if job.pool:
            included = [guest.vmid for guest in held if guest.pool.or_none == job.pool]
        elif job.id.startswith("vzdump.cron:"):
            vmids = (guest.vmid for guest in held)
            included = [vmid for vmid in vmids if (vmid in job.vmids if job.vmids else vmid not in job.excluded)]
        else:
            continue
        if job.enabled and included:
            message = (
                f"backup job {job.id} is disabled until {format_vmids(included)} can be released; "
                "a copy backs up its other guests"
            )
            yield BACKUP_JOB_PAUSED.finding(job.id, message)


def use_of_vmid(cluster: Cluster, vmid: int) -> str:
    """Return a clause that says what uses a VMID; empty if nothing is known to."""
    if owner := confirmed_owners(cluster).or_else({}).get(vmid):
        return f"guest {vmid} exists on {owner}"
    if not (stopped := checks.runs_nowhere(cluster, vmid=vmid)).met:
        return stopped.why
    for node, dataset in zfs_volumes(cluster).get(vmid, ()):
        return f"the volume {dataset} exists on {node}"
    if vmid in ha_states(cluster):
        return f"an HA resource with the VMID {vmid} exists"
    if jobs := [job.id for job in cluster.replication.jobs_of(vmid)]:
        return f"replication job {jobs[0]} exists"
    return f"guest {vmid} is held after an unfinished restore" if vmid in held_guests(cluster).or_else(()) else ""


@cached_per_facts
def ha_states(cluster: Cluster) -> Mapping[int, str]:
    """Return the requested state of each HA resource, by VMID."""
    resources = cluster.ha_resources.or_else(())
    return {resource.vmid: resource.state or "started" for resource in resources if resource.vmid is not None}


def running_finding(cluster: Cluster, vmid: int, guest: Guest | None) -> Finding | None:
    """Return a finding if the original may be running, or a task may be working on it."""
    obstacle = _why_original_may_run(cluster, vmid, guest)
    if obstacle is None:
        return None
    cause, fix = obstacle
    message = f"cannot restore guest {vmid}: {cause}"
    return ORIGINAL_MAY_RUN.finding(str(vmid), message, fix=fix, node=guest.node if guest else "")


def _why_original_may_run(cluster: Cluster, vmid: int, guest: Guest | None) -> tuple[str, Fix] | None:
    """Return the cause and its fix, or None if the original is known to be stopped and idle."""
    stopped = checks.runs_nowhere(cluster, vmid=vmid)
    if stopped.final:
        return stopped.why, ()
    if not stopped.met:
        return stopped.why, _SLOW_NODE_FIX
    if guest is None:
        return None
    if guest.owner_down:
        return _why_dead_owner_may_run(cluster, guest.node)
    if all(node.name != guest.node for node in cluster.deciding_nodes):
        return f"its node {guest.node} is running, but is not quorate or could not be read", _NODE_UNREAD_FIX
    if guest.node in checks.nodes_without_pmxcfs(cluster):
        return f"/etc/pve could not be read on its node {guest.node}", _PMXCFS_FIX
    if guest.has_running_task.is_unknown:
        return f"the tasks on {guest.node} could not be read", _TASK_FIX
    if guest.has_running_task.is_yes:
        return f"a task is working on it on {guest.node}", _TASK_FIX
    return None


def _why_dead_owner_may_run(cluster: Cluster, owner: str) -> tuple[str, Fix] | None:
    """Return why the offline *owner* is not confirmed to be down, with the fix; None if it is confirmed."""
    down = are_confirmed_down(cluster, names=(owner,))
    if down.met:
        return None
    # Neither --off nor node.evidence accepts a node that hosts.toml does not list.
    is_known = cluster.find_node(owner) is not None or any(peer.name == owner for peer in cluster.membership.peers)
    return down.why, _NODE_DOWN_FIX if is_known else _FORMER_NODE_FIX


def surviving_disks_finding(cluster: Cluster, guest: Guest) -> Finding | None:
    """Return a finding if any disk of a held guest exists, or may exist."""
    if guest.conf and (unavailable := unavailable_for_guest(cluster, guest.node, guest.vmid)):
        message = f"guest {guest.vmid} is held, and may have disks that are newer than the backup: {unavailable.why}"
        fix = (manual_step("restore the guest without --held", condition=POOL_IS_LOST), *unavailable.fix)
        return HELD_GUEST_HAS_DISKS.finding(str(guest.vmid), message, fix=fix)
    volumes = [volume for volume in disk_volumes(guest.conf) if not volume.startswith("/")] if guest.conf else []
    states = {volume: _has_survived(cluster, guest, volume) for volume in volumes}
    if guest.conf and all(state is False for state in states.values()):
        return None
    labels = {True: "exists", False: "is missing", None: "may exist: its storage could not be listed"}
    verb = "has" if any(states.values()) else "may have"
    message = f"guest {guest.vmid} is held, but {verb} disks on {guest.node} that may be newer than the backup"
    evidence = [f"{volume} {labels[state]}" for volume, state in states.items()]
    return HELD_GUEST_HAS_DISKS.finding(str(guest.vmid), message, evidence, node=guest.node)


def unexplained_data_finding(cluster: Cluster, backup: ChosenBackup) -> Finding | None:
    """Return a finding if the guest has volumes that its configuration lacks, and that may be newer than the backup."""
    comparison = compare_with_config(cluster)
    volumes = comparison.volumes.get(backup.vmid, ())
    if all(volume.is_unchanged_replica and volume.replicated_at <= backup.taken for volume in volumes):
        return None
    guest = cluster.guests_by_vmid.get(backup.vmid)
    if guest and not awaits_verification(cluster, guest.vmid) and not missing_disks(cluster, guest, volumes):
        return None  # The operator resets a complete guest, and the restore keeps all its volumes.
    if (cause := data_finding(cluster, comparison, backup.vmid)) is None:
        return None
    message = f"guest {backup.vmid} has disks that no configuration refers to, and that may be newer than the backup"
    return UNEXPLAINED_DISKS.finding(
        str(backup.vmid), message, cause.evidence, fix=cause.advice, affected=(backup.vmid,)
    )


def unsearched_findings(cluster: Cluster, vmids: Sequence[int]) -> Iterator[Finding]:
    """Yield the storages that could not be searched, if the configuration of one of these guests may be outdated."""
    guests = cluster.guests_by_vmid
    if any(is_from_rebuild(cluster, vmid) if vmid in guests else recent_rebuild(cluster) for vmid in vmids):
        # An unreachable member has a finding of its own.
        doubts = compare_with_config(cluster).doubts
        yield from doubt_findings(doubt for doubt in doubts if cluster.responding_node(doubt.node))


def _has_survived(cluster: Cluster, guest: Guest, volume: str) -> bool | None:
    """Return whether a volume exists on the guest's node; None if that is unknown."""
    name, pool, storages = volume.partition(":")[0], pool_of(cluster, guest.node), cluster.storages.value
    if name in storages and is_local_zfs(storages[name]) and pool is not None:
        return dataset_of(volume, storages) in pool.datasets
    visible = cluster.node(guest.node)[HELD_VOLUMES].or_none
    return volume in visible.by_storage[name] if visible and name in visible.by_storage else None


def identity_finding(backup: ChosenBackup, guest: Guest | None) -> Finding | None:
    """Return a finding if the backup seems to be of another guest. A deleted guest is known by its previous backup."""
    reference, conf = _reference_config(backup, guest)
    if guest and guest.type != backup.type:
        difference = f"it is the backup of a {TYPE_LABELS[backup.type]}, but the guest is a {TYPE_LABELS[guest.type]}"
    else:
        difference = _identity_difference(backup.config.conf, conf, reference) if conf else ""
    if not difference:
        return None
    name = conf and (conf.get("name") or conf.get("hostname"))
    message = f"{backup.volid} may be from another cluster, or from another guest {backup.vmid}: {difference}"
    evidence = [f"name in the backup: {backup.config.name or 'none'}; name of {reference}: {name or 'none'}"]
    return BACKUP_OF_OTHER_GUEST.finding(str(backup.vmid), message, evidence)


def _reference_config(backup: ChosenBackup, guest: Guest | None) -> tuple[str, GuestConf | None]:
    """Return what the backup is compared with: its description, and its configuration if that was read."""
    if guest:
        return "the guest", guest.conf
    if backup.at_source:
        return f"the guest in {backup.site}", GuestConf("", backup.at_source, (), ())
    return "the previous backup", GuestConf("", backup.earlier, (), ())


def _identity_difference(saved: GuestConf, conf: GuestConf, reference: str) -> str:
    """Return how the *saved* guest differs from *conf*, if at all. The most reliable common property decides."""
    for (label, actual), (_, wanted) in zip(_identities(saved), _identities(conf), strict=True):
        if not (actual and wanted):
            continue
        if actual & wanted:
            return ""
        return f"its {label} is {listed(sorted(actual))}, but that of {reference} is {listed(sorted(wanted))}"
    return ""


def _identities(conf: GuestConf) -> Iterator[tuple[str, frozenset[str]]]:
    yield "uid", frozenset(filter(None, [guest_uid(conf)]))
    smbios = split_properties(f",{conf.get('smbios1') or ''}".lower())[1]
    yield "SMBIOS UUID", frozenset(filter(None, [smbios.get("uuid")]))
    cards = " ".join(value for key, value in conf.options if key.startswith("net"))
    yield "MAC address", frozenset(_MAC.findall(cards.lower()))
    yield "name", frozenset(filter(None, [conf.get("name") or conf.get("hostname")]))


def replica_target_finding(cluster: Cluster, vmid: int, node: str) -> Finding | None:
    """Return a finding if another tool replicates to a volume of the VMID on the target *node*.

    The sender's snapshots are also on the disks that it sends, and on their replicas of Proxmox VE.
    """
    pool = pool_of(cluster, node)
    if pool is None or confirmed_owners(cluster).or_else({}).get(vmid) == node:
        return None
    for dataset in (dataset for name, dataset in zfs_volumes(cluster).get(vmid, ()) if name == node):
        names = [snapshot.name for snapshot in pool.snapshots.get(dataset, ())]
        sent = [name for name in names if tool_of_snapshot(name) in SENDERS]
        if sent and not latest_common_snapshot([set(names)]):
            tool = tool_of_snapshot(sent[-1])
            message = f"cannot restore guest {vmid}: {tool} replicates to {dataset} on {node}, and would overwrite it"
            evidence = [f"the replica may be newer than the backup; its last snapshot from {tool} is {sent[-1]}"]
            return VOLUME_IS_REPLICA.finding(str(vmid), message, evidence, node=node, dataset=dataset, tool=tool)
    return None


def newer_replica_finding(cluster: Cluster, backup: ChosenBackup, guest: Guest | None) -> Finding | None:
    """Return a finding if another node has newer data of the guest than the backup: a replica, or shared disks."""
    copies = spare_copies(cluster, backup.vmid) if guest else _unconfigured_replicas(cluster, backup.vmid)
    newer = [copy for copy in copies if (copy.time or 0) > backup.taken and not copy.of_earlier_guest]
    if not newer:
        return _shared_disks_finding(cluster, backup, guest) if guest and guest.owner_down else None
    copy, subject = best_copy(newer) or min(newer, key=lambda copy: copy.rank), str(backup.vmid)
    noun, lead = replace(copy, node="").noun, span((copy.time or 0) - backup.taken)
    message = f"{noun} of guest {backup.vmid} on {copy.node} is {lead} newer than the backup"
    if guest is None:
        return REPLICA_IS_NEWER.finding(subject, message, fix=_COPY_REPLICA_FIX, node=copy.node, lost="")
    fix: Fix = _FAILOVER_FIX if guest.owner_down else ()
    if copy.problem == NOT_DUPLICATED:
        fix = (duplicate_step(cluster, backup.vmid, copy),)
    elif not (copy.problem or guest.owner_down or copy.is_like_replica):
        fix = recovery_from_copy(cluster, guest) or (_restore_beside(copy),)
    elif copy.problem:
        message += ", but cannot be started"
        return REPLICA_IS_NEWER.finding(subject, message, [copy.problem], fix=(_restore_beside(copy),))
    return REPLICA_IS_NEWER.finding(subject, message, fix=fix, node=copy.node, lost=guest.node)


def _restore_beside(copy: Copy) -> NextStep:
    return manual_step(f"Restore the backup. The newer disks are kept on {copy.node}, so copy what you need")


def _unconfigured_replicas(cluster: Cluster, vmid: int) -> Iterator[Copy]:
    """Yield the replicas of a guest without a configuration, whose disks are known only by their names."""
    snapshots: dict[str, list[set[str]]] = defaultdict(list)
    for node, dataset in zfs_volumes(cluster).get(vmid, ()):
        if (pool := pool_of(cluster, node)) and pool.snapshots.get(dataset):
            snapshots[node].append({snapshot.name for snapshot in pool.snapshots[dataset]})
    for node, names in snapshots.items():
        if latest := latest_common_snapshot(names):
            yield Copy(time=latest[0], node=node)


def _shared_disks_finding(cluster: Cluster, backup: ChosenBackup, guest: Guest) -> Finding | None:
    """Return a finding if a failover could start the guest of a dead node from its disks on shared storage."""
    storages = cluster.storages_for_change.or_none
    if guest.conf is None or storages is None:
        return None
    needs = needs_from_config(guest.vmid, guest.type, guest.conf, storages)
    if not needs.shared_disks or needs.disks or needs.node_bound:
        return None
    age = span(max(0.0, cluster_time(cluster) - backup.taken))
    message = f"guest {guest.vmid} is on shared storage: a failover loses no data, but the backup is {age} old"
    return REPLICA_IS_NEWER.finding(str(guest.vmid), message, fix=_FAILOVER_FIX, lost=guest.node)
