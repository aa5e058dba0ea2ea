"""Sources that timed out. Every report and plan lists them, and a plan that depends on one is refused."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from pvefleet.core.advice import Fix, native_step, pvefleet_step
from pvefleet.core.errors import SourceUnread
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.drain import CEPH_STATUS_UNKNOWN
from pvefleet.core.findings.failover import TARGET_NOT_VERIFIED
from pvefleet.core.findings.guests import GUEST_CONFS_UNREAD
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.output import REQUIRED_SOURCE_UNREAD, SAFETY_SOURCE_UNREAD, SOURCE_UNREAD
from pvefleet.core.findings.pmxcfs import PMXCFS_HANGS
from pvefleet.core.findings.quorum import COROSYNC_UNRESPONSIVE
from pvefleet.core.findings.restore_points import BACKUPS_UNLISTED
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import AnyFacts, ClusterFacts, NodeFacts
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.observation import ProblemKind, Seen, Unread, observations_at, observations_in
from pvefleet.facts.pve.ha import HA
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.overload import FROM_COROSYNC

_SHARED = ("guests.files", "ha.files", "replication.jobs", "replication.storages")
"""Files in /etc/pve, for which one node's copy is enough. Every procedure that reads them depends on them."""
_MISSING_DATA = (SOURCE_UNREAD, GUEST_CONFS_UNREAD, BACKUPS_UNLISTED, TARGET_NOT_VERIFIED)
"""On a node with several timeouts, these warnings are listed as consequences."""
_GUEST_LIST = "guests_owned"
_CHECK_THE_LOAD = (
    native_step("Check the load and the failed services on {subject}", "uptime; systemctl --failed", node="{subject}"),
)
"""The fix for several timeouts on one node, whose cause is not one of the commands."""


def timeout_findings(facts: ClusterFacts, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield one finding for each node with timeouts that *findings* do not cover."""
    return merge_timeouts(list(source_timeout_findings(facts, findings)))


def source_timeout_findings(facts: ClusterFacts, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield a finding for each source that timed out, unless *findings* already report it or its cause."""
    causes = {(finding.code, finding.subject) for finding in findings}
    reported = set(findings)
    listed = {(finding.subject, source) for finding in findings for source in finding.timed_out}
    ceph_queries = _unanswered_ceph_queries(facts) if any(code == CEPH_STATUS_UNKNOWN for code, _ in causes) else ()
    for node in facts.responding_nodes:
        explained = list(observations_at(node, FROM_COROSYNC)) if (COROSYNC_UNRESPONSIVE, node.name) in causes else []
        explained += [node.pmxcfs] if (PMXCFS_HANGS, node.name) in causes else []
        explained += observations_at(node, ceph_queries)
        timed_out = (seen for seen in observations_in(node) if seen.kind is ProblemKind.TIMED_OUT)
        unexplained = (seen for seen in timed_out if seen not in explained and (node.name, seen.source) not in listed)
        yield from (finding for finding in unread_source_findings(node, unexplained) if finding not in reported)


def merge_timeouts(findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield *findings* with one finding per node in place of those that rest only on timeouts. Its severity is kept."""
    for node in {finding.subject for finding in findings if finding.timed_out}:
        group = [finding for finding in findings if finding.subject == node and finding.timed_out]
        sources = tuple(dict.fromkeys(source for finding in group for source in finding.timed_out))
        main = min(
            group, key=lambda finding: (finding.severity is not Severity.CRITICAL, finding.code != SOURCE_UNREAD)
        )
        if len(sources) > 1:
            group += [finding for finding in findings if finding.subject == node and finding.code in _MISSING_DATA]
            effects = (finding.message for finding in group if not finding.timed_out)
            evidence = dict.fromkeys((*main.evidence, *(f"timed out: {source}" for source in sources), *effects))
            summary = f"reading {len(sources)} commands or files on {node} timed out"
            if main.code == SOURCE_UNREAD:
                main = replace(SOURCE_UNREAD.finding(node, summary, fix=_CHECK_THE_LOAD), acceptable=main.acceptable)
            main = replace(main, evidence=tuple(evidence), timed_out=sources)
        first = min(map(findings.index, group))
        findings = [*findings[:first], main, *(finding for finding in findings[first:] if finding not in group)]
    yield from findings


def _unanswered_ceph_queries(facts: ClusterFacts) -> tuple[str, ...]:
    # Every report calls timeout_findings, but few read Ceph.
    from pvefleet.model.ceph import faults as ceph_faults

    return ceph_faults.QUERIES if ceph_faults.describe_silence(facts) else ()


def doubt_notes(node: NodeFacts, observations: Iterable[Seen[Any] | None]) -> Iterator[Finding]:
    """Yield a plan's findings for unread sources that must not block the plan. None is a section that was not read."""
    for found in unread_source_findings(node, filter(None, observations)):
        is_blocking = found.severity is Severity.CRITICAL
        note = SOURCE_UNREAD.finding(node.name, found.message, found.evidence) if is_blocking else found
        yield replace(note, acceptable=False)


def fix_for_timeout(nodes: Iterable[NodeFacts], *paths: str) -> Fix:
    """Return the fix that replaces a repair if a source at one of these attribute paths timed out, or else none."""
    timed_out = any(_timed_out(node, seen) for node in nodes for seen in observations_at(node, paths))
    return SAFETY_SOURCE_UNREAD.fix if timed_out else ()


def require_read(facts: ClusterFacts, *paths: str) -> None:
    """Raise SourceUnread if a source at one of these attribute paths of :class:`NodeFacts` timed out."""
    for path in paths:
        if unread := _timed_out_at(facts, path):
            hint = pvefleet_step("find the cause of the timeout", TaskCall("cluster.check"))
            raise SourceUnread(f"the report depends on {_describe_timeouts(unread)}", hint=hint)


def findings_until_unread(
    find: Callable[[AnyFacts], Iterable[Finding]], facts: AnyFacts, kind: Kind = SOURCE_UNREAD
) -> list[Finding]:
    """Return the findings of *find*. If *find* needs an unread source, the last finding is of *kind* and says so."""
    found: list[Finding] = []
    try:
        for finding in find(facts):
            found.append(finding)
    except Unread as error:
        node = facts.node_of(error.seen)
        own = list(unread_source_findings(node, (error.seen,))) if node and kind is SOURCE_UNREAD else []
        check = (pvefleet_step("Find out why", TaskCall("cluster.status")),)
        found += own or [kind.finding(node.name if node else "cluster", facts.explain(error), fix=check)]
    return found


def plan_timeout_findings(
    facts: ClusterFacts, findings: Sequence[Finding], *, required: Sequence[str], for_safety: Sequence[str]
) -> Iterator[Finding]:
    """Yield the findings of a plan about sources that timed out. Only sources that the plan depends on block it.

    Args:
        findings: the procedure's own findings.
        required: attributes of :class:`NodeFacts` without which the plan may be wrong. The operator can accept that.
        for_safety: attributes without which the plan could lose data. The operator cannot accept that.
    """
    with if_polled():
        uses_guests = any(
            node.has(part) for part in (GUEST_CONFIGS, HA, REPLICATION) for node in facts.responding_nodes
        )
    blocking: set[Finding] = set()
    for path in dict.fromkeys((*for_safety, *required, *_SHARED, *([_GUEST_LIST] if uses_guests else []))):
        if unread := _timed_out_at(facts, path):
            kind = SAFETY_SOURCE_UNREAD if path in for_safety else REQUIRED_SOURCE_UNREAD
            yield kind.finding(path, f"the plan depends on {_describe_timeouts(unread)}")
            blocking.update(finding for node, seen in unread for finding in unread_source_findings(node, (seen,)))
    others = dict.fromkeys(source_timeout_findings(facts, findings))
    yield from merge_timeouts([replace(finding, acceptable=False) for finding in others if finding not in blocking])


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
