"""Check how well replication covers the guests.

The findings are about guests without a replica, excluded volumes, volumes that block replication, and nodes that HA may
choose although they have no replica. They are based on the guest configurations, storage.cfg and the HA files. A guest
whose configuration was not read is skipped.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from parsers.ha_resources_cfg import HaResource
from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.replication import (
    HA_NODE_WITHOUT_REPLICA,
    NOT_REPLICATED,
    VOLUME_EXCLUDED,
    VOLUME_NOT_REPLICABLE,
)
from pvefleet.core.findings.storage import SHARING_NOT_CHECKED
from pvefleet.core.formatting import count
from pvefleet.core.grouping import grouped
from pvefleet.core.storage.types import is_local_zfs
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.unknown_sharing import unknown_sharing_findings
from pvefleet.model.ha.state import HaModel
from pvefleet.model.replicas.jobs import ReplicationView, effective_target
from pvefleet.model.replicas.volumes import FALSE_VALUES, Volume, local_disks, replicated_volumes


def coverage_findings(
    view: ReplicationView, ha: HaModel | None, allowed_nodes: Mapping[str, frozenset[str]], subject: str
) -> Iterator[Finding]:
    """Yield the findings about missing or incomplete replicas.

    Args:
        allowed_nodes: the nodes to which HA restricts each resource, by service ID.
        subject: the subject of a finding about several guests, which is the cluster's name.
    """
    if not view.storages.is_read or view.file is None:
        return
    jobs = _jobs_by_guest(view)
    volumes = {vmid: replicated_volumes(vmid, conf, view.storages.value) for vmid, conf in view.configs.items()}
    for vmid in jobs:
        yield from volume_findings(view, vmid, [job.id for job in jobs.get(vmid, ())], volumes.get(vmid, ()))
    if jobs:
        yield from _unreplicated_findings(view, frozenset(jobs), volumes, subject)
    in_ha = [resource.vmid for resource in ha.resources.or_else({}).values()] if ha else []
    yield from unknown_sharing_findings(view, (*jobs, *in_ha), SHARING_NOT_CHECKED)
    if ha is not None:
        yield from ha_replica_findings(view, ha.resources.or_else({}).values(), allowed_nodes)


def _jobs_by_guest(view: ReplicationView) -> Mapping[int, list[ReplicationJob]]:
    return grouped((job.guest, job) for job in view.jobs if job.remove_job is None)


def volume_findings(
    view: ReplicationView, vmid: int, jobs: Sequence[str], volumes: tuple[Volume, ...]
) -> Iterator[Finding]:
    """Yield findings for the volumes that make every run of the guest's jobs fail, and for excluded volumes."""
    names, node = ", ".join(jobs), view.node_of(vmid)
    blocking = [volume for volume in volumes if not volume.replicable and not volume.excluded]
    if blocking:
        evidence = [
            f"{volume.key}: {volume.name}"
            + (f"; storage {volume.missing_storage} does not exist" if volume.missing_storage else "")
            for volume in blocking
        ]
        message = f"guest {vmid} (job {names}) has volumes that cannot be replicated because they are not on local ZFS"
        snapshot = blocking[0].snapshot
        delete = pvefleet_step("Delete the snapshot", TaskCall("snapshot.delete {subject}", snapshot))
        fix: Fix = (remark("Only a snapshot refers to the volume"), delete) if snapshot else ()
        move = _move_command(view, vmid, blocking[0])
        if move and (first := steps_before_move(view, vmid, blocking[0])):
            *choices, run_move = VOLUME_NOT_REPLICABLE.fix
            fix = (*choices, *first, run_move)
        change = move or config_command(view, vmid)
        yield VOLUME_NOT_REPLICABLE.finding(str(vmid), message, evidence, fix=fix, node=node, change=change)
    left_out = [volume for volume in volumes if volume.excluded]
    if left_out:
        evidence = [f"{volume.key}: {volume.name}, replicate=0" for volume in left_out]
        message = f"guest {vmid} (job {names}) has volumes that are excluded from replication"
        yield VOLUME_EXCLUDED.finding(str(vmid), message, evidence, node=node, change=config_command(view, vmid))


def config_command(view: ReplicationView, vmid: int) -> tuple[str, ...]:
    """Return the command that shows a guest's configuration on its node."""
    return ("pct" if _is_container(view, vmid) else "qm"), "config", str(vmid)


def _move_command(view: ReplicationView, vmid: int, volume: Volume) -> tuple[str, ...]:
    """Return the command that moves a volume to ZFS; empty if it cannot be moved or no ZFS storage is known."""
    pools = (
        storage.id
        for storage in view.storages.or_else({}).values()
        if is_local_zfs(storage) and not storage.disabled and (not storage.nodes or view.node_of(vmid) in storage.nodes)
    )
    pool, in_use = next(pools, ""), volume.key.isalnum() and not volume.key.startswith("unused")
    if not pool or volume.missing_storage or not in_use:
        return ()
    move = ("pct", "move-volume") if _is_container(view, vmid) else ("qm", "disk", "move")
    # Delete the source, because it would still block replication as an unused disk.
    return *move, str(vmid), volume.key, pool, "--delete", "1"


def steps_before_move(view: ReplicationView, vmid: int, volume: Volume) -> Fix:
    """Return what Proxmox VE requires before it moves *volume* to another storage and deletes the source."""
    conf, steps = view.configs.get(vmid), []
    snapshots = [
        snapshot.name
        for snapshot in (conf.snapshots if conf else ())
        if any(disk.name == volume.name for disk in local_disks(snapshot, view.storages.or_else({})))
    ]
    if snapshots:
        text = f"delete the snapshots of guest {vmid} that contain it: {', '.join(snapshots)}"
        steps.append(manual_step(text, condition=f"Before you move {volume.key}"))
    if _is_container(view, vmid):
        text = "shut it down for the move, and start it again afterwards"
        steps.append(pvefleet_step(text, TaskCall("guest.shutdown", vmid), condition=f"If CT {vmid} is running"))
    return tuple(steps)


def _is_container(view: ReplicationView, vmid: int) -> bool:
    place = view.guests.or_else({}).get(vmid)
    return place is not None and place.type == "lxc"


def _unreplicated_findings(
    view: ReplicationView, replicated: frozenset[int], volumes: Mapping[int, tuple[Volume, ...]], subject: str
) -> Iterator[Finding]:
    """Yield a finding for the guests that could be replicated but have no job. Used only if other guests have jobs."""
    unreplicated: list[int] = []
    for vmid in sorted(volumes):
        template = (view.configs[vmid].get("template") or "0") not in FALSE_VALUES
        copied = any(volume.replicable and not volume.excluded for volume in volumes[vmid])
        if (
            copied
            and vmid not in replicated
            and not template
            and (not view.guests.is_read or vmid in view.guests.value)
        ):
            unreplicated.append(vmid)
    if unreplicated:
        message = f"no replication job for {count(len(unreplicated), 'guest')} on local ZFS"
        evidence = [
            f"{vmid} {view.names.get(vmid, '')}".rstrip() + (f" on {view.node_of(vmid)}" if view.guests.or_none else "")
            for vmid in unreplicated
        ]
        guest, target = next(
            ((vmid, to) for vmid in unreplicated if (to := replica_target(view, vmid, volumes[vmid]))),
            (unreplicated[0], ""),
        )
        fix = (
            ()
            if target
            else (
                remark("No other reachable node has this storage"),
                pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
            )
        )
        yield NOT_REPLICATED.finding(
            subject, message, evidence, fix=fix, affected=unreplicated, guest=guest, node=target
        )


def replica_target(view: ReplicationView, vmid: int, volumes: tuple[Volume, ...]) -> str:
    """Return a node that has the storages for the guest's replicas, or an empty string if none is known.

    Nodes that are already replication targets are preferred.
    """
    storages = [view.storages.or_else({})[volume.name.partition(":")[0]] for volume in volumes if volume.replicable]
    pools = {(storage.get("pool") or "").partition("/")[0] for storage in storages}
    with_pools = [owner.name for owner in view.owners.values() if pools <= (owner.disks or frozenset())]
    nodes = [
        name
        for name in ((view.nodes or ()) if view.is_config_only else with_pools)
        if name != view.node_of(vmid) and all(not storage.nodes or name in storage.nodes for storage in storages)
    ]
    # A job that is still being removed blocks a new job to the same node.
    nodes = [name for name in nodes if not any(job.target == name for job in view.jobs_of(vmid))]
    return min(nodes, key=lambda name: (name not in view.targets, name), default="")


def free_replica_target(view: ReplicationView, vmid: int) -> str:
    """Return a node that can take a replica of a guest that has no job to a reachable node; empty if there is none."""
    conf, targets = view.configs.get(vmid), {effective_target(view, job) for job in view.jobs_of(vmid)}
    volumes = replicated_volumes(vmid, conf, view.storages.value) if conf and view.storages.or_none else ()
    if not volumes or not all(volume.replicable and not volume.excluded for volume in volumes):
        return ""
    is_covered = targets if view.is_config_only else targets & view.owners.keys()
    return replica_target(view, vmid, volumes) if not is_covered and view.node_of(vmid) else ""


def ha_replica_findings(
    view: ReplicationView, resources: Iterable[HaResource], allowed_nodes: Mapping[str, frozenset[str]]
) -> Iterator[Finding]:
    """Yield a finding for each replicated HA resource that may run on a node without its replica."""
    jobs = _jobs_by_guest(view)
    for resource in resources:
        sid, vmid, conf = resource.sid, resource.vmid, view.configs.get(resource.vmid)
        owner, allowed = view.node_of(vmid), allowed_nodes.get(sid, view.nodes)
        if resource.state in ("ignored", "disabled") or vmid not in jobs or conf is None or not view.storages.is_read:
            continue
        if not owner or allowed is None or not replicated_volumes(vmid, conf, view.storages.value):
            continue
        # Until the scheduler reverses a job after a recovery, its replica is on the node that it names as the source.
        copies = {job.source if job.source and job.target == owner else job.target for job in jobs.get(vmid, ())}
        empty = sorted(allowed - copies - {owner})
        if empty:
            message = f"HA may move {sid} to a node that has no replica of its disks: {', '.join(empty)}"
            evidence = [f"{sid} is replicated to {', '.join(sorted(copies))}"]
            evidence += [f"HA may start {sid} on {', '.join(sorted(allowed))}"]
            # Prefer a node that has responded, because it can receive the replica now.
            node = next((name for name in empty if name in view.owners), empty[0])
            yield HA_NODE_WITHOUT_REPLICA.finding(sid, message, evidence, guest=vmid, node=node)
