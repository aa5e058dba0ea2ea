"""The findings that block a failover, and the rows of its plan."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.departure import died_at
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.mentions import JOBS, is_key, mentions
from pvefleet.cluster.run import GuestMove
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.checks import Wish, clock_of, decide
from pvefleet.failover.decision import Decision, Rejected, Relocated
from pvefleet.findings.catalogue import kind_of
from pvefleet.findings.failover import (
    CONFIGURATION_NAMES_LOST_NODE,
    COPIES_OF_DIFFERENT_MOMENTS,
    COPY_AFTER_LOSS,
    COPY_WRITTEN_TO,
    DEVICE_OF_LOST_NODE,
    DISKS_OF_DIFFERENT_MOMENTS,
    FILE_MISSING_ON_TARGET,
    HA_DOES_NOTHING,
    LOSS_TOO_GREAT,
    LOST_NODE_LIVES,
    LOST_NODE_NOT_LOOKED_FOR,
    MEMBER_UNREAD,
    NO_QUORUM,
    NO_ROOM_FOR_GUEST,
    NO_ROOM_FOR_NEWEST_COPY,
    NODE_MAY_HAVE_RUN_ON,
    NODES_DISAGREE,
)
from pvefleet.guests.fit import doubt_findings
from pvefleet.guests.gates import owners, speaking, unheard

_SAME = 60
"""Replicas whose times differ by at most this many seconds count as being from the same point in time."""
_EMPTY_IT = (
    "If the node works, migrate its guests instead: `pvefleet node.drain {subject} --plan`. If the node is faulty, "
    "power it off first: `pvefleet node.power {subject} off`"
)
"""The fix for a node that is still a cluster member."""
OF_ONE_GUEST = frozenset(
    {
        LOSS_TOO_GREAT,
        COPY_WRITTEN_TO,
        NO_ROOM_FOR_GUEST,
        DEVICE_OF_LOST_NODE,
        FILE_MISSING_ON_TARGET,
        HA_DOES_NOTHING,
        COPY_AFTER_LOSS,
        NO_ROOM_FOR_NEWEST_COPY,
        DISKS_OF_DIFFERENT_MOMENTS,
    }
)


def failover_findings(facts: ClusterFacts, wish: Wish) -> Iterator[Finding]:
    """Yield the blockers (the node may be running, no quorum, nodes disagree) and the risks of single guests.

    The risks are calculated as if none were accepted, so that an accepted risk does not disappear from the findings.
    """
    members, name = membership(facts), wish.lost
    main = members.main
    seen_by = members.seen_by(name)
    if seen_by or any(node.name == name for node in facts.responding_nodes):
        sign = f"it is in the corosync membership of {', '.join(seen_by)}" if seen_by else "it responds to commands"
        fix = _EMPTY_IT if seen_by else ""
        yield LOST_NODE_LIVES.finding(name, f"{name} is still running: {sign}", fix=fix)
        return
    proof = next((candidate for candidate in facts.proofs if candidate.node == name), None)
    if proof is None:
        yield LOST_NODE_NOT_LOOKED_FOR.finding(name, f"{name} could not be checked for signs of life")
    elif not proof.suffices:
        yield from proof.findings
    if main is None or not main.quorate:
        status, subject = expected.view(facts), facts.cluster or "cluster"
        if len(members.partitions) > 1:
            # Lowering the expected votes would give quorum to one partition while the other is still running.
            message = f"the cluster is split into the partitions {_sides(members)}, and none is quorate"
            fix = "Reconnect the partitions first. Check the corosync links: `pvefleet cluster.links`"
            yield NODES_DISAGREE.finding(subject, message, fix=fix)
        elif status is None:
            message = "the quorum state could not be read on any remaining node"
            fix = "Restore access to a node on which corosync is running. Check the nodes: `pvefleet cluster.nodes`"
            yield NO_QUORUM.finding(subject, message, fix=fix)
        else:
            yield NO_QUORUM.finding(subject, "the remaining nodes are not quorate", votes=max(1, status.total_votes))
        return
    if len(members.partitions) > 1 or owners(facts) is None:
        yield NODES_DISAGREE.finding(
            facts.cluster or "cluster", "the reachable nodes disagree on the cluster membership or on guest ownership"
        )
        return
    for member in unheard(facts):
        message = f"{member} is a cluster member but is unreachable, so its running guests and replicas are unknown"
        yield MEMBER_UNREAD.finding(member, message, lost=name)
    decision = decide(facts, wish)
    behind_ha = _behind_ha(facts, wish, decision)
    yield from doubt_findings({**decision.doubts, **behind_ha.doubts})
    for guest in (*decision.staying, *behind_ha.staying):
        for risk in guest.risks:
            yield kind_of(risk.code).finding(
                str(guest.vmid), f"cannot fail over guest {guest.vmid}: {risk.why}", lost=name
            )
    yield from _ran_on(facts, wish, decision)
    yield from _together(decision, name)
    yield from _mentions(facts, name)


def _sides(members: Membership) -> str:
    return " and ".join("+".join(partition.viewers) for partition in members.partitions)


def _behind_ha(facts: ClusterFacts, wish: Wish, decision: Decision) -> Decision:
    """Return the guests that HA does not recover and that another reason would block after their release from HA."""
    held = {guest.vmid for guest in decision.staying if any(risk.code == HA_DOES_NOTHING for risk in guest.risks)}
    if not held:
        return Decision((), ())
    taken = decide(facts, wish, frozenset(f"{HA_DOES_NOTHING}:{vmid}" for vmid in held))
    return Decision((), tuple(guest for guest in taken.staying if guest.vmid in held), taken.doubts)


def _ran_on(facts: ClusterFacts, wish: Wish, decision: Decision) -> Iterator[Finding]:
    """Yield a finding that the node may have been isolated but running, unless ``--died`` was passed."""
    since = died_at(facts, wish.lost)
    if wish.died is None and since is not None and any(guest.moment is not None for guest in decision.going):
        minutes = max(1, round((clock_of(facts) - since) / 60))
        message = (
            f"if {wish.lost} was isolated rather than down, its guests may have kept writing for up to "
            f"{count(minutes, 'minute')}"
        )
        yield NODE_MAY_HAVE_RUN_ON.finding(wish.lost, message)


def _together(decision: Decision, lost: str) -> Iterator[Finding]:
    """Yield a finding if the guests' replicas differ in age, because related guests may then be inconsistent."""
    moments = {guest.moment for guest in decision.going if guest.moment is not None}
    if len(moments) > 1 and max(moments) - min(moments) > _SAME:
        lines = [f"{guest.vmid} {guest.name}: data loss {guest.lost} s".replace(" :", ":") for guest in decision.going]
        yield COPIES_OF_DIFFERENT_MOMENTS.finding(
            lost, f"the guests' replicas differ in age by up to {max(moments) - min(moments)} s", lines
        )


def _mentions(facts: ClusterFacts, lost: str) -> Iterator[Finding]:
    """Yield the references to the node that do not move with a guest: backup jobs, storages and HA rules."""
    pve_name = next((node.pve_name for node in facts.nodes if node.name == lost), lost)
    found = mentions(facts, pve_name, [node.name for node in speaking(facts)])
    lines = [
        f"/etc/pve/{line.file}, {line.section or 'top level'}: {line.text}"
        for line in found
        if not is_key(line, pve_name) and line.file not in ("corosync.conf", JOBS)
    ]
    if lines:
        yield CONFIGURATION_NAMES_LOST_NODE.finding(
            lost, f"the cluster configuration has references to {lost} that a failover does not update", lines
        )


def guest_moves(facts: ClusterFacts, decision: Decision, lost: str) -> tuple[GuestMove, ...]:
    """Return the plan's row for each guest, beginning with the moved guests in their startup order."""
    now = clock_of(facts)
    staying = (
        GuestMove(guest.vmid, guest.name, lost, "", None, None, False, guest.why, _reasons(guest.rejected))
        for guest in decision.staying
    )
    return (*(moved(guest, lost, now) for guest in decision.going), *staying)


def moved(one: Relocated, lost: str, now: float = 0.0) -> GuestMove:
    """Return the row for a guest that is failed over. Without *now*, the row is for the result and has no age."""
    notes = []
    if one.back:
        notes.append("the disks are rolled back to their last common replication snapshot")
    if not one.start:
        notes.append("the guest is not started")
    if one.unlock:
        notes.append(f"the stale lock ({one.unlock}) is removed")
    notes += [*one.stale, *(f"accepted: {risk.why}" for risk in one.risks)]
    if all(risk.code != NO_ROOM_FOR_NEWEST_COPY for risk in one.risks):
        notes += [
            f"{other.node} has a replica that is {other.newer} s newer but is not used: {other.why}"
            for other in one.rejected
            if other.newer
        ]
    age = max(0, int(now) - one.moment) if one.moment and now else None
    return GuestMove(
        guest=one.vmid,
        name=one.name,
        source=lost,
        target=one.target,
        copy_age=age,
        lost=one.lost,
        starts=one.start,
        why="; ".join(notes),
        rejected=_reasons(one.rejected),
        lost_at_most=one.lost_at_most,
    )


def _reasons(rejected: Sequence[Rejected]) -> tuple[str, ...]:
    return tuple(f"{other.node}: {other.why}" for other in rejected)
