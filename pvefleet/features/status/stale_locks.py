"""The stale locks that ``cluster.status`` reports. It finds them without reading the complete configurations.

A poll is not atomic: it can see a lock, but miss the task that has just started or ended. A lock without a task is
therefore only a suspect until a second poll shows the same.
"""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.locks.findings"]

from collections.abc import Collection, Iterator
from dataclasses import replace

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.listing import LockedGuest
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.backup.restore_tests import active_test
from pvefleet.features.guests.locks.findings import lock_findings
from pvefleet.features.guests.locks.kinds import HIBERNATED
from pvefleet.features.guests.real_state_findings import ha_resources
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.guests.inventory import CLONE_LOCKS, RunningTasks, running_tasks
from pvefleet.model.maybe import Maybe
from pvefleet.model.node import ClusterNode

Lock = tuple[int, str | None, int | None]
"""A VMID, the name of its lock, and the PID of its last task. A short task can escape both polls."""

_WITHOUT_TASK = frozenset({HIBERNATED, "mounted", "fstrim"})
"""Locks that are in use although no task is running."""
_HELD_FROM_OTHER_NODES = CLONE_LOCKS | {"migrate"}


def stale_lock_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the findings about locks that no task holds."""
    for guest in _suspects(cluster):
        yield from lock_findings(cluster, guest)


def suspected_locks(cluster: Cluster) -> frozenset[Lock]:
    """Return the locks that no task seems to hold. If there are any, ``cluster.status`` polls again."""
    latest = cluster.answers(lambda node: node.guest_states.map(lambda states: states.latest_tasks))
    return frozenset(
        (guest.vmid, guest.known_lock, latest.get(guest.node, {}).get(str(guest.vmid))) for guest in _suspects(cluster)
    )


def without_new_locks(cluster: Cluster, earlier: Collection[Lock]) -> Cluster:
    """Return *cluster* without the suspected locks that are not among the *earlier* suspects."""
    new = {vmid for vmid, *_ in suspected_locks(cluster).difference(earlier)}
    return replace(cluster, nodes=tuple(node.without_locks(new) for node in cluster.nodes)) if new else cluster


def _locked_guests(node: ClusterNode) -> tuple[LockedGuest, ...]:
    return node.local_guests.value.locked if node.local_guests.or_none else ()


def _suspects(cluster: Cluster) -> Iterator[Guest]:
    if not any(map(_locked_guests, cluster.responding_nodes)):
        return
    members = cluster.membership
    nodes = [node for node in cluster.inside_nodes if node.responded]
    tasks = RunningTasks({node.name: running_tasks(node) for node in nodes})
    online = {members.name_of(nodeid) for part in members.partitions for nodeid in part.members}
    for node in nodes:
        # Without quorum, the node's copy of a configuration may be outdated, and no lock can be removed.
        if not is_pmxcfs_writable(cluster, node=node.name).met:
            continue
        unproven = _WITHOUT_TASK if online <= tasks.read_nodes else _WITHOUT_TASK | _HELD_FROM_OTHER_NODES
        resources = ha_resources(node)
        managed = None if resources is None else {resource.vmid for resource in resources}
        for locked in _locked_guests(node):
            is_idle = tasks.has_task(locked.vmid, node.name, locked.conf).is_no
            if is_idle and locked.conf.get("lock") not in unproven and not _is_removed_automatically(node, locked):
                yield _idle_guest(
                    node, locked, ha_managed=Maybe.UNKNOWN if managed is None else Maybe(locked.vmid in managed)
                )


def _is_removed_automatically(node: ClusterNode, locked: LockedGuest) -> bool:
    """Check whether the lock belongs to a restore test, or is a backup lock that startall is about to remove."""
    test, states = active_test(node).or_none, node.guest_states.or_none
    if test and test.test_id == locked.vmid:
        return True
    is_booting = states and (states.startall_waiting or states.startall_running)
    return bool(is_booting) and locked.conf.get("lock") == "backup"


def _idle_guest(node: ClusterNode, locked: LockedGuest, *, ha_managed: Maybe) -> Guest:
    processes = node.guest_processes.or_none
    state = GuestState.RUNNING if processes and locked.vmid in processes.running else GuestState.STOPPED
    return Guest(
        vmid=locked.vmid,
        type=locked.type,
        node=node.name,
        name=Seen.derived("the names of the guests", None),
        state=state,
        detail=state.value,
        conf=locked.conf,
        problem="",
        config_from=node.name,
        config_missing=False,
        pool=Seen.derived("the resource pools", None),
        ha_managed=ha_managed,
        has_running_task=Maybe.NO,
        owner_down=False,
    )
