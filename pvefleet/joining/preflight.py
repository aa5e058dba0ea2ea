"""What speaks against nodes joining a cluster, or against one beginning it. What was not seen speaks against it.

The same findings are shown by ``cluster.preflight`` and gate ``cluster.create`` and ``cluster.join``.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from parsers.corosync_conf import CorosyncConf, Section
from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.cluster import cluster_health
from pvefleet.cluster.authkeys import authkey_findings
from pvefleet.cluster.links import link_findings, link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.preflight import Candidate, Pairs, Standing
from pvefleet.cluster.qdevice import device_votes
from pvefleet.cluster.standing_checks import cluster_conf, members, silent, standing
from pvefleet.core.finding import Finding
from pvefleet.corosync.link_edit import link_addresses, link_numbers
from pvefleet.facts.cluster_facts import ClusterFacts, ConfFile, NodeFacts
from pvefleet.facts.observation import Seen
from pvefleet.findings.preflight import (
    ALREADY_A_MEMBER,
    AWAY_FROM_ITS_CLUSTER,
    CLUSTER_HAS_QDEVICE,
    CLUSTER_INCOMPLETE,
    CLUSTER_MAYBE_THERE,
    CLUSTER_NAME_TAKEN,
    CLUSTER_WITHOUT_QUORUM,
    CLUSTER_WOULD_LOSE_QUORUM,
    JOIN_BROKE_OFF,
    MEMBERS_LINK_DOWN,
    NO_CLUSTER_YET,
    NO_QUORUM_UNTIL_SECOND,
    NO_SUCH_CLUSTER,
    NODELIST_BEING_CHANGED,
)
from pvefleet.joining import preflight_node, preflight_pairs


def findings(
    facts: ClusterFacts,
    *,
    joiners: Sequence[Candidate],
    pairs: Pairs | None = None,
    before: Sequence[Candidate] = (),
) -> Iterator[Finding]:
    """Yield what speaks against *joiners* joining the cluster that hosts.toml lists them under, one after another.

    A node of another cluster is a finding of :mod:`pvefleet.cluster.identity`, which every plan has anyway.

    Args:
        facts: every node of that cluster in hosts.toml, with PREFLIGHT.
        joiners: in their order. Those that the cluster has already are judged no further.
        pairs: None: the nodes were not asked whom they reach, and that is not judged.
        before: who is back in the cluster before them, and is judged elsewhere.
    """
    record = cluster_conf(facts)
    if record is None:
        message = f"cluster {facts.cluster} was not found on any node that could be read"
        first = next((node.name for node in facts.nodes if node.name not in {one.name for one in joiners}), "")
        yield NO_SUCH_CLUSTER.finding(facts.cluster, message, node=first or joiners[0].name)
        return
    coming = []
    for joiner in joiners:
        how = standing(facts, joiner.name)
        if how is Standing.MEMBER:
            yield ALREADY_A_MEMBER.finding(joiner.name, f"{joiner.name} is already a member of cluster {facts.cluster}")
        elif how is Standing.AWAY:
            yield AWAY_FROM_ITS_CLUSTER.finding(
                joiner.name, f"{joiner.name} already belongs to cluster {facts.cluster}, but is offline in corosync"
            )
        else:
            coming.append(joiner)
    if not coming:
        return
    # A join takes them out of the nodelist first: all else is judged by how things are then.
    listed = [joiner.name for joiner in coming if standing(facts, joiner.name) is Standing.HALF_JOINED]
    for name in listed:
        message = f"{name} is in the nodelist of cluster {facts.cluster}, but has not completed its join"
        yield JOIN_BROKE_OFF.finding(name, message)
    facts = unlisted(facts, listed)
    record = cluster_conf(facts) or record
    inside = members(facts)
    yield from _of_the_cluster(inside, record.conf, coming, before)
    links = {link: dict(link_addresses(record.conf, link)) for link in link_numbers(record.conf)}
    yield from _one_after_another(facts, coming, inside.responding_nodes, links)
    if pairs is not None:
        yield from preflight_pairs.findings(facts, pairs, [joiner.name for joiner in coming])


def _of_the_cluster(
    inside: ClusterFacts, conf: CorosyncConf, joiners: Sequence[Candidate], before: Sequence[Candidate]
) -> Iterator[Finding]:
    """Yield why the cluster could not take *joiners* in: it is not whole, would lose quorum, or somebody else changes
    it.

    *inside* are the facts of its own nodes alone. Who is back *before* the joiners counts then.
    """
    main = membership(inside).main
    if main is None or not main.quorate:
        problem = "is not quorate" if main else "may not be quorate: no member reported its quorum status"
        yield CLUSTER_WITHOUT_QUORUM.finding(inside.cluster, f"cluster {inside.cluster} {problem}")
        return
    # Whom the nodelist has beyond these is a finding of its own: half joined, or missing in hosts.toml.
    checks = (
        (cluster_health.all_nodes_are_members, cluster_health.one_config)
        if len(inside.nodes) == len(conf.nodes)
        else ()
    )
    for check in checks:
        verdict = check(inside)
        if not verdict.met:
            message = f"cluster {inside.cluster} is not ready for a join: {verdict.why}"
            yield CLUSTER_INCOMPLETE.finding(inside.cluster, message)
            return
    if conf.qdevice is not None:
        # Its votes are for another number of nodes once somebody has joined.
        message = f"cluster {inside.cluster} has a QDevice ({conf.qdevice.host}), which must be removed for the join"
        coming = ",".join(joiner.name for joiner in joiners)
        yield CLUSTER_HAS_QDEVICE.finding(inside.cluster, message, nodes=coming)
    yield from _votes(inside, conf, joiners, before)
    peers = membership(inside)
    for down in link_findings(peers, link_rows(inside, peers)):
        # A join needs the newcomer's links alone: this one is no risk that had to be accepted.
        yield MEMBERS_LINK_DOWN.finding(down.subject, down.message, down.evidence)
    yield from _authkeys(inside)
    files = {node.name: node.preflight.files.value for node in inside.responding_nodes if node.preflight}
    if any(one.locked for one in files.values() if one):
        evidence = [f"lock found on {', '.join(name for name, one in files.items() if one and one.locked)}"]
        message = "corosync.conf is locked: another process is changing the nodelist"
        yield NODELIST_BEING_CHANGED.finding(inside.cluster, message, evidence)


def _votes(
    inside: ClusterFacts, conf: CorosyncConf, joiners: Sequence[Candidate], before: Sequence[Candidate]
) -> Iterator[Finding]:
    """Between the new nodelist and the newcomer's first sign of life, those who are there have to be enough."""
    main = membership(inside).main
    view = next((node.quorum.value for node in inside.responding_nodes if main and node.name in main.viewers), None)
    if view is None:
        return
    back = sum(one.votes for one in before)
    present = view.total_votes + back
    expected = sum(node.votes for node in conf.nodes) + (device_votes(conf) or 0) + back
    for at, joiner in enumerate(joiners):
        needed = (expected + joiner.votes) // 2 + 1
        if present < needed:
            first = len(conf.nodes) + len(before) + at == 1
            message = (
                f"cluster {inside.cluster} will not be quorate until {joiner.name} is online: "
                f"{present} of {needed} required votes"
            )
            yield (NO_QUORUM_UNTIL_SECOND if first else CLUSTER_WOULD_LOSE_QUORUM).finding(joiner.name, message)
        present, expected = present + joiner.votes, expected + joiner.votes


def _authkeys(inside: ClusterFacts) -> Iterator[Finding]:
    keys = {node.name: node.preflight.authkey.value or "none" for node in inside.responding_nodes if node.preflight}
    yield from authkey_findings(inside.cluster, keys)


def _one_after_another(
    facts: ClusterFacts, joiners: Sequence[Candidate], inside: Sequence[NodeFacts], links: dict[int, dict[str, str]]
) -> Iterator[Finding]:
    """Yield what speaks against each of *joiners* when its turn comes: those before it are inside then."""
    there = list(inside)
    for joiner in joiners:
        yield from preflight_node.findings(facts, joiner)
        yield from preflight_node.beside(facts, joiner, there, links)
        there += [node for node in facts.responding_nodes if node.name == joiner.name]
        for link, address in joiner.links:
            if link in links:
                links[link][joiner.name] = address


def founding(facts: ClusterFacts, *, founder: Candidate, joiners: Sequence[Candidate] = ()) -> Iterator[Finding]:
    """Yield what speaks against *founder* beginning a cluster. It may have guests: it keeps them.

    *joiners* are to join it then, and are judged by themselves.
    """
    if cluster_conf(facts) is not None:
        inside = ", ".join(node.name for node in members(facts).nodes)
        message = f"a cluster named {facts.cluster} already exists"
        yield CLUSTER_NAME_TAKEN.finding(facts.cluster, message, [f"members: {inside}"], node=founder.name)
    else:
        judged = {founder.name, *(one.name for one in joiners)}
        for name in silent(facts):
            if name not in judged:
                message = f"could not determine whether {name} is already in a cluster named {facts.cluster}"
                yield CLUSTER_MAYBE_THERE.finding(name, message)
    yield from preflight_node.findings(facts, founder, may_have_guests=True)


def gathering(facts: ClusterFacts, *, candidates: Sequence[Candidate], pairs: Pairs) -> Iterator[Finding]:
    """Yield what speaks against making a cluster of *candidates*, none of which is in one: the first would begin it."""
    founder, *joiners = candidates
    if not silent(facts):
        message = f"cluster {facts.cluster} does not exist yet"
        yield NO_CLUSTER_YET.finding(founder.name, message, cluster=facts.cluster)
    yield from founding(facts, founder=founder, joiners=joiners)
    first = [node for node in facts.responding_nodes if node.name == founder.name]
    links = {link: {founder.name: address} for link, address in founder.links}
    yield from _one_after_another(facts, joiners, first, links)
    # As the joins will see it: a risk that is accepted now is the same one then.
    yield from preflight_pairs.findings(facts, pairs, [one.name for one in joiners])


def unlisted(facts: ClusterFacts, names: Collection[str]) -> ClusterFacts:
    """Return the cluster as it will be once these nodes are out of its nodelist, with the quorum of then."""
    record = cluster_conf(facts)
    if record is None or not names:
        return facts
    gone = {node.pve_name for node in facts.nodes if node.name in names}
    votes = sum(node.votes for node in record.conf.nodes if node.name in gone)

    def conf(seen: Seen[ConfFile]) -> Seen[ConfFile]:
        if seen.value is None:
            return seen
        nodelist = seen.value.conf.section("nodelist")
        staying = [
            item
            for item in nodelist.items
            if not (isinstance(item, Section) and item.name == "node" and item.get("name") in gone)
        ]
        shorter = seen.value.conf.with_section(replace(nodelist, items=tuple(staying)))
        return replace(seen, value=replace(seen.value, conf=shorter))

    def quorum(seen: Seen[QuorumStatus]) -> Seen[QuorumStatus]:
        status = seen.value
        if status is None:
            return seen
        expected = status.expected_votes - votes
        enough = expected // 2 + 1
        quorate = status.quorate or status.total_votes >= enough
        return replace(seen, value=replace(status, expected_votes=expected, quorum=enough, quorate=quorate))

    nodes = (
        replace(
            node,
            conf_cluster_file=conf(node.conf_cluster_file),
            conf_running_file=conf(node.conf_running_file),
            quorum=quorum(node.quorum),
        )
        for node in facts.nodes
    )
    return replace(facts, nodes=tuple(nodes))
