"""Pre-checks for joining nodes to a cluster or creating one. A fact that could not be read counts as a blocker.

``cluster.preflight`` shows these findings, and ``cluster.create`` and ``cluster.join`` are gated by them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section
from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.core.finding import Finding
from pvefleet.core.findings.preflight import (
    ALREADY_A_MEMBER,
    CLUSTER_HAS_QDEVICE,
    CLUSTER_INCOMPLETE,
    CLUSTER_MAY_EXIST,
    CLUSTER_NAME_TAKEN,
    CLUSTER_WITHOUT_QUORUM,
    CLUSTER_WOULD_LOSE_QUORUM,
    IN_CLUSTER_BUT_OFFLINE,
    JOIN_INCOMPLETE,
    MEMBERS_LINK_DOWN,
    NO_CLUSTER_YET,
    NO_QUORUM_UNTIL_SECOND_NODE,
    NO_SUCH_CLUSTER,
    NODE_FACTS_UNREAD,
    NODELIST_BEING_CHANGED,
)
from pvefleet.facts.observation import ProblemKind, Seen, describe_unread
from pvefleet.facts.quorum.corosync import ConfFile
from pvefleet.features.corosync.link_edit import link_addresses, link_numbers
from pvefleet.features.guests.placement.transfer_fit import transfer_network_findings
from pvefleet.features.membership import preflight_network, preflight_node
from pvefleet.features.membership.former_guests import former_guest_findings
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.network.links import link_findings, link_rows
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.reinstalled import reinstalled_nodes
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.nodes.standing import Standing, cluster_conf, nodes_of_unknown_standing, restrict_to_nodelist
from pvefleet.model.quorum.authkeys import authkey_findings
from pvefleet.model.quorum.expected_votes import main_quorum_status
from pvefleet.model.quorum.qdevice import configured_qdevice_votes


def preflight_findings(
    cluster: Cluster,
    *,
    joiners: Sequence[Candidate],
    pairs: Pairs | None = None,
    returning: Sequence[Candidate] = (),
) -> Iterator[Finding]:
    """Yield the findings for joining *joiners*, one at a time, to the cluster under which hosts.toml lists them.

    A node that belongs to another cluster is reported by :mod:`.model.nodes.identity`, which every plan includes.

    Args:
        cluster: all of that cluster's nodes in hosts.toml.
        joiners: the nodes to join, in order. Nodes that already belong to the cluster get no further checks.
        pairs: the connectivity test results. None if the test was not run; connectivity is then not checked.
        returning: nodes that return to the cluster before the joiners. The caller checks them.
    """
    record = cluster_conf(cluster)
    if record is None:
        message = f"cluster {cluster.name} was not found on any node that could be read"
        first = next((node.name for node in cluster.nodes if node.name not in {joiner.name for joiner in joiners}), "")
        yield NO_SUCH_CLUSTER.finding(cluster.name, message, node=first or joiners[0].name)
        return
    pending = []
    for joiner in joiners:
        state = cluster.standing_of(joiner.name)
        if state is Standing.MEMBER:
            yield ALREADY_A_MEMBER.finding(joiner.name, f"{joiner.name} is already a member of cluster {cluster.name}")
        elif state is Standing.AWAY:
            yield IN_CLUSTER_BUT_OFFLINE.finding(
                joiner.name, f"{joiner.name} already belongs to cluster {cluster.name}, but is offline in corosync"
            )
        else:
            pending.append(joiner)
    if not pending:
        return
    # The join first removes stale nodelist entries, so check everything else against the resulting nodelist.
    listed = [joiner.name for joiner in pending if cluster.standing_of(joiner.name) is Standing.HALF_JOINED]
    yield from (_stale_entry_finding(cluster, name) for name in listed)
    cluster = without_nodelist_entries(cluster, listed)
    record = cluster_conf(cluster) or record
    cluster_facts = restrict_to_nodelist(cluster)
    yield from _cluster_findings(cluster_facts, record.conf, pending, returning)
    links = {link: link_addresses(record.conf, link) for link in link_numbers(record.conf)}
    yield from _joiner_findings(cluster, pending, cluster_facts.responding_nodes, links)
    for member in cluster_facts.responding_nodes[:1]:
        for joiner in pending:
            yield from transfer_network_findings(cluster, member.name, joiner.name)
    if pairs is not None:
        yield from preflight_network.network_findings(cluster, pairs, [joiner.name for joiner in pending])


def _stale_entry_finding(cluster: Cluster, name: str) -> Finding:
    """Return the finding for a node that is in the nodelist but has no cluster configuration."""
    is_separated = name in separated_nodes(cluster)
    if not is_separated and name not in reinstalled_nodes(cluster):
        message = f"{name} is in the nodelist of cluster {cluster.name}, but has not completed its join"
        return JOIN_INCOMPLETE.finding(name, message)
    cause = "separated" if is_separated else "reinstalled"
    message = f"{name} was {cause}: it is in the nodelist of cluster {cluster.name}, but must join again"
    # A plain join is refused until the finding about the node's guests is accepted, so both give the same advice.
    node = cluster.node(name)
    guests = next(former_guest_findings(cluster, node, restrict_to_nodelist(cluster).responding_nodes), None)
    if is_separated:
        guests = next(preflight_node.own_guest_findings(cluster, node), guests)
    finding = JOIN_INCOMPLETE.finding(name, message)
    return finding.with_advice(guests.advice) if guests else finding


def _cluster_findings(
    cluster_facts: Cluster, conf: CorosyncConf, joiners: Sequence[Candidate], returning: Sequence[Candidate]
) -> Iterator[Finding]:
    """Yield why the cluster cannot accept *joiners*: it is incomplete, would lose quorum, or is being changed.

    *cluster_facts* holds the facts of the cluster's nodes only. The votes of the returning nodes in *returning* are
    counted.
    """
    main = cluster_facts.membership.main
    if main is None or not main.quorate:
        problem = "is not quorate" if main else "may not be quorate: no member reported its quorum status"
        yield CLUSTER_WITHOUT_QUORUM.finding(cluster_facts.cluster, f"cluster {cluster_facts.cluster} {problem}")
        return
    # Additional nodelist entries have their own findings: an incomplete join, or a node missing from hosts.toml.
    checks = (
        (cluster_health.all_nodes_are_members, cluster_health.all_run_same_config)
        if len(cluster_facts.nodes) == len(conf.nodes)
        else ()
    )
    for check in checks:
        verdict = check(cluster_facts)
        if not verdict.met:
            message = f"cluster {cluster_facts.cluster} is not ready for a join: {verdict.why}"
            yield CLUSTER_INCOMPLETE.finding(cluster_facts.cluster, message)
            return
    if conf.qdevice is not None:
        # The QDevice's votes were configured for the number of nodes before the join.
        message = (
            f"cluster {cluster_facts.cluster} has a QDevice ({conf.qdevice.host}), which must be removed for the join"
        )
        joiner_names = ",".join(joiner.name for joiner in joiners)
        yield CLUSTER_HAS_QDEVICE.finding(cluster_facts.cluster, message, nodes=joiner_names)
    yield from _quorum_findings(cluster_facts, conf, joiners, returning)
    peers = cluster_facts.membership
    for down in link_findings(peers, link_rows(cluster_facts, peers)):
        # A join needs only the newcomer's links, so this is not a risk that the operator must accept.
        yield MEMBERS_LINK_DOWN.finding(down.subject, down.message, down.evidence)
    yield from _authkey_findings(cluster_facts)
    files = cluster_facts.answers(lambda node: node.cluster_files)
    if locked := [name for name, state in files.items() if state.locked]:
        evidence = [f"lock found on {', '.join(locked)}"]
        message = "corosync.conf is locked: another process is changing the nodelist"
        yield NODELIST_BEING_CHANGED.finding(cluster_facts.cluster, message, evidence)


def _quorum_findings(
    cluster_facts: Cluster, conf: CorosyncConf, joiners: Sequence[Candidate], returning: Sequence[Candidate]
) -> Iterator[Finding]:
    """Yield a finding if the members lack quorum between the nodelist change and the newcomer coming online."""
    view = main_quorum_status(cluster_facts)
    if view is None:
        return
    returning_votes = sum(candidate.votes for candidate in returning)
    present = view.total_votes + returning_votes
    expected = sum(node.votes for node in conf.nodes) + (configured_qdevice_votes(conf) or 0) + returning_votes
    for index, joiner in enumerate(joiners):
        needed = (expected + joiner.votes) // 2 + 1
        if present < needed:
            first = len(conf.nodes) + len(returning) + index == 1
            message = (
                f"cluster {cluster_facts.cluster} will not be quorate until {joiner.name} is online: "
                f"{present} of {needed} required votes"
            )
            yield (NO_QUORUM_UNTIL_SECOND_NODE if first else CLUSTER_WOULD_LOSE_QUORUM).finding(joiner.name, message)
        present, expected = present + joiner.votes, expected + joiner.votes


def _authkey_findings(cluster_facts: Cluster) -> Iterator[Finding]:
    keys = {}
    for node in cluster_facts.responding_nodes:
        authkey = node.authkey
        if authkey.is_read or authkey.kind is ProblemKind.ABSENT:
            keys[node.name] = authkey.or_else("none")
        # The engine reports a timeout, because a join depends on this source.
        elif authkey.was_polled and authkey.kind is not ProblemKind.TIMED_OUT:
            yield NODE_FACTS_UNREAD.finding(node.name, describe_unread(authkey, node.name))
    yield from authkey_findings(cluster_facts.cluster, keys)


def _joiner_findings(
    cluster: Cluster,
    joiners: Sequence[Candidate],
    member_facts: Sequence[ClusterNode],
    links: dict[int, dict[str, str]],
) -> Iterator[Finding]:
    """Yield the findings for each of *joiners*, treating the joiners before it as members."""
    cluster_nodes = list(member_facts)
    for joiner in joiners:
        yield from preflight_node.candidate_findings(cluster, joiner)
        yield from preflight_node.compatibility_findings(cluster, joiner, cluster_nodes, links)
        cluster_nodes += [node for node in cluster.responding_nodes if node.name == joiner.name]
        for link, address in joiner.links:
            if link in links:
                links[link][joiner.name] = address


def create_findings(cluster: Cluster, *, founder: Candidate, joiners: Sequence[Candidate] = ()) -> Iterator[Finding]:
    """Yield the findings for creating a cluster on *founder*. The node may have guests, because it keeps them.

    *joiners* are the nodes that will join afterwards. They are checked separately.
    """
    if cluster_conf(cluster) is not None:
        member_names = ", ".join(node.name for node in restrict_to_nodelist(cluster).nodes)
        message = f"a cluster named {cluster.name} already exists"
        yield CLUSTER_NAME_TAKEN.finding(cluster.name, message, [f"members: {member_names}"], node=founder.name)
    else:
        checked = {founder.name, *(joiner.name for joiner in joiners)}
        for name in nodes_of_unknown_standing(cluster):
            if name not in checked:
                message = f"could not determine whether {name} is already in a cluster named {cluster.name}"
                yield CLUSTER_MAY_EXIST.finding(name, message)
    yield from preflight_node.candidate_findings(cluster, founder, may_have_guests=True)


def new_cluster_findings(cluster: Cluster, *, candidates: Sequence[Candidate], pairs: Pairs) -> Iterator[Finding]:
    """Yield the findings for forming a cluster from standalone *candidates*. The first of them is the founder."""
    founder, *joiners = candidates
    if not nodes_of_unknown_standing(cluster):
        message = f"cluster {cluster.name} does not exist yet"
        yield NO_CLUSTER_YET.finding(founder.name, message, cluster=cluster.name)
    yield from create_findings(cluster, founder=founder, joiners=joiners)
    first = [node for node in cluster.responding_nodes if node.name == founder.name]
    links = {link: {founder.name: address} for link, address in founder.links}
    yield from _joiner_findings(cluster, joiners, first, links)
    # Use the same subjects as the later joins, so that a risk accepted now has the same identifier then.
    yield from preflight_network.network_findings(cluster, pairs, [joiner.name for joiner in joiners])


def without_nodelist_entries(cluster: Cluster, names: Collection[str]) -> Cluster:
    """Return *cluster* as it will be once the nodes *names* have left the nodelist, with quorum recalculated."""
    record = cluster_conf(cluster)
    if record is None or not names:
        return cluster
    removed = {node.pve_name for node in cluster.nodes if node.name in names}
    votes = sum(node.votes for node in record.conf.nodes if node.name in removed)

    def conf(seen: Seen[ConfFile]) -> Seen[ConfFile]:
        if not seen.is_read:
            return seen
        nodelist = seen.value.conf.section("nodelist")
        staying = [
            item
            for item in nodelist.items
            if not (isinstance(item, Section) and item.name == "node" and item.get("name") in removed)
        ]
        shorter = seen.value.conf.with_section(replace(nodelist, items=tuple(staying)))
        return seen.with_value(replace(seen.value, conf=shorter))

    def quorum(seen: Seen[QuorumStatus]) -> Seen[QuorumStatus]:
        status = seen.or_none
        if status is None:
            return seen
        expected = status.expected_votes - votes
        threshold = expected // 2 + 1
        quorate = status.quorate or status.total_votes >= threshold
        return seen.with_value(replace(status, expected_votes=expected, quorum=threshold, quorate=quorate))

    nodes = (
        replace(
            node,
            conf_cluster_file=conf(node.conf_cluster_file),
            conf_running_file=conf(node.conf_running_file),
            quorum=quorum(node.quorum),
        )
        for node in cluster.nodes
    )
    return replace(cluster, nodes=tuple(nodes))
