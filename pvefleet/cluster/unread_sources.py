"""Sources that timed out. Every report and plan lists them, and a plan that depends on one is refused."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from pvefleet.cluster.node_health import unread_source_findings
from pvefleet.cluster.overload import FROM_COROSYNC
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import SourceUnread
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind, Seen, observations_at, observations_in
from pvefleet.findings.drain import CEPH_STATUS_UNKNOWN
from pvefleet.findings.output import REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD
from pvefleet.findings.pmxcfs import PMXCFS_HANGS
from pvefleet.findings.quorum import COROSYNC_UNRESPONSIVE

_SHARED = ("guests.files", "ha.files", "replication.jobs", "replication.storages")
"""Files in /etc/pve, for which one node's copy is enough. Every procedure that reads them depends on them."""
_GUEST_LIST = "guests_owned"


def timeout_findings(facts: ClusterFacts, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield a finding for each source that timed out, unless *findings* already report it or its cause."""
    reported, causes = set(findings), {(finding.code, finding.subject) for finding in findings}
    ceph_queries = _unanswered_ceph_queries(facts) if any(code == CEPH_STATUS_UNKNOWN for code, _ in causes) else ()
    for node in facts.responding_nodes:
        explained = list(observations_at(node, FROM_COROSYNC)) if (COROSYNC_UNRESPONSIVE, node.name) in causes else []
        explained += [node.pmxcfs] if (PMXCFS_HANGS, node.name) in causes else []
        explained += observations_at(node, ceph_queries)
        timed_out = (seen for seen in observations_in(node) if seen.kind is ProblemKind.TIMED_OUT)
        unexplained = unread_source_findings(node, (seen for seen in timed_out if seen not in explained))
        yield from (finding for finding in unexplained if finding not in reported)


def _unanswered_ceph_queries(facts: ClusterFacts) -> tuple[str, ...]:
    # Every report calls timeout_findings, but few read Ceph.
    from pvefleet.cluster import ceph_faults

    return ceph_faults.QUERIES if ceph_faults.describe_silence(facts) else ()


def require_read(facts: ClusterFacts, *paths: str) -> None:
    """Raise SourceUnread if a source at one of these attribute paths of :class:`NodeFacts` timed out."""
    for path in paths:
        if unread := _timed_out_at(facts, path):
            hint = pvefleet_step("find the cause of the timeout", f"{PROGRAM} cluster.check")
            raise SourceUnread(f"the report depends on {_describe_timeouts(unread)}", hint=hint)


def plan_timeout_findings(
    facts: ClusterFacts, findings: Sequence[Finding], *, required: Sequence[str], for_safety: Sequence[str]
) -> Iterator[Finding]:
    """Yield the findings of a plan about sources that timed out. Only sources that the plan depends on block it.

    Args:
        findings: the procedure's own findings.
        required: attributes of :class:`NodeFacts` without which the plan may be wrong. The operator can accept that.
        for_safety: attributes without which the plan could lose data. The operator cannot accept that.
    """
    uses_guests = any(node.guests or node.ha or node.replication for node in facts.responding_nodes)
    blocking: set[Finding] = set()
    for path in dict.fromkeys((*for_safety, *required, *_SHARED, *([_GUEST_LIST] if uses_guests else []))):
        if unread := _timed_out_at(facts, path):
            kind = SAFETY_SOURCE_UNREAD if path in for_safety else REQUIRED_SOURCE_UNREAD
            yield kind.finding(path, f"the plan depends on {_describe_timeouts(unread)}")
            blocking.update(finding for node, seen in unread for finding in unread_source_findings(node, (seen,)))
    others = dict.fromkeys(timeout_findings(facts, findings))
    yield from (replace(finding, acceptable=False) for finding in others if finding not in blocking)


def _timed_out_at(facts: ClusterFacts, path: str) -> list[tuple[NodeFacts, Seen[Any]]]:
    """Return the observations at *path* that timed out; none for a shared file that some node has delivered."""
    found = [(node, seen) for node in facts.responding_nodes for seen in observations_at(node, (path,))]
    if path in (*_SHARED, _GUEST_LIST) and any(seen.problem is None for _, seen in found):
        return []
    return [(node, seen) for node, seen in found if _timed_out(node, seen)]


def _describe_timeouts(unread: Sequence[tuple[NodeFacts, Seen[Any]]]) -> str:
    return f"{unread[0][1].source}, which timed out on {', '.join(dict.fromkeys(node.name for node, _ in unread))}"


def _timed_out(node: NodeFacts, seen: Seen[Any]) -> bool:
    return (node.pmxcfs if seen.kind is ProblemKind.SKIPPED else seen).kind is ProblemKind.TIMED_OUT
