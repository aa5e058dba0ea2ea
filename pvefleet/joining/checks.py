"""A node on its way into a cluster: may it begin, has it been taken in, does everybody see it as a member?

``pvecm add`` exits 0 whatever became of it. So the task's own status tells whether to wait on, and the members' views
decide.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from pvefleet.cluster import cluster_health, removal
from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.membership import membership
from pvefleet.cluster.preflight import Candidate, Pairs, Standing
from pvefleet.cluster.standing_checks import members, standing
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, first_unmet, unmet
from pvefleet.core.finding import Finding, Severity
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.findings.joining import JOIN_TAKEN_UP, ONLY_MEMBER_MAY_RESET, OWN_KEY_UNKNOWN
from pvefleet.joining import preflight, preflight_node, preflight_pairs

TASK = "join"
"""Name of the detached task on the node that joins."""

_BROKEN = (Standing.HALF_JOINED, Standing.AWAY)
"""How a node stands whose join broke off: it is mended, and no reason to refuse."""


def findings(
    facts: ClusterFacts, joiners: Sequence[Candidate], pairs: Pairs | None, *, login: str
) -> Iterator[Finding]:
    """Yield what speaks against *joiners* joining, one after another; what a broken join has left is mended.

    *facts* are of every node of the cluster in hosts.toml, with PREFLIGHT and HA. *login* is our own public key; empty
    where it is not known.
    """
    coming = outside(facts, joiners)
    if coming and not login:
        names = ", ".join(one.name for one in coming)
        message = f"could not determine the public SSH key that is used to log in to {names}"
        yield OWN_KEY_UNKNOWN.finding(coming[0].name, message)
    if coming:
        yield from only_member_armed(members(facts))
    broken = [one for one in joiners if standing(facts, one.name) in _BROKEN]
    if not broken:
        yield from preflight.findings(facts, joiners=joiners, pairs=pairs)
        return
    for one in broken:
        half_joined = standing(facts, one.name) is Standing.HALF_JOINED
        state = "does not have the cluster configuration" if half_joined else "is offline in corosync"
        message = f"the join of {one.name} is incomplete: the node is in the nodelist, but {state}"
        yield JOIN_TAKEN_UP.finding(one.name, message)
    # Who has the cluster's files is finished first, and who has not leaves the nodelist. Each join is judged by that.
    back = [one for one in joiners if standing(facts, one.name) is Standing.AWAY]
    then = preflight.unlisted(facts, [one.name for one in broken])
    yield from preflight.findings(then, joiners=[one for one in joiners if one not in back], pairs=pairs, before=back)
    for one in back:
        # It has the cluster's files, and with them its guests.
        yield from preflight_node.findings(facts, one, may_have_guests=True)
    if pairs is not None and back:
        # What lies between the nodes may be why it broke off: then the next try would hang as well.
        yield from preflight_pairs.findings(facts, pairs, [one.name for one in back])


def only_member_armed(inside: ClusterFacts) -> Iterator[Finding]:
    """Yield that the only member would reset itself if the second one did not come up.

    *inside* are the facts of the cluster's own nodes alone, with HA; before there is one, of the node that begins it.
    """
    if len(inside.nodes) == 1 and cluster_health.armed_nodes(inside):
        name = inside.nodes[0].name
        yield ONLY_MEMBER_MAY_RESET.finding(
            name, f"the HA watchdog of {name} is armed, and the cluster temporarily loses quorum during the join"
        )


def outside(facts: ClusterFacts, joiners: Sequence[Candidate]) -> tuple[Candidate, ...]:
    """Return those that are not members yet, or lack something that only a join would have given them."""
    return tuple(
        one for one in joiners if not (works(facts, node=one.name).met and certified(facts, node=one.name).met)
    )


def unreached(facts: ClusterFacts, joiners: Sequence[Candidate], pairs: Pairs | None) -> dict[str, list[str]]:
    """Return the nodes whose API does not take connections from everybody who has still to ask: each with those."""
    asking = {one.name for one in outside(facts, joiners) if not taken_in(facts, node=one.name).met}
    found: dict[str, list[str]] = {}
    for pair in pairs.all if pairs else ():
        if pair.api is False and pair.source in asking:
            found.setdefault(pair.target, []).append(pair.source)
    return found


def may_join(facts: ClusterFacts, *, joiner: Candidate, accepted: Collection[str]) -> Verdict:
    """Does nothing speak against the node joining, now that it is its turn? *accepted* are ``CODE:SUBJECT``."""
    for found in preflight.findings(facts, joiners=(joiner,)):
        taken = found.acceptable and f"{found.code}:{found.subject}" in accepted
        if not taken and (found.acceptable or found.severity is Severity.CRITICAL):
            return unmet(f"{found.message} [{found.code}]")
    return MET


def not_half_listed(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is it not so that the nodelist has the node, which is in no cluster, nor on its way into one?"""
    if standing(facts, node) is Standing.HALF_JOINED and at_rest(facts, node=node).met:
        return unmet(f"{node} is in the corosync nodelist, but has no cluster configuration")
    return MET


def frees_device(facts: ClusterFacts, *, node: str, members: Collection[str]) -> Verdict:
    """Can a QDevice be removed as far as the node goes, or have the *members* none any more?"""
    return MET if removal.no_device(facts, staying=members).met else not_half_listed(facts, node=node)


def half_listed(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does the nodelist have a node that says itself that it is in no cluster? Then it has quorum with nobody."""
    if not_half_listed(facts, node=node).met:
        return unmet(f"could not confirm that {node} is a standalone node with a stale nodelist entry")
    return MET


def taken_in(facts: ClusterFacts, *, node: str, task: str = TASK) -> Verdict:
    """Does the nodelist have the node, and the node the cluster's files? It never will where its task has failed."""
    seen = _node(facts, node)
    if not seen.responded:
        return unmet(f"{node} could not be read: {seen.error.message if seen.error else 'no response'}")
    if standing(facts, node) in (Standing.MEMBER, Standing.AWAY):
        return MET
    found = task_on(facts, node=node, task=task)
    if found is not None and found.failure:
        return failed_permanently(f"{node}: {found.failure}")
    return unmet(f"{node}: {found.said}" if found and found.said else f"{node} is not in a cluster yet")


def come_up(facts: ClusterFacts, *, node: str) -> Verdict:
    """Has the node come as far as it does by itself: is it a member, or left with an older configuration?"""
    if outdated(facts, node=node):
        return MET
    verdict = inside(facts, node=node)
    if not verdict.met:
        return verdict
    task = task_on(facts, node=node, task=TASK)
    return unmet(f"{node}: {task.said}") if task and task.runs else MET


def outdated(facts: ClusterFacts, *, node: str) -> bool:
    """Has the configuration changed during the join, so that corosync on the node refuses to run with what it got?"""
    seen = _node(facts, node)
    own = seen.conf_running_file.value
    newest = max(
        (
            one.conf_running_file.value.conf.config_version
            for one in facts.responding_nodes
            if one.conf_running_file.value
        ),
        default=0,
    )
    return own is not None and seen.quorum.value is None and own.conf.config_version < newest


def inside(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node a member by every member's view, with quorum, its links, the one configuration, a writable /etc/pve?

    A link between others may have been down before.
    """
    cluster = members(facts)
    if node not in {one.name for one in cluster.nodes}:
        return unmet(f"{node} is not in the cluster yet")
    mine = (partial(cluster_health.all_links_connected, node=node), partial(cluster_health.pmxcfs_writable, node=node))
    return first_unmet((cluster_health.all_nodes_are_members, cluster_health.one_config, *mine), cluster)


def certified(facts: ClusterFacts, *, node: str) -> Verdict:
    """Has the node a certificate? What it had before the join is gone with its own /etc/pve."""
    seen = _node(facts, node).preflight
    return MET if seen and seen.fingerprint.value else unmet(f"{node} has no node certificate yet")


def login_works(facts: ClusterFacts, *, node: str) -> Verdict:
    """Can we still log in there anew?"""
    failures = dict(facts.logins)
    if node not in failures:
        return unmet(f"a new SSH login to {node} has not been tested")
    return unmet(f"a new SSH login to {node} failed: {failures[node]}") if failures[node] else MET


def let_in(facts: ClusterFacts, *, node: str, through: str, keys: Collection[str]) -> Verdict:
    """Does the cluster accept all of these keys, each as type and base64? A node that is in has got over that."""
    if taken_in(facts, node=node).met:
        return MET
    accepted = _accepted(facts, through)
    if accepted is None:
        return unmet(f"the authorized SSH keys of {through} could not be read")
    return MET if set(keys) <= accepted else unmet(f"the SSH keys for {node} are not authorized on {through} yet")


def kept_out(facts: ClusterFacts, *, node: str, through: str, key: str) -> Verdict:
    """Does the cluster not accept the node's key, unless it is a member that works?"""
    if works(facts, node=node).met:
        return MET
    accepted = _accepted(facts, through)
    if accepted is None:
        return unmet(f"the authorized SSH keys of {through} could not be read")
    return unmet(f"the SSH key of {node} is still authorized on {through}") if key in accepted else MET


def works(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node a member that can be left alone: quorate, its /etc/pve writable, seen by all others with quorum?

    Whatever else ails the cluster, such a node is no leftover of a join.
    """
    seen, peer = _node(facts, node), membership(facts).by_name(node)
    if peer is None or seen.quorum.value is None or not seen.quorum.value.quorate:
        return unmet(f"{node} is not a quorate cluster member")
    blind = [
        one.name
        for one in members(facts).responding_nodes
        if (view := one.quorum.value) and view.quorate and peer.nodeid not in {member.nodeid for member in view.members}
    ]
    if blind:
        return unmet(f"{node} is not in the corosync membership of {blind[0]}")
    return cluster_health.pmxcfs_writable(facts, node=node)


def not_half_way(facts: ClusterFacts, *, node: str) -> Verdict:
    """Has the join ended, and is the node either a member that works, or not in the nodelist at all?"""
    ended = at_rest(facts, node=node)
    return works(facts, node=node) if ended.met and membership(facts).by_name(node) else ended


def at_rest(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is no join seen to run on the node? One that has died runs none."""
    task = task_on(facts, node=node, task=TASK)
    return unmet(f"the join of {node} is still running: {task.said}") if task and task.runs else MET


def others_together(facts: ClusterFacts, *, others: Collection[str]) -> Verdict:
    """Do all who were in the cluster before see one another? Then nobody else can have quorum."""
    ids = {peer.name: peer.nodeid for peer in membership(facts).peers}
    for name in others:
        view = _node(facts, name).quorum.value
        if view is None:
            return unmet(f"corosync on {name} is not responding")
        away = [one for one in others if ids.get(one) not in {member.nodeid for member in view.members}]
        if away:
            return unmet(f"the corosync membership of {name} does not include {', '.join(away)}")
    return MET


def _accepted(facts: ClusterFacts, name: str) -> frozenset[str] | None:
    seen = _node(facts, name).preflight
    return seen.keys.value.accepted if seen and seen.keys.value else None


def _node(facts: ClusterFacts, name: str) -> NodeFacts:
    return next(one for one in facts.nodes if one.name == name)
