"""The findings of ``cluster.check`` about Ceph. A finding lists the effects of its cause as evidence."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from parsers.ceph_status import CephStatus
from pvefleet.core.advice import native_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings import ceph
from pvefleet.core.formatting import count, listed
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import ProblemKind, observations_at
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.nodes.health import unread_source_findings
from pvefleet.model.nodes.overload import is_unread_due_to_load

_CLUSTER_WIDE = ("ceph.status", "ceph.osds", "ceph.hosts", "ceph.noout_by")
"""The observations that every monitor in quorum answers identically."""
QUERIES = (*_CLUSTER_WIDE, "ceph_stop.osds", "ceph_stop.monitors")
"""The observations that time out while the monitors have no quorum."""
_FULL = ("OSD_FULL", "POOL_FULL")
_NEARLY_FULL = ("OSD_BACKFILLFULL", "OSD_NEARFULL", "PG_BACKFILL_FULL", "PG_RECOVERY_FULL")
_UNAVAILABLE = ("PG_AVAILABILITY", "OBJECT_UNFOUND")
_DAMAGED = ("PG_DAMAGED", "OSD_SCRUB_ERRORS")
_INACTIVE_STATES = frozenset({"down", "incomplete", "peered", "stale"})
"""Other inactive states, such as ``peering``, normally last seconds. They count once Ceph's health check fails."""
_NODE_IS_DOWN = (pvefleet_step("Bring the node back, or follow the runbook", TaskCall("runbook.show ceph-dead-host")),)
_FIND_MONITOR = (native_step("Find the missing monitor, on any node", "ceph health detail", node=""),)
_ROTATE_KEYS = (
    remark("The cephx keys have an insecure type. After their rotation, download a new cluster.backup"),
    native_step(
        "Preview the rotation on {node}",
        "/usr/share/pve-manager/migrations/pve-cephx-rotate-service-keys --rotate-cluster-keys",
        node="{node}",
    ),
)


def fault_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the faults of Ceph, or the reason why its state is unknown."""
    yield from _silence_findings(facts)
    status = ceph_health.status_and_osd_map(facts)[0].or_none
    down = down_osds(facts)
    if status is None:
        yield from _osd_findings(facts, down, [])
        return
    subject, node = _cluster(facts), next(iter(ceph_health.monitor_nodes(facts)), _cluster(facts))
    degraded, monitors = _summaries(status, ("PG_DEGRADED",)), list(_monitor_findings(facts, status))
    if inactive := _inactive_finding(facts, status, down):
        yield inactive
        # The usual fix for a down OSD would destroy it, although it may hold the only current replica.
        for finding in _osd_findings(facts, down, []):
            yield finding.with_advice(inactive.advice)
    else:
        osds = list(_osd_findings(facts, down, degraded, monitors))
        offline = {finding.subject for finding in osds if finding.code == ceph.OSDS_DOWN_WITH_NODE}
        monitors = [finding for finding in monitors if finding.subject not in offline]
        yield from osds
        if degraded and status.osds_up == status.osds and status.has_manager is not False:
            yield ceph.PGS_DEGRADED.finding(subject, "Ceph data has too few replicas", degraded, node=node)
    yield from monitors
    if status.has_manager is False:
        yield ceph.NO_MANAGER.finding(subject, "Ceph has no active manager")
    # Ceph also raises PG_DAMAGED for unfound objects, which a repair cannot bring back.
    if "OSD_SCRUB_ERRORS" in status.checks or ("PG_DAMAGED" in status.checks and "OBJECT_UNFOUND" not in status.checks):
        yield ceph.PGS_DAMAGED.finding(subject, "Ceph has damaged placement groups", _summaries(status, _DAMAGED))
    if full := _summaries(status, _FULL):
        yield ceph.WRITES_BLOCKED.finding(subject, "Ceph is full and blocks writes", full)
    # Scripts rely on this warning for a full Ceph as well.
    if (nearly_full := _summaries(status, _NEARLY_FULL)) or full:
        yield ceph.CEPH_FULL.finding(subject, "Ceph is full" if full else "Ceph is nearly full", nearly_full)
    errors = [check.name for check in status.check_details if check.severity == "HEALTH_ERR" and not check.is_muted]
    if other := [name for name in errors if name not in (*_FULL, *_DAMAGED)]:
        message = f"Ceph reports HEALTH_ERR: {', '.join(other)}"
        fix = _ROTATE_KEYS if all(name.startswith("AUTH_INSECURE_SERVICE_") for name in other) else ()
        yield ceph.HEALTH_ERROR.finding(subject, message, _summaries(status, other), fix=fix, node=node)


def unread_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the failures of the queries that no monitor has answered. One answer is enough."""
    nodes = [node for node in facts.responding_nodes if node[CEPH].daemons.or_none]
    for path in _CLUSTER_WIDE:
        if all(seen.problem for node in nodes for seen in observations_at(node, (path,))):
            for node in nodes:
                yield from unread_source_findings(node, observations_at(node, (path,)))


def explained_timeouts(facts: ClusterFacts) -> frozenset[Finding]:
    """Return the findings about single queries that the finding about the monitors' silence replaces."""
    return frozenset(
        finding
        for node in _silent_monitor_nodes(facts)
        for finding in unread_source_findings(node, observations_at(node, _CLUSTER_WIDE))
    )


def describe_silence(facts: ClusterFacts) -> str:
    """Return a message if no monitor has answered any query, or else an empty string."""
    silent = [node.name for node in _silent_monitor_nodes(facts)]
    return f"the state of Ceph is unknown: ceph status timed out on {listed(silent)}" if silent else ""


def down_osds(facts: ClusterFacts) -> dict[int, str]:
    """Return the OSDs that are down, each with its node; the node is empty if it is unknown."""
    dump, hosts = ceph_health.status_and_osd_map(facts)[1].or_none, ceph_health.osd_hosts(facts)
    return {osd.id: hosts.get(osd.id, "") for osd in (dump.osds if dump else ()) if not osd.is_up}


def down_monitors(facts: ClusterFacts, status: CephStatus) -> dict[str, str]:
    """Return the monitors on responding nodes that are out of quorum, each with its node."""
    if len(status.quorum_names) >= status.monitors:
        return {}
    return {
        monitor: node
        for node in ceph_health.monitor_nodes(facts)
        for monitor in facts.node(node)[CEPH].daemons.value.monitors
        if monitor not in status.quorum_names
    }


def _silent_monitor_nodes(facts: ClusterFacts) -> list[NodeFacts]:
    """Return the monitor nodes on which Ceph timed out although the node is not slow; none if Ceph answered."""
    if any(seen.is_read for node in facts.responding_nodes for seen in observations_at(node, _CLUSTER_WIDE)):
        return []
    return [
        node
        for node in facts.responding_nodes
        for seen in observations_at(node, ("ceph.status",))
        if seen.kind is ProblemKind.TIMED_OUT and not is_unread_due_to_load(node, seen)
        if node.machine.kind is not ProblemKind.TIMED_OUT
    ]


def _silence_findings(facts: ClusterFacts) -> Iterator[Finding]:
    if message := describe_silence(facts):
        evidence = [f"{name} did not respond" for name in _offline_nodes(facts)]
        yield ceph.NO_MONITOR_QUORUM.finding(
            _cluster(facts), message, evidence, node=_silent_monitor_nodes(facts)[0].name
        )
    is_queried = any(node.has(CEPH) and node[CEPH].status for node in facts.responding_nodes)
    if not is_queried and (hosts := sorted(set(ceph_health.osd_hosts(facts).values()))):
        message = f"could not read ceph status: {hosts[0]} has OSDs, but no responding node has a Ceph monitor"
        yield ceph.NO_MONITOR_READ.finding(hosts[0], message)


def _osd_findings(
    facts: ClusterFacts, down: dict[int, str], effects: list[str], monitors: Collection[Finding] = ()
) -> Iterator[Finding]:
    """Yield a finding for each down OSD of a responding node, and one for all OSDs of each offline node."""
    offline = _offline_nodes(facts)
    by_node: dict[str, list[str]] = {}
    for osd, node in down.items():
        if node in offline or (offline and not node):
            by_node.setdefault(node or _offline_subject(facts), []).append(f"osd.{osd}")
        else:
            message = f"osd.{osd} on {node} is down" if node else f"osd.{osd} is down"
            yield ceph.OSD_DOWN.finding(str(osd), message, effects)
    for subject, osds in by_node.items():
        names = subject if subject in offline else ", ".join(offline)
        message = f"Ceph OSDs are down ({ceph_health.abbreviated_list(osds)}), and {names} did not respond"
        quorum = [finding.message for finding in monitors if finding.subject == subject]
        yield ceph.OSDS_DOWN_WITH_NODE.finding(subject, message, [*quorum, *effects])


def _monitor_findings(facts: ClusterFacts, status: CephStatus) -> Iterator[Finding]:
    down = down_monitors(facts, status)
    quorum = f"only {len(status.quorum_names)} of {status.monitors} Ceph monitors are in quorum"
    for monitor, node in down.items():
        message = f"the Ceph monitor on {node} is down"
        yield ceph.MONITOR_DOWN.finding(node, message, [quorum], unit=f"ceph-mon@{monitor}")
    if len(status.quorum_names) + len(down) < status.monitors:
        fix = _NODE_IS_DOWN if _offline_nodes(facts) else _FIND_MONITOR
        yield ceph.MONITOR_DOWN.finding(_offline_subject(facts), quorum, fix=fix)


def _inactive_finding(facts: ClusterFacts, status: CephStatus, down: dict[int, str]) -> Finding | None:
    states = [
        f"{count(number, 'placement group')}: {state}"
        for state, number in status.pg_states
        if not _INACTIVE_STATES.isdisjoint(state.split("+"))
    ]
    evidence = _summaries(status, _UNAVAILABLE) or states
    if not evidence:
        return None
    by_node = grouped((node or "an unknown node", f"osd.{osd}") for osd, node in down.items())
    causes = [f"down on {node}: {ceph_health.abbreviated_list(osds)}" for node, osds in by_node.items()]
    return ceph.PGS_INACTIVE.finding(_cluster(facts), "some Ceph data is unavailable", [*evidence, *causes])


def _summaries(status: CephStatus, names: Collection[str]) -> list[str]:
    return [f"{check.name}: {check.summary}" for check in status.check_details if check.name in names]


def _offline_nodes(facts: ClusterFacts) -> list[str]:
    return [node.name for node in facts.nodes if not node.responded]


def _offline_subject(facts: ClusterFacts) -> str:
    """Return the subject for a daemon whose node is unknown: the offline node if there is only one."""
    offline = _offline_nodes(facts)
    return offline[0] if len(offline) == 1 else _cluster(facts)


def _cluster(facts: ClusterFacts) -> str:
    return facts.cluster or "cluster"
