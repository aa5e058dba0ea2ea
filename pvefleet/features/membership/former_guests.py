"""The guests that a joining node inherits from its former installation, and whether their disks still exist."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.joining import JOIN_OVERWRITES_DATA
from pvefleet.core.findings.preflight import GUESTS_UNDER_SAME_NODE_NAME
from pvefleet.core.formatting import count, listed
from pvefleet.core.storage.types import is_sharing_unknown
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.needs import needs_from_config
from pvefleet.features.guests.replicas.lost_disks import datasets_of_guest, guests_without_disks
from pvefleet.features.guests.storages import volumes_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import assigned_by_any
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.separated import has_kept_cluster_files
from pvefleet.model.nodes.standing import cluster_conf
from pvefleet.model.replicas.unavailable_pools import POOL_IS_LOST, UnavailablePool, unavailable_pool
from pvefleet.model.replicas.unreplicated import displaced_guests, overwrite_cause
from pvefleet.model.replicas.volumes import dataset_of, local_disks

_JOIN_COMMAND = TaskCall("-H {subject} cluster.join {arguments}")
_JOIN = (
    manual_step("Make sure that the old installation of {subject} is not running on other hardware"),
    pvefleet_step("Then join the node", _JOIN_COMMAND),
)


class Disks(Enum):
    """Whether the joining node can use all disks of a guest."""

    FOUND = auto()
    MISSING = auto()
    NOT_CHECKED = auto()


@dataclass(frozen=True, slots=True)
class FormerGuest:
    """A guest that the cluster assigns to the joining node.

    Attributes:
        detail: what was found, as a clause.
        pool: the unavailable pool that may hold the missing disks.
    """

    vmid: int
    disks: Disks
    detail: str
    pool: UnavailablePool | None = None


@dataclass(frozen=True, slots=True)
class InheritedGuests:
    """The VMIDs that a node takes over from its former installation. A join starts none of them.

    Attributes:
        onboot: the non-HA guests with onboot whose disks exist.
        others: the other non-HA guests whose disks exist.
        unverified: the guests whose disks are missing or were not checked.
    """

    onboot: tuple[int, ...] = ()
    others: tuple[int, ...] = ()
    unverified: tuple[int, ...] = ()


def former_guests(cluster: Cluster, node: ClusterNode, members: Sequence[ClusterNode]) -> list[FormerGuest]:
    """Return the guests that any of the *members* assigns to *node*."""
    return [_check_disks(cluster, node.name, vmid) for vmid in sorted(assigned_by_any(cluster, members, node.name))]


def _check_disks(cluster: Cluster, node: str, vmid: int) -> FormerGuest:
    view = cluster.replication
    conf, storages, owner = view.configs.get(vmid), view.storages.or_none, view.owners.get(node)
    if conf is None or storages is None:
        return FormerGuest(vmid, Disks.NOT_CHECKED, "disks not checked: its configuration was not read")
    volumes = [volume for volume in local_disks(conf, storages) if not volume.key.startswith("unused")]
    maybe_local = [
        f"{storage}:{name}"
        for storage, name in volumes_of(conf)
        if storage in storages and is_sharing_unknown(storages[storage])
    ]
    if not volumes and not maybe_local:
        return FormerGuest(vmid, Disks.FOUND, "no local disks")
    unchecked = [volume.name for volume in volumes if not (volume.replicable and owner and owner.disks is not None)]
    unchecked += maybe_local
    if owner is not None and owner.disks is not None:
        datasets = (dataset_of(volume.name, storages) for volume in volumes if volume.replicable)
        if missing := [dataset for dataset in datasets if dataset not in owner.disks]:
            pools = {dataset.partition("/")[0] for dataset in missing}
            pool = unavailable_pool(node, pools, owner.disks, owner.pool_states)
            detail = f"{listed(missing)} not found on {node}{f', because {pool.why}' if pool else ''}"
            return FormerGuest(vmid, Disks.MISSING, detail, pool)
    if unchecked:
        return FormerGuest(vmid, Disks.NOT_CHECKED, f"disks not checked: {listed(unchecked)}")
    return FormerGuest(vmid, Disks.FOUND, f"all local disks exist on {node}")


def former_guest_findings(cluster: Cluster, node: ClusterNode, members: Sequence[ClusterNode]) -> Iterator[Finding]:
    """Yield a finding if *node* would inherit guests. Its fix depends on whether their disks exist."""
    guests = former_guests(cluster, node, members)
    if not guests:
        return
    is_separated = has_kept_cluster_files(cluster, node)
    join = (pvefleet_step("Join the node", _JOIN_COMMAND),) if is_separated else _JOIN
    missing = [guest for guest in guests if guest.disks is Disks.MISSING]
    unchecked = [guest for guest in guests if guest.disks is Disks.NOT_CHECKED]
    if missing:
        state, reason = f"disks are missing for {_vmids(missing)}", "disks are lost"
        fix: Fix = (
            remark("Guests without disks cannot start until you recover them from a replica or a backup"),
            *join,
        )
        if pool := next((guest.pool for guest in missing if guest.pool), None):
            fix = (
                *pool.fix,
                pvefleet_step("Then repeat the pre-checks", TaskCall("-H {subject} cluster.preflight")),
                pvefleet_step("join without it", _JOIN_COMMAND, condition=POOL_IS_LOST),
            )
    elif unchecked:
        state, reason = f"the disks of {_vmids(unchecked)} were not checked", "disks checked manually"
        fix = (manual_step("Check manually that the listed disks exist on {subject}"), *join)
    else:
        state, reason, fix = "all their disks exist", "disks exist", join
    origin = "from before its separation" if is_separated else "of its former installation"
    message = f"{node.name} would own {count(len(guests), 'guest')} {origin}: {state}"
    replicas = {vmid: lost.replicas[0].node for vmid, lost in guests_without_disks(cluster).items()}
    evidence = [
        f"guest {guest.vmid}: {guest.detail}"
        + (f"; {replicas[guest.vmid]} has a replica" if guest.vmid in replicas else "")
        for guest in sorted(guests, key=lambda guest: guest.disks is Disks.FOUND)
    ]
    # The cluster wizard reads no disks. It shows the generic fix, which is translated.
    yield GUESTS_UNDER_SAME_NODE_NAME.finding(
        node.name,
        message,
        evidence,
        fix=fix if node.replication_jobs.was_polled else (),
        affected=[guest.vmid for guest in guests],
        member=members[0].name,
        name=node.pve_name,
        arguments=_join_options(cluster, node.name, reason),
    )


def overwritten_data_findings(cluster: Cluster, node: ClusterNode) -> Iterator[Finding]:
    """Yield a finding for each volume on *node* of a guest that was recovered elsewhere and replicates back to it."""
    owner = cluster.replication.owners.get(node.name)
    if owner is None or not owner.disks:
        return
    for guest in displaced_guests(cluster, node.name):
        if guest.confirmed and guest.at_risk and not guest.new_job:
            for dataset in sorted(datasets_of_guest(owner.disks, guest.job.guest)):
                root, _, name = dataset.rpartition("/")
                message = f"after the join, replication would overwrite {dataset} on {node.name}"
                yield JOIN_OVERWRITES_DATA.finding(
                    node.name, message, [overwrite_cause(guest)], dataset=dataset, aside=f"{root}/old-{name}"
                )


def _join_options(cluster: Cluster, node: str, reason: str) -> tuple[str, ...]:
    """Return the options without which the join of *node* is refused."""
    record = cluster_conf(cluster)
    qdevice = ("--redo-qdevice",) if record and record.conf.qdevice else ()
    return *qdevice, "--accept", f"{GUESTS_UNDER_SAME_NODE_NAME}:{node}={reason}"


def _vmids(guests: Sequence[FormerGuest]) -> str:
    return f"{'guests' if len(guests) > 1 else 'guest'} {listed([guest.vmid for guest in guests])}"


def inherited_guests(cluster: Cluster, node: ClusterNode, members: Sequence[ClusterNode]) -> InheritedGuests:
    """Sort the guests that *node* inherits by what they need after the join. Templates never run and are omitted."""
    view = cluster.replication
    resources = cluster.ha.resources.or_else({}).values()
    managed = {resource.vmid for resource in resources if resource.state != "ignored"}
    onboot, others, unverified = list[int](), list[int](), list[int]()
    for guest in former_guests(cluster, node, members):
        conf, kind = view.configs.get(guest.vmid), view.guests.value.get(guest.vmid, ("", "qemu"))[1]
        needs = (
            needs_from_config(guest.vmid, kind, conf, view.storages.value) if conf and view.storages.or_none else None
        )
        if needs and needs.template:
            continue
        if needs is None or guest.disks is not Disks.FOUND:
            unverified.append(guest.vmid)
        elif guest.vmid not in managed:
            (onboot if needs.onboot else others).append(guest.vmid)
    return InheritedGuests(tuple(onboot), tuple(others), tuple(unverified))
