"""Give the findings about a split or a lost quorum the fix for their cause, if the missing nodes are alive."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import NextStep, pvefleet_step, remark
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.core.findings.config import AUTHKEYS_DIFFER, CONF_FAILS_RESTART, CONF_VERSIONS_DIFFER
from pvefleet.core.findings.links import LINK_DOWN
from pvefleet.core.findings.network import NODE_CUT_OFF, OWN_ADDRESS_MISSING
from pvefleet.core.findings.quorum import CLUSTER_PARTITIONED, COROSYNC_NOT_RUNNING, QUORUM_LOST, SPLIT_BRAIN
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.isolation import ISOLATION, probe_of
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.membership import Partition, membership, own_conf
from pvefleet.model.network.isolation import isolation_findings
from pvefleet.model.nodes.unreachable import did_host_respond, unreachable_node_findings
from pvefleet.model.quorum.config_consistency import foreign_node_findings
from pvefleet.model.quorum.state import booting_findings, corosync_findings, split_brain_findings

FILE_FAULTS = (AUTHKEYS_DIFFER, CONF_FAILS_RESTART, CONF_VERSIONS_DIFFER)
DEAD_NETWORK = (LINK_DOWN, NODE_CUT_OFF, OWN_ADDRESS_MISSING)
_LOGIN_FAILURES = (UnreachableReason.AUTH_REJECTED, UnreachableReason.AUTH_TIMEOUT, UnreachableReason.NOT_ROOT)
_ASK_STATUS = (
    remark("{subject} is running, so do not force quorum"),
    pvefleet_step("Find out why it is not connected", TaskCall("cluster.status")),
)


def with_common_cause(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with the cause and its fix, if the absence of a live node explains it.

    This replaces every advice to force quorum, which would be refused. A second call changes nothing.
    """
    if finding.code in (QUORUM_LOST, CLUSTER_PARTITIONED) or any(map(_forces_quorum, finding.advice)):
        cause = next(iter(_causes(facts)), None)
    elif finding.code in FILE_FAULTS:
        cause = next((cause for cause in _causes(facts) if cause.code in (finding.code, SPLIT_BRAIN)), None)
    elif finding.code == COROSYNC_NOT_RUNNING:
        # A fault of the node's network comes first, because the file is copied over that network.
        own = [cause for cause in _causes(facts) if cause.subject == finding.subject]
        cause = own[0] if any(cause.code in FILE_FAULTS for cause in own) else None
    else:
        return finding
    if cause is None:
        return finding
    lines = (f"cause: {cause.message}", *cause.evidence) if cause.message else ()
    evidence = dict.fromkeys((*finding.evidence, *lines))
    # The search for suspects prefers the files that the errors name.
    errors = dict.fromkeys((*finding.failure.errors, *lines)) if finding.failure else {}
    failure = finding.failure and replace(finding.failure, errors=tuple(errors))
    return replace(finding, evidence=tuple(evidence), failure=failure).with_advice(cause.advice)


def _forces_quorum(step: NextStep) -> bool:
    return step.task == "cluster.expected" and "--restore" not in step.arguments


@cached_per_facts
def _causes(facts: ClusterFacts) -> Sequence[Finding]:
    """Return why live nodes are outside the main partition, in the order of repair. An unknown cause has no message."""
    members = membership(facts)
    main = members.main
    if main is None:
        return ()
    absent = [
        node
        for node in facts.nodes
        if (peer := members.by_name(node.name)) and node.name not in main.viewers and _is_alive(node)
        if node.quorum.or_none or peer.nodeid not in main.members
    ]
    if not absent:
        return ()
    unknown = CLUSTER_PARTITIONED.finding(absent[0].name, "", fix=_ASK_STATUS)
    if split_brain := next(split_brain_findings(facts), None):
        return [replace(split_brain, evidence=())]
    if not any(ISOLATION in node.sections for node in facts.nodes):
        return [unknown]
    inside = [node for node in facts.nodes if node.name in main.viewers]
    causes = [*(_with_spare_network(facts, cause) for cause in _diagnosed_causes(facts, main, inside, absent)), unknown]
    return [_with_comparison_first(cause) for cause in causes] if _may_overwrite(main, inside, absent) else causes


def _is_alive(node: NodeFacts) -> bool:
    error = node.error
    if isinstance(error, Unreachable):
        return error.reason in _LOGIN_FAILURES or did_host_respond(error)
    return error is None


def _diagnosed_causes(
    facts: ClusterFacts, main: Partition, inside: Sequence[NodeFacts], absent: Sequence[NodeFacts]
) -> Iterator[Finding]:
    # A healthy cluster does not pay for loading the firewall and network analysis.
    from pvefleet.model.quorum.split_causes import find_causes

    members, names = membership(facts), {node.name for node in absent}
    foreign = list(foreign_node_findings(facts))
    booting = booting_findings(with_advice_facts(facts).node(node.name) for node in absent)
    exempt = {finding.subject for finding in (*foreign, *booting)}
    # These causes are reported as findings of their own, so their evidence is not repeated.
    before = (*isolation_findings(facts), *foreign)
    after = (*corosync_findings(facts), *unreachable_node_findings(facts, members), *booting)
    yield from (replace(finding, evidence=()) for finding in before)
    if exempt.isdisjoint(main.viewers):
        yield from find_causes(main, inside, [node for node in absent if own_conf(node) and node.name not in exempt])
    yield from (replace(finding, evidence=()) for finding in after if finding.subject in names)


def _with_spare_network(facts: ClusterFacts, cause: Finding) -> Finding:
    from pvefleet.model.network.spare_network import spare_network_fix

    if cause.code not in DEAD_NETWORK:
        return cause
    return cause.with_advice(
        (*cause.advice, *(step for step in spare_network_fix(facts) if step.command not in cause.commands))
    )


def _may_overwrite(main: Partition, inside: Sequence[NodeFacts], absent: Sequence[NodeFacts]) -> bool:
    """Check that an absent node may have a higher version of /etc/pve than the quorate partition. It would prevail."""

    def version(node: NodeFacts) -> int | None:
        probe = probe_of(node)
        return probe.database_version if probe else None

    current = max((found for node in inside if (found := version(node)) is not None), default=-1)
    versions = (version(node) for node in absent if own_conf(node))
    return main.quorate and any(found is None or found > current for found in versions)


def _with_comparison_first(cause: Finding) -> Finding:
    warning = remark("A node without quorum may overwrite the cluster's /etc/pve as it rejoins")
    compare = pvefleet_step("First compare the copies", TaskCall("cluster.compare"))
    return cause.with_advice((warning, compare, *cause.advice))
