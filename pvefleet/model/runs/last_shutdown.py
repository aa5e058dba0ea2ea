"""The last cluster shutdown according to the markers of all nodes, and the finding that its start is still pending."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ha import HA_DISARMED
from pvefleet.core.findings.site import SITE_NOT_STARTED
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN, MAX_WAIT_HOURS, ShutdownMarker, StartState

_REASONS = {
    StartState.MANUAL: "has not been started since",
    StartState.REQUESTED: "its automatic start is still waiting",
    StartState.STARTING: "cluster.start has not completed",
    StartState.CANCELLED: "its automatic start was cancelled by a later change",
    StartState.EXPIRED: f"its automatic start expired after {MAX_WAIT_HOURS} hours",
}


@dataclass(frozen=True, slots=True)
class MarkedShutdown:
    """The newest shutdown that a responding node has a marker of.

    Attributes:
        markers: the markers of this shutdown, by node.
        rebooted: the nodes that have booted since their marker was written.
        waited: the longest time, in seconds, for which one of the nodes has been running with its marker.
    """

    run: str
    state: StartState
    markers: Mapping[str, ShutdownMarker]
    rebooted: frozenset[str]
    waited: float

    @property
    def earlier(self) -> frozenset[str]:
        """The earlier shutdowns whose start was still pending when this one began."""
        return frozenset(run for marker in self.markers.values() for run in marker.earlier)

    @property
    def is_overdue(self) -> bool:
        """Whether the nodes have been running for too long to start guests automatically."""
        return self.waited > MAX_WAIT_HOURS * 3600


def marker_of(node: NodeFacts) -> ShutdownMarker | None:
    """Return the node's marker, or None if it has none or the marker was not read."""
    return node[LAST_SHUTDOWN].or_none


def marked_shutdown(facts: ClusterFacts) -> MarkedShutdown | None:
    """Return the newest shutdown. A node that was temporarily offline may have an older marker or an earlier state."""
    found = [(node, marker) for node in facts.responding_nodes if (marker := marker_of(node))]
    if not found:
        return None
    run = max(marker.run for _, marker in found)
    markers = {node.name: marker for node, marker in found if marker.run == run}
    machines = {node.name: node.machine.value for node, _ in found if node.name in markers and node.machine.or_none}
    rebooted = frozenset(name for name, machine in machines.items() if machine.boot_id != markers[name].boot_id)
    ages = {name: machine.clock - markers[name].written for name, machine in machines.items()}
    # A negative age means that the node's clock has lost its time.
    waits = (
        machine.uptime if ages[name] < 0 else min(machine.uptime, ages[name]) for name, machine in machines.items()
    )
    state = max((marker.state for marker in markers.values()), key=list(StartState).index)
    return MarkedShutdown(run, state, markers, rebooted, max(waits, default=0.0))


def is_start_pending(facts: ClusterFacts) -> bool:
    """Return whether the cluster was shut down, and ``cluster.start`` has not completed since."""
    shutdown = marked_shutdown(facts)
    return shutdown is not None and shutdown.state is not StartState.DONE


def pending_start_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding if nodes are running again after a cluster shutdown, and ``cluster.start`` has not completed."""
    shutdown = marked_shutdown(facts)
    if shutdown is None or shutdown.state is StartState.DONE:
        return
    if shutdown.state is StartState.STARTING:
        leases = (node[RUNS].or_none for node in facts.responding_nodes if node.has(RUNS))
        if not shutdown.rebooted and any(lease and lease.procedure == "cluster.start" for lease in leases):
            # The open run has its own finding.
            return
    elif not shutdown.rebooted:
        return
    markers, evidence = shutdown.markers.values(), [f"run {shutdown.run}"]
    if shutdown.state is StartState.REQUESTED:
        evidence += sorted({marker.waiting_for for marker in markers} - {""})
    message = f"the cluster was shut down{_time_of(shutdown.run)} and {_REASONS[shutdown.state]}"
    yield SITE_NOT_STARTED.finding(facts.cluster or "cluster", message, evidence)


def with_start_as_fix(findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings*. While a start is pending, it replaces ``ha.arm``, which would leave the non-HA guests off."""
    pending = next((finding for finding in findings if finding.code == SITE_NOT_STARTED), None)
    return [
        finding.with_advice(pending.advice) if pending and finding.code == HA_DISARMED else finding
        for finding in findings
    ]


def _time_of(run: str) -> str:
    try:
        return f" at {datetime.strptime(run[:15], '%Y%m%d-%H%M%S').replace(tzinfo=UTC):%Y-%m-%dT%H:%M:%SZ}"
    except ValueError:
        return ""
