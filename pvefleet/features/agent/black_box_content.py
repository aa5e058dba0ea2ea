"""Decide what a black box records about the cluster, and which nodes store it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile

from pvefleet.core.fingerprint import is_in_another_cluster
from pvefleet.facts.agent.black_box import BLACK_BOX, LastGuest, LastReplica, LastSeen
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import REACH, SETTINGS
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

SECTIONS = (
    *(BLACK_BOX, SETTINGS, REACH, RUNS, NEXT_BOOT, HEALTH),
    *(GUESTS, GUEST_CONFIGS, MACHINE_STATES, HA, REPLICATION, CERTIFICATES),
    ZFS,
)
"""The recorded sections. Those that activate storages, search system logs or start Proxmox VE's Perl are excluded."""


def black_box_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes that have the agent and keep a black box of this cluster."""
    return tuple(
        node.name
        for node in cluster.responding_nodes
        if node.agent and not is_in_another_cluster(node.fingerprint, cluster.fingerprint)
    )


def writing_order(nodes: Sequence[str], writer: str) -> dict[str, int]:
    """Return each node's position in the order for writing the next recording. *writer* wrote this one and is last."""
    first = nodes.index(writer) + 1 if writer in nodes else 0
    return {name: (index - first) % len(nodes) for index, name in enumerate(nodes)}


def absent_nodes_ahead(cluster: Cluster) -> list[int]:
    """Return the node IDs below that of every node that responded or is a member. They go first when they return."""
    members = cluster.membership
    absent = takewhile(
        lambda peer: not (cluster.responding_node(peer.name) or members.seen_by(peer.name)), members.peers
    )
    return [peer.nodeid for peer in absent]


def node_summaries(cluster: Cluster) -> Iterator[LastSeen]:
    """Yield a summary of each node whose guests were all read. For other nodes, the black box keeps the old summary."""
    # A test guest must not be started again after a failure.
    test_guests = {guest.vmid for guest in cluster.guests if is_test_guest(guest)}
    for node in cluster.responding_nodes:
        local_guests, machine = node.local_guests.or_none, node.machine.or_none
        replicas = _replicas(node)
        if local_guests is None or machine is None or replicas is None:
            continue
        guests = (
            LastGuest(guest.vmid, guest.name or "", guest.status, tuple(replicas[guest.vmid]))
            for guest in (*local_guests.vms, *local_guests.containers)
            if guest.vmid not in test_guests
        )
        yield LastSeen(
            node.pve_name, machine.clock, node.fingerprint.text, tuple(guests), machine.boot_id, machine.uptime
        )


def _replicas(node: ClusterNode) -> dict[int, list[LastReplica]] | None:
    if not node.replication_jobs.is_read or node.replication_states.kind is ProblemKind.TIMED_OUT:
        return None
    synced = {(state.guest, state.target): state.last_sync for state in node.replication_states.or_else(())}
    replicas = defaultdict(list)
    for job in node.replication_jobs.value.jobs:
        replicas[job.guest].append(LastReplica(job.id, job.target, synced.get((job.guest, job.target), 0)))
    return replicas
