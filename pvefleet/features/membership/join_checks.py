"""Findings and gates for a join: whether it may start, and whether every member sees the new node.

``pvecm add`` exits 0 even when it fails. The status of the detached task therefore only decides whether to keep
waiting. Success is decided by the membership that the cluster nodes report.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.joining import JOIN_WILL_RESUME, LOGIN_PUBLIC_KEY_UNKNOWN, ONLY_MEMBER_MAY_SELF_FENCE
from pvefleet.core.grouping import grouped
from pvefleet.features.membership import preflight, preflight_network, preflight_node, removal
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.reinstalled import reinstalled_nodes
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.standing import Standing, restrict_to_nodelist
from pvefleet.model.runs.detached_tasks import task_on
from pvefleet.model.verdict import MET, Verdict, failed_permanently, first_unmet, unmet

JOIN_TASK = "join"
"""Name of the detached task on the joining node."""

_INTERRUPTED_STATES = (Standing.HALF_JOINED, Standing.AWAY)
"""States of a node whose join was interrupted. Such a join is repaired, not refused."""


def join_findings(
    cluster: Cluster, joiners: Sequence[Candidate], pairs: Pairs | None, *, login: str
) -> Iterator[Finding]:
    """Yield the findings for joining *joiners* in order. Leftovers of an interrupted join do not block it.

    *login* is the public key that pvefleet logs in with, or empty if unknown.
    """
    pending = pending_joiners(cluster, joiners)
    if pending and not login:
        names = ", ".join(joiner.name for joiner in pending)
        message = f"could not determine the public SSH key that is used to log in to {names}"
        yield LOGIN_PUBLIC_KEY_UNKNOWN.finding(pending[0].name, message)
    if pending:
        yield from sole_member_watchdog_findings(restrict_to_nodelist(cluster))
    interrupted = [joiner for joiner in joiners if cluster.standing_of(joiner.name) in _INTERRUPTED_STATES]
    if not interrupted:
        yield from preflight.preflight_findings(cluster, joiners=joiners, pairs=pairs)
        return
    for joiner in interrupted:
        half_joined = cluster.standing_of(joiner.name) is Standing.HALF_JOINED
        state = "does not have the cluster configuration" if half_joined else "is offline in corosync"
        message = f"the join of {joiner.name} is incomplete: the node is in the nodelist, but {state}"
        if joiner.name in reinstalled_nodes(cluster):
            message = f"{joiner.name} was reinstalled: the join replaces its old nodelist entry"
        elif joiner.name in separated_nodes(cluster):
            message = f"{joiner.name} was separated: the join replaces its old nodelist entry"
        yield JOIN_WILL_RESUME.finding(joiner.name, message)
    # Evaluate the joins as they will run: nodes that have the cluster configuration are completed first, and the other
    # interrupted nodes are removed from the nodelist.
    returning = [joiner for joiner in joiners if cluster.standing_of(joiner.name) is Standing.AWAY]
    cleaned_facts = preflight.without_nodelist_entries(cluster, [joiner.name for joiner in interrupted])
    yield from preflight.preflight_findings(
        cleaned_facts,
        joiners=[joiner for joiner in joiners if joiner not in returning],
        pairs=pairs,
        returning=returning,
    )
    for joiner in returning:
        # The node has the cluster's /etc/pve, so it also sees the cluster's guests.
        yield from preflight_node.candidate_findings(cluster, joiner, may_have_guests=True)
    if pairs is not None and returning:
        # A network fault may have interrupted the join, in which case the retry would hang too.
        yield from preflight_network.network_findings(cluster, pairs, [joiner.name for joiner in returning])


def sole_member_watchdog_findings(cluster_facts: Cluster) -> Iterator[Finding]:
    """Yield a finding if the only member would self-fence should the second node fail to come up.

    *cluster_facts* holds the cluster's nodes only or, if the cluster does not exist yet, the founding node.
    """
    if len(cluster_facts.nodes) == 1 and cluster_health.armed_nodes(cluster_facts):
        name = cluster_facts.nodes[0].name
        yield ONLY_MEMBER_MAY_SELF_FENCE.finding(
            name, f"the HA watchdog of {name} is armed, and the cluster temporarily loses quorum during the join"
        )


def pending_joiners(cluster: Cluster, joiners: Sequence[Candidate]) -> tuple[Candidate, ...]:
    """Return the joiners that are not working members yet, or that have no node certificate."""
    return tuple(
        joiner
        for joiner in joiners
        if not (
            is_working_member(cluster, node=joiner.name).met and has_node_certificate(cluster, node=joiner.name).met
        )
    )


def unreachable_apis(cluster: Cluster, joiners: Sequence[Candidate], pairs: Pairs | None) -> dict[str, list[str]]:
    """Map each node whose API port is unreachable to the joiners that cannot reach it and are not yet admitted."""
    not_admitted = {
        joiner.name for joiner in pending_joiners(cluster, joiners) if not is_admitted(cluster, node=joiner.name).met
    }
    blocked = [pair for pair in pairs.all if pair.api is False] if pairs else []
    return grouped((pair.target, pair.source) for pair in blocked if pair.source in not_admitted)


def join_prechecks_pass(cluster: Cluster, *, joiner: Candidate, accepted: Collection[str]) -> Verdict:
    """Repeat the pre-checks for *joiner* just before its join. *accepted* lists accepted risks as ``CODE:SUBJECT``."""
    for finding in preflight.preflight_findings(cluster, joiners=(joiner,)):
        is_accepted = finding.acceptable and f"{finding.code}:{finding.subject}" in accepted
        if not is_accepted and (finding.acceptable or finding.severity is Severity.CRITICAL):
            return unmet(f"{finding.message} [{finding.code}]")
    return MET


def has_no_stale_entry(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* has no stale nodelist entry: listed, but in no cluster and with no join running."""
    if cluster.standing_of(node) is Standing.HALF_JOINED and no_join_running(cluster, node=node).met:
        return unmet(f"{node} is in the corosync nodelist, but has no cluster configuration")
    return MET


def allows_qdevice_removal(cluster: Cluster, *, node: str, members: Collection[str]) -> Verdict:
    """Check that *node* does not block the removal of a QDevice, or that *members* no longer have a QDevice."""
    return MET if removal.is_qdevice_removed(cluster, staying=members).met else has_no_stale_entry(cluster, node=node)


def has_stale_entry(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is in the nodelist but reports being in no cluster, so it cannot be part of any quorum."""
    if has_no_stale_entry(cluster, node=node).met:
        return unmet(f"could not confirm that {node} is a standalone node with a stale nodelist entry")
    return MET


def is_admitted(cluster: Cluster, *, node: str, task: str = JOIN_TASK) -> Verdict:
    """Check that *node* is in the nodelist and has the cluster configuration; fail permanently if *task* failed."""
    node_facts = cluster.node(node)
    if not node_facts.responded:
        return unmet(f"{node} could not be read: {node_facts.error.message if node_facts.error else 'no response'}")
    if cluster.standing_of(node) in (Standing.MEMBER, Standing.AWAY):
        return MET
    task_state = task_on(cluster, node=node, task=task)
    if task_state is not None and task_state.failure:
        return failed_permanently(f"{node}: {task_state.failure}")
    return unmet(
        f"{node}: {task_state.last_line}" if task_state and task_state.last_line else f"{node} is not in a cluster yet"
    )


def join_has_settled(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the join got as far as it can unaided: *node* is a member, or has an outdated corosync.conf."""
    if has_outdated_conf(cluster, node=node):
        return MET
    verdict = is_full_member(cluster, node=node)
    if not verdict.met:
        return verdict
    task = task_on(cluster, node=node, task=JOIN_TASK)
    return unmet(f"{node}: {task.last_line}") if task and task.running else MET


def has_outdated_conf(cluster: Cluster, *, node: str) -> bool:
    """Return whether corosync refuses to run on *node* because corosync.conf changed during the join."""
    node_facts = cluster.node(node)
    own_conf = node_facts.conf_running_file.or_none
    files = cluster.answers(lambda peer: peer.conf_running_file).values()
    newest = max((file.conf.config_version for file in files), default=0)
    return own_conf is not None and not node_facts.quorum.is_read and own_conf.conf.config_version < newest


def is_full_member(facts: Cluster, *, node: str) -> Verdict:
    """Check that every member sees *node*, with quorum, all of its links, the same configuration and writable pmxcfs.

    Links between other nodes are ignored, because they may have been down before the join.
    """
    cluster = restrict_to_nodelist(facts)
    if node not in {member.name for member in cluster.nodes}:
        return unmet(f"{node} is not in the cluster yet")
    node_checks = (
        partial(cluster_health.all_links_connected, node=node),
        partial(cluster_health.is_pmxcfs_writable, node=node),
    )
    return first_unmet(
        (cluster_health.all_nodes_are_members, cluster_health.all_run_same_config, *node_checks), cluster
    )


def has_node_certificate(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* has a node certificate. The join discards the old one along with the node's /etc/pve."""
    return MET if cluster.node(node).api_fingerprint.or_none else unmet(f"{node} has no node certificate yet")


def login_works(cluster: Cluster, *, node: str) -> Verdict:
    """Check that a new SSH login to *node* succeeds."""
    error = cluster.login_error(node).value
    return unmet(f"a new SSH login to {node} failed: {error}") if error else MET


def keys_are_authorized(cluster: Cluster, *, node: str, through: str, keys: Collection[str]) -> Verdict:
    """Check that the cluster authorizes all *keys* (``TYPE BASE64``), or that *node* has already been admitted."""
    if is_admitted(cluster, node=node).met:
        return MET
    accepted = cluster.node(through).ssh_keys.value.accepted
    return MET if set(keys) <= accepted else unmet(f"the SSH keys for {node} are not authorized on {through} yet")


def key_is_revoked(cluster: Cluster, *, node: str, through: str, key: str) -> Verdict:
    """Check that the cluster does not authorize *key*, unless *node* is a working member."""
    if is_working_member(cluster, node=node).met:
        return MET
    accepted = cluster.node(through).ssh_keys.value.accepted
    return unmet(f"the SSH key of {node} is still authorized on {through}") if key in accepted else MET


def is_working_member(cluster: Cluster, *, node: str) -> Verdict:
    """Check that *node* is a working member: quorate, with writable pmxcfs, and seen by all quorate nodes.

    Such a node is not a leftover of a failed join, whatever other problems the cluster has.
    """
    node_facts, peer = cluster.node(node), cluster.membership.by_name(node)
    if peer is None or not node_facts.is_known_quorate:
        return unmet(f"{node} is not a quorate cluster member")
    missing_from = [
        viewer.name
        for viewer in restrict_to_nodelist(cluster).responding_nodes
        if (view := viewer.quorum.or_none)
        and view.quorate
        and peer.nodeid not in {member.nodeid for member in view.members}
    ]
    if missing_from:
        return unmet(f"{node} is not in the corosync membership of {missing_from[0]}")
    return cluster_health.is_pmxcfs_writable(cluster, node=node)


def is_member_or_unlisted(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the join has ended and that *node* is either a working member or not in the nodelist."""
    ended = no_join_running(cluster, node=node)
    return is_working_member(cluster, node=node) if ended.met and cluster.membership.by_name(node) else ended


def no_join_running(cluster: Cluster, *, node: str) -> Verdict:
    """Check that no join task is seen running on *node*. A node that has died passes."""
    task = task_on(cluster, node=node, task=JOIN_TASK)
    return unmet(f"the join of {node} is still running: {task.last_line}") if task and task.running else MET


def members_see_each_other(cluster: Cluster, *, others: Collection[str]) -> Verdict:
    """Check that the previous members, *others*, all see each other, so that no other partition can be quorate."""
    ids = {peer.name: peer.nodeid for peer in cluster.membership.peers}
    for name in others:
        view = cluster.node(name).quorum.value
        missing = [other for other in others if ids.get(other) not in {member.nodeid for member in view.members}]
        if missing:
            return unmet(f"the corosync membership of {name} does not include {', '.join(missing)}")
    return MET
