"""Refuse a plan that a timeout has changed. Only the sources of the selected guests' own nodes count."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from pvefleet.cluster.status_report import GuestState
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guest_instances import GUEST_INSTANCES
from pvefleet.facts.machine_states import MACHINE_STATES
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.findings.output import REQUIRED_SOURCE_UNREAD
from pvefleet.guest_power.premise import Action
from pvefleet.guests.inventory import Guest


def timeout_findings(facts: ClusterFacts, guests: Sequence[Guest], action: Action) -> Iterator[Finding]:
    """Yield a finding for each node on which a required source timed out. The engine then retries the poll."""
    for node in facts.responding_nodes:
        own = [guest for guest in guests if guest.node == node.name]
        sources = _required_sources(node, own, action) if own else ()
        if seen := next((seen for seen in sources if seen and seen.kind is ProblemKind.TIMED_OUT), None):
            message = f"the plan depends on {seen.source}, which timed out on {node.name}"
            yield REQUIRED_SOURCE_UNREAD.finding(node.name, message)


def _required_sources(node: NodeFacts, guests: Sequence[Guest], action: Action) -> Iterator[Seen[Any] | None]:
    yield from (node.guest_processes, node.pmxcfs, node.get(GUEST_INSTANCES))
    yield node.guests.files if node.guests and any(guest.conf is None for guest in guests) else None
    yield None if action.powers_off else node.pending_imports
    if not action.powers_off or any(guest.ha_managed for guest in guests):
        yield node.quorum
    if any(guest.type == "qemu" and guest.state is GuestState.RUNNING for guest in guests):
        yield node.get(MACHINE_STATES)
