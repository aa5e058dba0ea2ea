"""Overloaded nodes: one finding about the load replaces the findings about sources that timed out."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from pvefleet.core.advice import Fix, native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.certificates import NO_CERTIFICATE_SERVED, SERVED_CERTIFICATE_DIFFERS
from pvefleet.core.findings.ha import LRM_LOST_LOCK
from pvefleet.core.findings.node import NODE_OVERLOADED
from pvefleet.core.findings.pmxcfs import PMXCFS_DISCONNECTED, PMXCFS_READ_ONLY
from pvefleet.core.findings.quorum import QDEVICE_NOT_CONNECTED
from pvefleet.core.findings.replication import JOBS_DIFFER
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.load import Load
from pvefleet.facts.observation import ProblemKind, Seen, observations_at, observations_in

FROM_COROSYNC = ("quorum", "links", "reach", "cmap", "qdevice", "health.knet")
"""The attributes of :class:`NodeFacts` that cannot be read while corosync does not answer."""
_FROM_DAEMON = {"pmxcfs": ("pmxcfs",), "corosync": FROM_COROSYNC}
_BLOCKED_FIX = (
    remark("A restart cannot end a process that is blocked in the kernel"),
    native_step("Look for disk errors and hung tasks on {subject}", "dmesg | tail -n 50", node="{subject}"),
)

_FIXED_BY_RESTART = frozenset(
    {
        PMXCFS_DISCONNECTED,
        PMXCFS_READ_ONLY,
        LRM_LOST_LOCK,
        JOBS_DIFFER,
        QDEVICE_NOT_CONNECTED,
        NO_CERTIFICATE_SERVED,
        SERVED_CERTIFICATE_DIFFERS,
    }
)
"""Faults that are reported on an overloaded node too, but whose usual fix restarts a cluster service."""


def is_unread_due_to_load(node: NodeFacts, seen: Seen[Any]) -> bool:
    """Check that *seen* is unknown because *node* is overloaded: it timed out, or the probe of /etc/pve did.

    The load does not explain the timeout of a daemon that is known to be stopped or blocked.
    """
    cause = node.pmxcfs if seen.kind is ProblemKind.SKIPPED else seen
    if cause.kind is not ProblemKind.TIMED_OUT or node.load is None or not node.load.is_overloaded:
        return False
    return not any(cause in observations_at(node, _FROM_DAEMON.get(stall.daemon, ())) for stall in node.stalls)


def describe_stall(node: NodeFacts, daemon: str) -> tuple[list[str], Fix]:
    """Return the evidence that *daemon* is stopped or blocked, if any, and a fix if a restart cannot help."""
    stall = next((stall for stall in node.stalls if stall.daemon == daemon), None)
    if stall is None:
        return [], ()
    state = "is stopped (state T)" if stall.stopped else "is blocked in the kernel (state D)"
    evidence = f"{daemon} thread {stall.thread_id} {state} and has not run for at least {stall.seconds:.0f} s"
    return [evidence], () if stall.stopped else _BLOCKED_FIX


def overload_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield the finding about the load of *node*, if it is overloaded and a source timed out.

    Every check receives an identical finding, which lists all of the node's unread sources.
    """
    if node.load is None or not node.load.is_overloaded:
        return
    timed_out = (seen for seen in observations_in(node) if seen.kind is ProblemKind.TIMED_OUT)
    unread = dict.fromkeys(seen.source for seen in timed_out if is_unread_due_to_load(node, seen))
    if not unread:
        return
    evidence = [_describe_load(node.load), *(f"timed out: {source}" for source in unread)]
    if is_unread_due_to_load(node, node.pmxcfs):
        evidence.insert(1, "skipped: all commands and files that need /etc/pve")
    message = f"{node.name} is overloaded and could not be read completely"
    yield NODE_OVERLOADED.finding(node.name, message, evidence).from_timeouts(unread)


def adjust_for_overload(facts: ClusterFacts, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield *findings* with one load finding per node, and without advice to restart a service under overload."""
    overloaded = [node.name for node in facts.responding_nodes if node.load and node.load.is_overloaded]
    reported: set[str] = set()
    for finding in findings:
        if finding.code == NODE_OVERLOADED:
            if finding.subject not in reported:
                reported.add(finding.subject)
                yield finding
            continue
        # The subject of JOBS_DIFFER is the cluster, and any overloaded node may be the one that lags.
        nodes = [name for name in overloaded if finding.code == JOBS_DIFFER or name == finding.subject]
        if nodes and finding.code in _FIXED_BY_RESTART:
            overload = NODE_OVERLOADED.finding(nodes[0], finding.message)
            yield finding.with_advice(overload.advice)
        else:
            yield finding


def _describe_load(load: Load) -> str:
    parts = [f"load average {load.average:.1f}", f"{load.runnable} runnable tasks on {count(load.cpus, 'CPU')}"]
    pressures = {"CPU": load.cpu_pressure, "memory": load.memory_pressure}
    return ", ".join([*parts, *(f"{name} pressure {share:.0f}%" for name, share in pressures.items() if share)])
