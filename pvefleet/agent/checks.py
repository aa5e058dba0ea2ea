"""What a black box keeps of one look at the cluster, and who gets it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from pvefleet.core.fingerprint import in_another
from pvefleet.facts.black_box import LastCopy, LastGuest, LastSeen
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.section import Section

SECTIONS = (
    *(Section.BLACK_BOX, Section.SETTINGS, Section.REACH, Section.RUNS, Section.NEXT_BOOT, Section.HEALTH),
    *(Section.GUESTS, Section.GUEST_CONFIGS, Section.HA, Section.REPLICATION, Section.CERTIFICATES),
    Section.ZFS,
)
"""Left out is what wakes storages, searches journals, or starts Proxmox VE's perl."""


def keepers(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that keep a box of this cluster."""
    return tuple(
        one.name for one in facts.responding_nodes if one.agent and not in_another(one.fingerprint, facts.fingerprint)
    )


def turns(keepers: Sequence[str], writer: str) -> dict[str, int]:
    """Return how many others come before each of them in writing the next box. Whoever has written this one is last."""
    first = keepers.index(writer) + 1 if writer in keepers else 0
    return {name: (at - first) % len(keepers) for at, name in enumerate(keepers)}


def well_read(facts: ClusterFacts) -> Iterator[LastSeen]:
    """Yield the gist of each node that has told of all its guests; of the others the box keeps what it has."""
    for node in facts.responding_nodes:
        here, machine = node.guests_here.value if node.guests_here else None, node.machine.value
        copies = _copies(node)
        if here is None or machine is None or copies is None:
            continue
        guests = (
            LastGuest(one.vmid, one.name or "", one.status, tuple(copies[one.vmid]))
            for one in (*here.vms, *here.containers)
        )
        yield LastSeen(node.pve_name, machine.clock, node.fingerprint.text, tuple(guests))


def _copies(node: NodeFacts) -> dict[int, list[LastCopy]] | None:
    said = node.replication
    if said is None or said.jobs.value is None or said.states.kind is ProblemKind.TIMED_OUT:
        return None
    synced = {(one.guest, one.target): one.last_sync for one in said.states.value or ()}
    found = defaultdict(list)
    for job in said.jobs.value.jobs:
        found[job.guest].append(LastCopy(job.id, job.target, synced.get((job.guest, job.target), 0)))
    return found
