"""Findings from the black boxes: the last known state of unreachable nodes, and outdated or unusable agents."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.agent import AGENT_VERSION_DIFFERS, BLACK_BOX_GUEST_STATES, BLACK_BOX_STALE
from pvefleet.core.fingerprint import is_in_another_cluster, read_fingerprint
from pvefleet.core.formatting import count, span, utc_time
from pvefleet.core.release import VERSION
from pvefleet.facts.agent.black_box import BLACK_BOX, LAST_SEEN, LastGuest, LastReplica, LastSeen
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts

STALE_SECONDS = 1800.0
"""Seconds until a black box is stale. In a large cluster, the last node takes over long after the first has failed."""


def last_seen_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the newest black box record of each node that cannot report its guests itself."""
    for name, (record, holder) in _newest_records(facts).items():
        yield _last_seen_finding(name, record, holder)


def last_seen_guests(facts: ClusterFacts, node: str) -> dict[int, LastGuest]:
    """Return the guests that the newest black box record lists for *node*. Empty if there is no record."""
    record = _newest_records(facts).get(node)
    return {guest.vmid: guest for guest in record[0].guests} if record else {}


def last_seen_at(facts: ClusterFacts, node: str) -> float | None:
    """Return the time of the newest black box record of *node*, or None if there is no record."""
    record = _newest_records(facts).get(node)
    return record[0].at if record else None


def _newest_records(facts: ClusterFacts) -> dict[str, tuple[LastSeen, NodeFacts]]:
    """Return the newest record of each node, and the node whose black box holds it."""
    cluster_records = [
        (record, holder)
        for holder in facts.responding_nodes
        if (box := holder.get(BLACK_BOX))
        for record in box.or_else(())
        if not is_in_another_cluster(read_fingerprint(record.fingerprint), facts.fingerprint)
    ]
    return {
        node.name: max(records, key=lambda pair: pair[0].at)
        for node in facts.nodes
        if (records := [pair for pair in cluster_records if pair[0].node == node.pve_name])
    }


def agent_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield findings for agents of another version and for black boxes that are stale or unreadable."""
    for node in facts.responding_nodes:
        if node.agent is None:
            continue
        if node.agent.version != VERSION:
            message = (
                f"the pvefleet agent on {node.name} is version {node.agent.version}, but this program is {VERSION}"
            )
            yield AGENT_VERSION_DIFFERS.finding(node.name, message)
        box = f"the black box (cluster state record) on {node.name}"
        if node.machine.or_none and min(node.agent.age, node.machine.value.uptime) > STALE_SECONDS:
            yield BLACK_BOX_STALE.finding(node.name, f"{box} has not been updated for {span(node.agent.age)}")
        elif (records := node.get(BLACK_BOX)) and records.problem:
            yield BLACK_BOX_STALE.finding(node.name, f"{box} could not be read: {records.problem.message}")


def _last_seen_finding(name: str, record: LastSeen, holder: NodeFacts) -> Finding:
    machine = holder.machine.or_none
    when = f"{span(max(0.0, machine.clock - record.at))} ago" if machine else f"at {utc_time(record.at)}"
    running = sum(guest.state == "running" for guest in record.guests)
    guests = count(len(record.guests), "guest")
    message = f"{name} had {guests} ({running} running) {when}, according to the black box on {holder.name}"
    lines = [
        _describe_guest(guest) for guest in sorted(record.guests, key=lambda guest: (not guest.was_running, guest.vmid))
    ]
    return BLACK_BOX_GUEST_STATES.finding(name, message, lines, node=holder.name, file=f"{LAST_SEEN}/{record.node}.zip")


def _describe_guest(guest: LastGuest) -> str:
    state = f"{guest.state}, but running before the node's last boot" if guest.awaited_since else guest.state
    return "; ".join([f"{guest.vmid} {guest.name}".rstrip() + f": {state}", *map(_describe_replica, guest.copies)])


def _describe_replica(copy: LastReplica) -> str:
    if not copy.of:
        return f"no known replica on {copy.target}"
    return f"replica on {copy.target} from {utc_time(copy.of)}"
