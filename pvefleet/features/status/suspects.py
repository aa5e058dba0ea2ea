"""Add the suspects of each failure to the evidence of its finding."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.failure_reason import first_specific_error
from pvefleet.core.finding import Finding
from pvefleet.facts.observation import ProblemKind
from pvefleet.features.changes.describe import describe, suspect_lines
from pvefleet.features.changes.differences import Change, Difference, node_states
from pvefleet.features.changes.sources.section import CHANGES
from pvefleet.features.changes.suspects import possible_repair, suspects
from pvefleet.features.guests.storages import names_used_by
from pvefleet.features.status.sources.ssh_journal import SSH_JOURNAL
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode

_MAX_FAILURES, _MAX_SIBLINGS = 8, 3


def searched_failures(cluster: Cluster, findings: Sequence[Finding]) -> dict[int, Failure]:
    """Return the failures whose suspects are shown, by the position of their findings."""
    found = [(position, finding.failure) for position, finding in enumerate(findings) if finding.failure]
    return {position: _completed(cluster, failure) for position, failure in found[:_MAX_FAILURES]}


def _completed(cluster: Cluster, failure: Failure) -> Failure:
    """Add what a guest uses. A transfer whose login is known to fail becomes a failure of that login."""
    if failure.kind is ObjectKind.STORAGE and not failure.name and len(failure.nodes) == 2:
        source, target = failure.nodes
        for login in cluster.node(source).peer_logins.or_else(()):
            if (login.status or login.greeting) and login.node == cluster.names.cluster_names.get(target):
                return replace(failure, kind=ObjectKind.LOGIN, errors=(login.error, *failure.errors))
    if failure.kind in (ObjectKind.VM, ObjectKind.CONTAINER):
        conf = next((guest.conf for guest in cluster.guests if str(guest.vmid) == failure.name), None)
        return replace(failure, uses=(*failure.uses, *names_used_by(conf)))
    return failure


def nodes_to_read(cluster: Cluster, failures: Sequence[Failure]) -> list[str]:
    """Return the failing nodes and a few siblings. An overloaded node would delay the report."""
    names = [node.name for node in cluster.responding_nodes if not (node.load and node.load.is_overloaded)]
    failing = [name for name in names if any(name in failure.nodes for failure in failures)]
    return [*failing, *[name for name in names if name not in failing][:_MAX_SIBLINGS]]


def with_suspect_evidence(cluster: Cluster, findings: Sequence[Finding]) -> tuple[Finding, ...]:
    """Return *findings* with their suspects, each of which is shown once."""
    states, failures = node_states(cluster), searched_failures(cluster, findings)
    result, shown = list(findings), list[Change | Difference]()
    now = max((state.now for state in states.values()), default=0.0)
    for position, failure in failures.items():
        finding = findings[position]
        if finding.investigation and (repair := possible_repair(states, failure, cluster.names)):
            line = f"changed since the last failure, so another attempt may succeed: {describe(repair).item}"
            result[position] = replace(finding, evidence=(line, *finding.evidence), is_investigated=True)
            continue
        alike = {node for other in failures.values() if other.kind is failure.kind for node in other.nodes}
        quoted = tuple(_target_errors(cluster, failure))
        with_quotes = replace(failure, errors=(*failure.errors, *quoted))
        found = suspects(states, with_quotes, states.keys() - alike, cluster.names)
        new = [suspect for suspect in found if suspect not in shown]
        shown += new
        lines = (*quoted, *suspect_lines(new, now))
        # The first line of evidence is usually the error. The suspects follow it, so that they are on the first screen.
        evidence = (*finding.evidence[:1], *lines, *finding.evidence[1:], *_unread(cluster, failure))
        result[position] = replace(finding, evidence=evidence, suspects=lines)
    return tuple(result)


def _target_errors(cluster: Cluster, failure: Failure) -> Iterator[str]:
    for node in _nodes(cluster, failure.nodes[1:]) if failure.kind is ObjectKind.LOGIN else ():
        if error := first_specific_error(node[SSH_JOURNAL].or_else(())):
            yield f"journal of sshd on {node.name}: {error}"


def _unread(cluster: Cluster, failure: Failure) -> Iterator[str]:
    for node in _nodes(cluster, failure.nodes):
        seen = node.get(CHANGES)
        if seen and seen.problem and seen.problem.kind is not ProblemKind.NOT_READ:
            yield f"the changes on {node.name} are unknown: {seen.problem.message}"


def _nodes(cluster: Cluster, names: Sequence[str]) -> Iterator[ClusterNode]:
    return (node for node in cluster.responding_nodes if node.name in names)
