"""Begin a fix with a caution if it has a risk that the facts confirm, or that they cannot rule out."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from pvefleet.core.advice import Fix, NextStep, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings import (
    database,
    guest_restore,
    ha,
    jobs,
    network,
    pmxcfs,
    preflight,
    qdevice,
    quorum,
    replication,
    totem,
)
from pvefleet.core.task_traits import traits_of
from pvefleet.facts.advice_needs import RECONNECT_NODE, RUN_A_CHANGE, START_SERVICE, AdviceNeed
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.observation import Seen
from pvefleet.model.advice.common_cause import DEAD_NETWORK, FILE_FAULTS
from pvefleet.model.advice.prerequisites import missing_nodes, power_on_caution
from pvefleet.model.replicas.unreplicated import (
    caution_without_quorum,
    endangered_by_rejoin,
    is_return_unchecked,
    rejoin_protection_fix,
)

BRING_A_NODE_BACK = (
    *(guest_restore.NODE_BACKUPS_UNLISTED, ha.RULE_WITHOUT_NODE, qdevice.OFFLINE_NODE_BLOCKS_QDEVICE),
    *(jobs.JOB_CANNOT_BE_REMOVED_NOW, jobs.LAST_COPY_WOULD_BE_DELETED, totem.WOULD_WAIT_FOR_ALL),
    *(preflight.CLUSTER_INCOMPLETE, preflight.CLUSTER_WOULD_LOSE_QUORUM),
    *(replication.REPLICATION_TARGET_OFFLINE, replication.REPLICATION_STATE_UNKNOWN),
)
"""The kinds whose fix returns an offline node to a quorate cluster, which may overwrite the node's data."""
_RECONNECT_A_NODE = (
    *(quorum.CLUSTER_PARTITIONED, quorum.COROSYNC_NOT_RUNNING, quorum.COROSYNC_UNRESPONSIVE),
    *(pmxcfs.PMXCFS_NOT_RUNNING, pmxcfs.PMXCFS_HANGS, *FILE_FAULTS, *DEAD_NETWORK),
    *(network.CUT_OFF_BY_FIREWALL, network.FIREWALL_BLOCKS_COROSYNC, network.NO_WORKING_PORT),
    *(preflight.IN_CLUSTER_BUT_OFFLINE, database.REPAIR_NEEDS_COROSYNC),
)
_RISKS: Mapping[str, tuple[AdviceNeed, str]] = {
    pmxcfs.PMXCFS_NOT_RUNNING: (START_SERVICE, "why pmxcfs has stopped"),
    quorum.COROSYNC_NOT_RUNNING: (RECONNECT_NODE, "whether the node has the cluster's authkey and corosync.conf"),
}


def with_caution(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with its caution, if it needs one. A second call changes nothing."""
    caution: Fix = ()
    if finding.code in BRING_A_NODE_BACK:
        missing = missing_nodes(facts)
        caution = power_on_caution(facts, [finding.subject] if finding.subject in missing else missing)
    elif finding.code == quorum.QUORUM_LOST:
        caution = tuple(caution_without_quorum(facts))
    elif finding.code in _RISKS and (node := facts.responding_node(finding.subject)) and node.for_advice is not None:
        need, risk = _RISKS[finding.code]
        caution = () if _was_read(node, need) else (remark(f"It was not checked {risk}"),)
    elif any(traits_of(step.task).needs for step in finding.advice) and _is_open_run_unchecked(facts):
        caution = (remark("It was not checked whether an open run blocks this change"),)
    caution = (*_rejoin_caution(facts, finding), *caution)
    return finding if set(caution) <= set(finding.advice) else finding.with_advice((*caution, *finding.advice))


def _rejoin_caution(facts: ClusterFacts, finding: Finding) -> Iterator[NextStep]:
    """Yield how to protect the unreplicated data on the isolated nodes that the fix may reconnect."""
    for node, guests in endangered_by_rejoin(facts).items() if finding.code in _RECONNECT_A_NODE else ():
        if is_return_unchecked(facts, node, guests):
            yield remark(f"It was not checked whether reconnecting {node} would overwrite unreplicated data")
        yield from rejoin_protection_fix(facts, node)


def _is_open_run_unchecked(facts: ClusterFacts) -> bool:
    nodes = [node for node in facts.responding_nodes if node.for_advice is not None]
    # After --offline, the advised command is the first to read the nodes, and its plan checks for an open run.
    return bool(nodes) and not facts.is_config_only and not any(_was_read(node, RUN_A_CHANGE) for node in nodes)


def _was_read(node: NodeFacts, need: AdviceNeed) -> bool:
    values = [node.values.get(section.name) for section in need.sections]
    has_failed = any(isinstance(value, Seen) and value.problem for value in values)
    return node.sections.issuperset(need.sections) and not has_failed
