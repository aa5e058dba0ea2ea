"""The best practices of HA, as far as facts tell: would it do its work if any one node failed now?

Each guest that HA keeps running has to find its disks and devices on every node that its rules allow, and memory where
HA would put it. HA looks at none of that. Votes, links and daemons have findings of their own.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import Membership
from pvefleet.cluster.node_health import unanswered
from pvefleet.cluster.quorum import quorum_row
from pvefleet.cluster.status import GuestState
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed, size
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.ha import GUEST_BOUND_TO_ITS_NODE, NODE_TOO_SMALL
from pvefleet.findings.kind import Named
from pvefleet.guests.fit import Doubt, doubt_findings
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_needs import Needs, needs
from pvefleet.guests.node_fit import can_start
from pvefleet.guests.replication_cover import is_shared, local_disks
from pvefleet.guests.snapshot_disks import view
from pvefleet.guests.target_node import target_node
from pvefleet.ha.estimate import estimate, fit_of, size_of
from pvefleet.ha.forecast import Outcome
from pvefleet.ha.ha_conflicts import shortened
from pvefleet.ha.ha_placement import held
from pvefleet.ha.hardware_watchdog import watchdog_findings
from pvefleet.ha.rule_request import sid_of

_STARTS = frozenset({None, "enabled", "started"})
"""Configured states with which HA keeps a guest running."""
_MOST_LISTED = 40
"""So many guests at most are named in one finding's evidence."""


@dataclass(frozen=True, slots=True)
class _Protected:
    """A guest that HA keeps running.

    Attributes:
        others: the nodes beside its own on which its rules let HA start it.
        copies: the nodes that get copies of its disks.
    """

    sid: str
    guest: Guest
    wants: Needs
    others: frozenset[str]
    copies: frozenset[str]

    @property
    def alone(self) -> tuple[str, ...]:
        """What keeps it on its node, a clause each. A copy that only some nodes lack is a finding of replication."""
        bare = [] if self.copies else [f"disk {disk.key} is local and not replicated" for disk in self.wants.disks]
        return *self.wants.bound, *bare, *self.wants.devices


def best_practices(facts: ClusterFacts, members: Membership, *, reported: Collection[int] = ()) -> Iterator[Finding]:
    """Yield what would keep HA from its work when a node fails; nothing while it keeps no guest running.

    The *facts* hold HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG and ROOM. Of what was not read nothing is said.
    *reported* are the IDs of guests that the caller has already reported as unable to leave their node.
    """
    ha = ha_view(facts, members)
    yield from watchdog_findings(ha)
    protected = tuple(_protected(facts, ha))
    if protected:
        yield from _room(facts, members, ha, protected)
        yield from _alone(facts, [resource for resource in protected if resource.guest.vmid not in reported])
        yield from _storages(facts, protected)
        yield from _devices(facts, protected)
        yield from _other_needs(facts, protected)
        for node in facts.responding_nodes:
            if node.room:
                yield from unanswered(node, (node.room.machinery, node.room.storages, node.room.mappings))


def _protected(facts: ClusterFacts, ha: HaView) -> Iterator[_Protected]:
    storages = view(facts).storages
    if not ha.resources or storages is None:
        return
    nodes = frozenset(node for node in ha.nodes if ha.node_states.get(node) != "gone")
    allowed = held(ha)
    copies: dict[int, set[str]] = defaultdict(set)
    for job in view(facts).jobs:
        if job.remove_job is None:
            copies[job.guest].add(job.target)
    for guest in guest_inventory(facts).guests:
        sid = sid_of(guest)
        resource = ha.resources.get(sid)
        if resource is None or resource.state not in _STARTS or guest.conf is None or guest.outside:
            continue
        wants = needs(guest.vmid, guest.type, guest.conf, storages)
        others = (allowed.get(sid, nodes) & nodes) - {guest.node}
        yield _Protected(sid, guest, wants, others, frozenset(copies.get(guest.vmid, ())))


def _room(facts: ClusterFacts, members: Membership, ha: HaView, protected: Sequence[_Protected]) -> Iterator[Finding]:
    """Yield the nodes that could not run what HA would put there; the numbers are those of ``ha.what-if``.

    Only a cluster that is whole is judged: a node that is away or in maintenance, and HA that is disarmed, have
    findings of their own.
    """
    whole = all(agent.member and ha.node_states.get(agent.name, "online") == "online" for agent in ha.agents)
    free = {
        node.name: node.room.machinery.value.free
        for node in facts.responding_nodes
        if node.room and node.room.machinery.value
    }
    if not whole or not free or (ha.manager and ha.manager.disarm):
        return
    nodes, quorum = ha.available or frozenset(), quorum_row(facts, members)
    votes = {peer.name: peer.votes for peer in members.peers}
    failing: dict[str, list[str]] = defaultdict(list)
    most: Counter[str] = Counter()
    for lost in sorted(nodes):
        if quorum.total is None or quorum.needed is None or quorum.total - votes.get(lost, 0) < quorum.needed:
            continue  # HA would start nothing: the number of votes has a finding
        others = nodes - {lost}
        own = sum(size_of(one.guest).memory for one in protected if one.guest.node == lost)
        if own <= min((free.get(node, 0) for node in others), default=0):
            continue  # each of the others has room for all of them
        more = _arriving(facts, estimate(facts, ha, lost=frozenset({lost})).outcomes, protected)
        for node in sorted(others & free.keys()):
            if more[node] > free[node]:
                failing[node].append(lost)
                most[node] = max(most[node], more[node])
    for node, lost_ones in failing.items():
        which = lost_ones[0] if len(lost_ones) == 1 else f"one of {listed(lost_ones)}"
        what = f"HA would move guests with {size(most[node])} of memory to {node}, which has {size(free[node])} free"
        fix = (
            "Free memory on {subject}, or make some guests prefer another node. Simulate the failure: "
            "`pvefleet ha.what-if --lost {lost}`"
        )
        yield NODE_TOO_SMALL.finding(node, f"if {which} failed, {what}", fix=fix, lost=lost_ones[0])


def _arriving(facts: ClusterFacts, outcomes: Mapping[str, Outcome], protected: Sequence[_Protected]) -> Counter[str]:
    """Return the memory that each node would have to give more than now."""
    more: Counter[str] = Counter()
    for one in protected:
        outcome = outcomes.get(one.sid)
        if outcome is None or not outcome.runs or outcome.target in ("", outcome.source):
            continue
        if not fit_of(facts, one.guest, outcome).obstacles:
            more[outcome.target] += size_of(one.guest).memory
            if one.guest.state is GuestState.RUNNING:
                more[outcome.source] -= size_of(one.guest).memory
    return more


def _alone(facts: ClusterFacts, protected: Sequence[_Protected]) -> Iterator[Finding]:
    """Yield the guests that could start on their own node alone, though their rules allow others."""
    found = [one for one in protected if one.others and one.alone]
    if found:
        fix, names = next(filter(None, (_way_out(facts, one) for one in found)), ("", {}))
        message = f"{count(len(found), 'HA resource')} cannot start on another node: {_names(found)}"
        evidence = [f"{one.sid} {one.guest.name or ''}".rstrip() + f": {'; '.join(one.alone)}" for one in found]
        subject = facts.cluster or facts.here or "cluster"
        vmids = [resource.guest.vmid for resource in found]
        yield GUEST_BOUND_TO_ITS_NODE.finding(subject, message, _some(evidence), fix=fix, affected=vmids, **names)


def _way_out(facts: ClusterFacts, one: _Protected) -> tuple[str, dict[str, Named]] | None:
    """Return a fix for one guest, with its names; None where nothing was seen that would help."""
    vmid, node, conf = one.guest.vmid, one.guest.node, one.guest.conf
    if one.wants.devices:
        fix = (
            "If the guest needs a device that only {node} has, restrict it to that node. HA then waits for the node "
            "after a failure: `pvefleet ha.add-rule {name} --guests {guest} --prefer {node} --strict`"
        )
        return fix, {"name": f"home-{vmid}", "guest": vmid, "node": node}
    storages, working = view(facts).storages or {}, _working(facts)
    disks = list(local_disks(conf, storages)) if conf else []
    if not one.wants.bound:
        used = {disk.name.partition(":")[0] for disk in disks}
        target = next((other for other in sorted(one.others) if used <= working.get(other, frozenset())), "")
        fix = (
            "Move the disks to shared storage, or replicate them to every node on which HA may start the guest: "
            "`pvefleet replication.create {guest} {node}`"
        )
        return (fix, {"guest": vmid, "node": target}) if target else None
    machine = one.guest.type == "qemu"
    content = "images" if machine else "rootdir"
    shared = (
        storage.id
        for storage in storages.values()
        if is_shared(storage) and content in (storage.content or ("images",))
    )
    place = next((name for name in shared if all(name in working.get(n, ()) for n in (node, *one.others))), "")
    disk = next((disk.key for disk in disks if not disk.name.startswith("/")), "")
    if not place or not disk:
        return None
    move = ("qm", "disk", "move") if machine else ("pct", "move-volume")
    fix = "Move the disks to shared storage, on {node}: `{change}`"
    return fix, {"node": node, "change": (*move, str(vmid), disk, place, "--delete", "1")}


def _working(facts: ClusterFacts) -> Mapping[str, frozenset[str]]:
    """Return the storages that work on each node that said so."""
    return {
        node.name: frozenset(one.name for one in node.room.storages.value if one.status == "active")
        for node in facts.responding_nodes
        if node.room and node.room.storages.value is not None
    }


def _storages(facts: ClusterFacts, protected: Sequence[_Protected]) -> Iterator[Finding]:
    """Yield storages that a node lacks on which HA may start their guests: left out there, or not working."""
    aliases = {node.pve_name: node.name for node in facts.nodes}
    configured, working = view(facts).storages or {}, _working(facts)
    for name, users in _users(protected, lambda one: one.wants.storages):
        storage = configured.get(name)
        if storage is None or storage.disabled:
            continue
        wanted = frozenset(node for one in users for node in one.others)
        given = frozenset(aliases.get(node, node) for node in storage.nodes) or wanted
        if left_out := wanted - given:
            nodes = [*storage.nodes, *(node.pve_name for node in facts.nodes if node.name in left_out)]
            fix = (
                "If those nodes cannot reach the storage, exclude them with a strict node affinity rule. Otherwise add "
                "them to the storage's node list, on {node}: `pvesm set {subject} --nodes {nodes}`"
            )
            yield GUEST_BOUND_TO_ITS_NODE.finding(
                name,
                f"storage {name} is not enabled on {_where(left_out, users)}",
                fix=fix,
                node=users[0].guest.node,
                nodes=",".join(nodes),
            )
        if down := [node for node in sorted(wanted & given) if node in working and name not in working[node]]:
            yield GUEST_BOUND_TO_ITS_NODE.finding(
                name,
                f"storage {name} is not active on {_where(down, users)}",
                fix="Check the storage on {node}: `pvesm status --storage {subject}; journalctl -u pvestatd -n 50`",
                node=down[0],
            )


def _devices(facts: ClusterFacts, protected: Sequence[_Protected]) -> Iterator[Finding]:
    """Yield mapped devices that a node lacks on which HA may start their guests."""
    aliases = {node.pve_name: node.name for node in facts.nodes}
    mappings = next(
        (node.room.mappings.value for node in facts.responding_nodes if node.room and node.room.mappings.value), ()
    )
    having = {one.name: frozenset(aliases.get(node, node) for node in one.nodes) for one in mappings}
    for name, users in _users(protected, lambda one: [device.name for device in one.wants.mapped]):
        there = having.get(name)
        if there and (lacking := frozenset(node for one in users for node in one.others) - there):
            fix = (
                "Add a device of each missing node to the mapping, or restrict the guests to the nodes that have one: "
                "`pvefleet ha.add-rule {name} --guests {guests} --prefer {nodes} --strict`"
            )
            yield GUEST_BOUND_TO_ITS_NODE.finding(
                name,
                f"resource mapping {name} has no device on {_where(lacking, users)}",
                fix=fix,
                name=f"with-{name}",
                guests=",".join(str(one.guest.vmid) for one in users if one.others & lacking),
                nodes="/".join(sorted(there)),
            )


def _other_needs(facts: ClusterFacts, protected: Sequence[_Protected]) -> Iterator[Finding]:
    """Yield the nodes that lack a bridge, a file, a CPU feature or the QEMU version for a guest that HA may start."""
    nodes = {
        node.name: target_node(facts, node.name)
        for node in facts.responding_nodes
        if node.room and node.room.machinery.value
    }
    doubts: dict[int, list[Doubt]] = defaultdict(list)
    unfit: dict[str, dict[str, str]] = defaultdict(dict)
    for guest in protected:
        # Storages and devices have findings of their own, with a specific fix.
        wants = replace(guest.wants, storages=frozenset(), devices=(), mapped=())
        for name in sorted(guest.others & nodes.keys()):
            fit = can_start(wants, nodes[name])
            if fit.obstacles:
                unfit[name][guest.sid] = fit.why
            else:
                doubts[guest.guest.vmid] += fit.doubts
    fix = (
        "Provide what is missing on {subject}, or exclude that node with a strict node affinity rule. List the rules: "
        "`pvefleet ha.rules`"
    )
    for name, reasons in sorted(unfit.items()):
        message = f"HA may start {shortened(list(reasons))} on {name}, where the start would fail"
        evidence = [f"{sid}: {why}" for sid, why in reasons.items()]
        vmids = [resource.guest.vmid for resource in protected if resource.sid in reasons]
        yield GUEST_BOUND_TO_ITS_NODE.finding(name, message, _some(evidence), fix=fix, affected=vmids)
    yield from doubt_findings(doubts, report=True)


def _users(
    protected: Sequence[_Protected], uses: Callable[[_Protected], Iterable[str]]
) -> Sequence[tuple[str, Sequence[_Protected]]]:
    """Return things by their names, each with the guests that use it."""
    found: dict[str, list[_Protected]] = defaultdict(list)
    for one in protected:
        for name in uses(one):
            found[name].append(one)
    return sorted(found.items())


def _where(nodes: Collection[str], users: Sequence[_Protected]) -> str:
    """Return nodes that lack something, and the guests that HA may start there."""
    theirs = [one for one in users if one.others.intersection(nodes)]
    return f"{listed(sorted(nodes))}, where HA may start {_names(theirs)}"


def _names(guests: Sequence[_Protected]) -> str:
    return shortened([one.sid for one in guests])


def _some(lines: Sequence[str]) -> list[str]:
    more = len(lines) - _MOST_LISTED
    return [*lines[:_MOST_LISTED], *([f"and {more} more"] if more > 0 else [])]
