"""Checks that many procedures share: which node owns a guest, and where the guest is running.

On a node that has just rejoined, ``/etc/pve`` is writable a few seconds before it has the cluster's content. The owner
of a guest is therefore known only if all quorate nodes report the same one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from pvefleet.cluster.cached_per_facts import cached_per_facts
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.formatting import listed
from pvefleet.facts.cluster_facts import ClusterFacts, GuestProcesses, NodeFacts
from pvefleet.guests.guest_marks import marked


class Moved(Protocol):
    """A guest and the node that takes it."""

    @property
    def vmid(self) -> int:
        """Its number."""

    @property
    def type(self) -> str:
        """``qemu`` or ``lxc``."""

    @property
    def target(self) -> str:
        """The node's name in hosts.toml."""


def speaking(facts: ClusterFacts) -> tuple[NodeFacts, ...]:
    """Return the nodes whose word counts: those that see each other and have quorum."""
    main = membership(facts).main
    return tuple(node for node in facts.responding_nodes if main and main.quorate and node.name in main.viewers)


def takers(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that take guests: those with quorum that HA would use, whosever the guests are."""
    ha = ha_view(facts, membership(facts))
    usable = set(ha.available or ()) - set(ha.manager.maintenance_requested if ha.manager else ())
    return tuple(
        one.name for one in speaking(facts) if one.name in usable and ha.node_states.get(one.name) != "maintenance"
    )


def unheard(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the members that those with quorum see and that did not answer: they may run a guest, or have its copy."""
    members = membership(facts)
    heard = {node.name for node in facts.responding_nodes}
    names = [members.name_of(one) for one in sorted(members.main.members)] if members.main else []
    return tuple(name for name in names if name not in heard)


def all_heard(facts: ClusterFacts, *, but: Collection[str]) -> Verdict:
    """Has every member answered, other than those that nobody waits for?"""
    silent = [name for name in unheard(facts) if name not in but]
    return unmet(f"cluster member {', '.join(silent)} is unreachable") if silent else MET


@cached_per_facts
def owners(facts: ClusterFacts) -> Mapping[int, str] | None:
    """Return who owns each guest, by the names in hosts.toml; None where nobody says so, or not all say the same."""
    lists = [node.guests_owned.value for node in speaking(facts)]
    # Each node counts the changes of a configuration for itself: its number says nothing to the others.
    said = [{guest.vmid: (guest.node, guest.type) for guest in one.guests} for one in lists if one is not None]
    if not said or len(said) < len(lists) or any(one != said[0] for one in said[1:]):
        return None
    aliases = {node.pve_name: node.name for node in facts.nodes}
    return {vmid: aliases.get(node, node) for vmid, (node, _) in said[0].items()}


OWNERS_DISAGREE = unmet("the quorate nodes do not all report the same guest ownership")


def still_on(facts: ClusterFacts, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Does the node still own every one of these guests?"""
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    gone = [vmid for vmid in vmids if known.get(vmid) != node]
    return unmet(f"{node} no longer owns {numbers(gone)}") if gone else MET


def taken(facts: ClusterFacts, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Does the node own none of these guests any more, whoever has them now?"""
    known = owners(facts)
    if known is None:
        return OWNERS_DISAGREE
    left = [vmid for vmid in vmids if known.get(vmid) == node]
    return unmet(f"{node} still owns {numbers(left)}") if left else MET


def runs_nowhere_else(facts: ClusterFacts, *, guests: Iterable[Moved], but: str = "") -> Verdict:
    """Does no node that was read run any of these guests but the one that takes it?

    The node *but* runs by right what it still owns: no other one starts that.
    """
    known = (owners(facts) or {}) if but else {}
    for guest in guests:
        if but and known.get(guest.vmid) == but:
            continue
        for node in facts.responding_nodes:
            running = node.guest_processes.value if node.guest_processes else None
            if running is None:
                return unmet(f"the running guests on {node.name} could not be read")
            if node.name != guest.target and guest.vmid in running.of(guest.type):
                return unmet(f"guest {guest.vmid} is running on {node.name}")
    return MET


def running(facts: ClusterFacts, guest: Moved) -> bool:
    """Does the node that took the guest run it?"""
    found = _processes(facts, guest.target)
    return found is not None and guest.vmid in found.of(guest.type)


def _processes(facts: ClusterFacts, node: str) -> GuestProcesses | None:
    return next(
        (one.guest_processes.value for one in facts.responding_nodes if one.name == node and one.guest_processes), None
    )


def has_quorum(facts: ClusterFacts, *, node: str) -> Verdict:
    """Was the node read, and is it a member with quorum?"""
    if not any(one.name == node for one in facts.responding_nodes):
        return unmet(f"{node} could not be read")
    return MET if any(one.name == node for one in speaking(facts)) else unmet(f"{node} is not a quorate cluster member")


def speaks(facts: ClusterFacts, *, node: str) -> Verdict:
    """Is the node a member with quorum, that says the same of the guests as the others?"""
    member = has_quorum(facts, node=node)
    return OWNERS_DISAGREE if member.met and owners(facts) is None else member


def does_not_run(facts: ClusterFacts, *, node: str, vmid: int) -> Verdict:
    """Is it known that the guest does not run on that node?"""
    found = _processes(facts, node)
    if found is None:
        return unmet(f"the running guests on {node} could not be read")
    return unmet(f"guest {vmid} is running on {node}") if vmid in found.vms | found.containers else MET


def runs_on(facts: ClusterFacts, *, node: str, vmid: int) -> Verdict:
    """Check that the guest is running on *node*."""
    found = _processes(facts, node)
    if found is None:
        return unmet(f"the running guests of {node} could not be read")
    return MET if vmid in found.vms | found.containers else unmet(f"guest {vmid} is not running yet")


def arrived(facts: ClusterFacts, *, guest: Moved, runs: bool) -> Verdict:
    """Is the guest free where it has gone, and does it run if it did before?"""
    known = owners(facts)
    if known is None or known.get(guest.vmid) != guest.target:
        return unmet(f"guest {guest.vmid} is not on {guest.target} yet") if known else OWNERS_DISAGREE
    free = unlocked(facts, guest=guest)
    if not free.met:
        return free
    return unmet(f"guest {guest.vmid} is not running yet") if runs and not running(facts, guest) else MET


def unlocked(facts: ClusterFacts, *, guest: Moved) -> Verdict:
    """Has the guest no lock on the node that took it?"""
    found = marked(facts, node=guest.target, vmid=guest.vmid)
    if found is None or found.conf is None:
        return unmet(f"the configuration of guest {guest.vmid} could not be read on {guest.target}")
    lock = found.conf.get("lock")
    return unmet(f"guest {guest.vmid} is locked ({lock})") if lock else MET


def numbers(vmids: Sequence[int]) -> str:
    """Return guests by their numbers: ``guest 101``, ``guests 101, 100``."""
    return f"{'guest' if len(vmids) == 1 else 'guests'} {listed(vmids)}"
