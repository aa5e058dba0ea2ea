"""Is Ceph well, and can it do without a node? What Ceph does not answer is never a yes.

HEALTH_OK is not asked for: ``noout`` alone keeps it away, and so does much that has nothing to do with a node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any, TypeVar

from pvefleet.cluster.verdict import MET, Verdict, first_unmet, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count
from pvefleet.facts.ceph import CephDaemons, CephFacts
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen
from pvefleet.findings.ceph import CEPH_FULL, NOOUT_STANDS, OSD_DOWN, OSDS_AWAY

T = TypeVar("T")

NOOUT = "noout"
_HARMLESS = frozenset({"active", "clean", "scrubbing", "deep", "snaptrim", "snaptrim_wait", "remapped", "premerge"})
"""What a placement group may be while all of its copies are there."""
_FULL = frozenset({"OSD_FULL", "OSD_BACKFILLFULL", "OSD_NEARFULL", "POOL_FULL"})
_MOST_NAMED = 5


def daemons(facts: ClusterFacts, node: str) -> CephDaemons | None:
    """Return the OSDs and monitors of a node; None where that was not seen."""
    return next((one.ceph.daemons.value for one in facts.responding_nodes if one.name == node and one.ceph), None)


def runs_on(facts: ClusterFacts, node: str) -> bool:
    """Is it seen that the node runs an OSD or a monitor?"""
    here = daemons(facts, node)
    return here is not None and bool(here.osds or here.monitors)


def monitor_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes that run a monitor, of those that were read."""
    return tuple(one.name for one in facts.responding_nodes if (here := daemons(facts, one.name)) and here.monitors)


def answers(facts: ClusterFacts) -> Verdict:
    """Does Ceph answer at all? Without a quorum of its monitors it does not."""
    return _unanswered(*_whole(facts))


def well(facts: ClusterFacts) -> Verdict:
    """Are all monitors in quorum, all OSDs up that data belongs on, and all placement groups active and clean?"""
    return first_unmet((monitors_whole, osds_up, data_whole), facts)


def monitors_whole(facts: ClusterFacts) -> Verdict:
    """Are all of Ceph's monitors in quorum?"""
    status, _ = _whole(facts)
    if status.value is None:
        return _unanswered(status)
    there, every = len(status.value.quorum_names), status.value.monitors
    return MET if there >= every else unmet(f"only {there} of {every} Ceph monitors are in quorum")


def osds_up(facts: ClusterFacts, *, before: Collection[int] | None = None) -> Verdict:
    """Are the OSDs up and in that were so *before*? Or else, is every one up that is in?"""
    _, dump = _whole(facts)
    if dump.value is None:
        return _unanswered(dump)
    now = {one.id: one for one in dump.value.osds}
    wanted = {number for number, one in now.items() if one.is_in} if before is None else before
    down = [f"osd.{number}" for number in sorted(wanted) if number in now and not now[number].is_up]
    out = [f"osd.{number}" for number in sorted(wanted) if number in now and not now[number].is_in]
    if down:
        return unmet(f"Ceph OSDs are down: {_some(down)}")
    return unmet(f"Ceph OSDs are marked out: {_some(out)}") if out else MET


def osds_there(facts: ClusterFacts) -> tuple[int, ...]:
    """Return the OSDs that are up and in."""
    _, dump = _whole(facts)
    return tuple(one.id for one in dump.value.osds if one.is_up and one.is_in) if dump.value else ()


def data_whole(facts: ClusterFacts) -> Verdict:
    """Is every placement group active and clean?"""
    status, _ = _whole(facts)
    if status.value is None:
        return _unanswered(status)
    for state, number in status.value.pg_states:
        words = set(state.split("+"))
        if not {"active", "clean"} <= words <= _HARMLESS:
            return unmet(f"Ceph has {count(number, 'placement group')} in state {state}")
    return MET


def judged(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does Ceph say whether it can do without the OSDs and the monitor of *node*? Takes facts with CEPH_STOP."""
    if daemons(facts, node) is None:
        return unmet(f"could not determine whether {node} runs Ceph OSDs or monitors")
    if not runs_on(facts, node):
        return MET
    stop = next(one.ceph_stop for one in facts.responding_nodes if one.name == node)
    if stop is None:
        return unmet(f"the Ceph ok-to-stop check was not run for {node}")
    return _unanswered(*_whole(facts), *(one for one in (stop.osds, stop.monitors) if one is not None))


def may_stop(facts: ClusterFacts, *, node: str) -> Verdict:
    """Does Ceph say that it can do without the OSDs and the monitor of *node*? Takes facts with CEPH_STOP."""
    verdict = not_refused(facts, node=node)
    return judged(facts, node=node) if verdict.met else verdict


def not_refused(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that none of Ceph's answers refuses to stop *node*. A missing answer does not hide another one."""
    stop = next((seen.ceph_stop for seen in facts.responding_nodes if seen.name == node), None)
    osds = stop.osds.value if stop and stop.osds else None
    if osds is not None and osds.unknown_pgs:
        return unmet(f"Ceph has {count(osds.unknown_pgs, 'placement group')} in an unknown state")
    if osds is not None and not osds.ok_to_stop:
        return unmet(f"stopping the OSDs on {node} would take {count(osds.num_not_ok_pgs, 'placement group')} offline")
    refusal = stop.monitors.value if stop and stop.monitors else ""
    return unmet(f"the Ceph monitors would lose quorum without {node}: {refusal}") if refusal else MET


def noout_set(facts: ClusterFacts) -> Verdict:
    """Is ``noout`` set, by whomever?"""
    _, dump = _whole(facts)
    if dump.value is None:
        return _unanswered(dump)
    return MET if NOOUT in dump.value.flags else unmet("the Ceph noout flag is not set")


def noout_not_ours(facts: ClusterFacts) -> Verdict:
    """Has no change of ours ``noout`` set? Somebody else's is none of our business."""
    by = _first(one.noout_by for one in _asked(facts))
    if by.value is None:
        return _unanswered(by)
    return unmet(f"the Ceph noout flag is still set (set by {by.value})") if by.value else MET


def standing_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield that ``noout`` is set, and by which change of ours. One that is not over yet takes it back itself."""
    if any(node.held_run and node.held_run.value for node in facts.responding_nodes):
        return
    by = _first(one.noout_by for one in _asked(facts)).value
    if by and noout_set(facts).met:
        yield NOOUT_STANDS.finding(monitor_nodes(facts)[0], f"the Ceph noout flag is still set (set by {by})")


def fault_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the OSDs that are down, and that Ceph is full."""
    status, dump = _whole(facts)
    where = {
        osd: node.name for node in facts.responding_nodes if (here := daemons(facts, node.name)) for osd in here.osds
    }
    down = [one.id for one in dump.value.osds if not one.is_up] if dump.value else []
    for osd in (one for one in down if one in where):
        yield OSD_DOWN.finding(str(osd), f"osd.{osd} on {where[osd]} is down")
    unread = [node.name for node in facts.nodes if not node.responded]
    if unread and (away := [f"osd.{one}" for one in down if one not in where]):
        subject = unread[0] if len(unread) == 1 else facts.cluster
        yield OSDS_AWAY.finding(subject, f"Ceph OSDs are down ({_some(away)}), and {', '.join(unread)} did not respond")
    if full := sorted(_FULL.intersection(status.value.checks if status.value else ())):
        yield CEPH_FULL.finding(facts.cluster or "cluster", f"Ceph is full or nearly full: {', '.join(full)}")


def _asked(facts: ClusterFacts) -> Iterator[CephFacts]:
    return (node.ceph for node in facts.responding_nodes if node.ceph and node.ceph.status)


def _whole(facts: ClusterFacts) -> tuple[Any, Any]:
    """Return Ceph's status and its map of OSDs, by any node that has an answer: the monitors in quorum all say it."""
    return _first(one.status for one in _asked(facts)), _first(one.osds for one in _asked(facts))


def _first(every: Iterator[Seen[T] | None]) -> Seen[T]:
    """Return the first answer, else the first reason why there is none."""
    found = [one for one in every if one is not None]
    return next((one for one in found if one.value is not None), found[0] if found else Seen("ceph"))


def _unanswered(*asked: Seen[Any]) -> Verdict:
    """Return why one of these has no answer."""
    silent = next((one for one in asked if one.value is None), None)
    if silent is None:
        return MET
    reason = silent.problem.message if silent.problem else "no monitor node could be read"
    return unmet(f"could not query Ceph: {reason}")


def _some(names: list[str]) -> str:
    more = f" and {len(names) - _MOST_NAMED} more" if len(names) > _MOST_NAMED else ""
    return f"{', '.join(names[:_MOST_NAMED])}{more}"
