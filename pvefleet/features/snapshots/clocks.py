"""The time by which snapshots are dated and pruned. Nodes date snapshots, so the workstation's clock is irrelevant."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from statistics import median_low

from pvefleet.core.finding import Finding
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.facts.host.machine import Machine
from pvefleet.features.snapshots.listing import MAX_CLOCK_SKEW, future_findings, taken_at
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest


@dataclass(frozen=True, slots=True)
class PruneClock:
    """The times that decide which snapshots of a node's guests are pruned, in seconds since the epoch.

    Attributes:
        node_time: the time of the command by the node's clock.
        age_reference: the time from which ages are counted. It ignores a node that is ahead of most other nodes.
        future: a snapshot with a later time was dated by a wrong clock.
    """

    node_time: float
    age_reference: float
    future: float


@cached_per_facts
def prune_clock(cluster: Cluster, node: str, started: int) -> PruneClock | None:
    """Return the clock for the guests of *node*, or None if no node's clock was read.

    *started* is the time of the command by the workstation's clock. If *node* was not read, the others stand in for it.
    """
    machines = cluster.machines
    if not machines:
        return None
    times = {name: _on_node(started, machine) for name, machine in machines.items()}
    typical = median_low(times.values())
    own = times.get(node, typical)
    polled = machines[node].clock if node in machines else median_low(machine.clock for machine in machines.values())
    return PruneClock(own, min(own, typical), polled + MAX_CLOCK_SKEW)


def _on_node(started: int, machine: Machine) -> float:
    """Convert a past time from the workstation's clock to a node's. Rounding keeps the result the same at each poll."""
    converted = started + round(machine.clock_offset / MAX_CLOCK_SKEW) * MAX_CLOCK_SKEW
    # The offset does not apply if the workstation's clock was set back in the meantime.
    return machine.clock if converted > machine.clock + MAX_CLOCK_SKEW else converted


def unread_clock_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if no node's clock was read. Nothing is pruned then, which must not look like success."""
    if not cluster.machines:
        yield REQUIRED_SOURCE_UNREAD.finding(
            "machine", "the plan depends on the nodes' clocks, which could not be read"
        )


def future_date_findings(cluster: Cluster, guests: Iterable[Guest], started: int) -> Iterator[Finding]:
    """Yield a finding for the snapshots that are dated in the future. Pruning keeps them, so it blocks nothing."""
    evidence = [
        f"{guest.vmid}/{snapshot.name}: {taken_at(snapshot) or snapshot.snaptime}"
        for guest in guests
        if guest.conf and (clock := prune_clock(cluster, guest.node, started))
        for snapshot in guest.conf.snapshots
        if (snapshot.snaptime or 0) > clock.future
    ]
    for finding in future_findings(cluster.name or "cluster", evidence):
        message = f"{finding.message}; such snapshots are not pruned, and count toward no retention rule"
        yield replace(finding, message=message, acceptable=False)
