"""Checks of Ceph's health, and of whether Ceph can tolerate the stop of a node. A missing answer fails a check.

HEALTH_OK is not required: ``noout`` alone prevents it, as do many warnings that are unrelated to any node.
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
from pvefleet.findings.ceph import CEPH_FULL, NOOUT_STILL_SET, OSD_DOWN, OSDS_DOWN_WITH_NODE

T = TypeVar("T")

NOOUT = "noout"
_HEALTHY_PG_STATES = frozenset(
    {"active", "clean", "scrubbing", "deep", "snaptrim", "snaptrim_wait", "remapped", "premerge"}
)
"""The placement group states in which all replicas are available."""
_FULL_CHECKS = frozenset({"OSD_FULL", "OSD_BACKFILLFULL", "OSD_NEARFULL", "POOL_FULL"})
_MAX_NAMES = 5


def ceph_daemons_of(facts: ClusterFacts, node: str) -> CephDaemons | None:
    """Return the OSDs and monitors of *node*, or None if they were not read."""
    return next(
        (
            node_facts.ceph.daemons.value
            for node_facts in facts.responding_nodes
            if node_facts.name == node and node_facts.ceph
        ),
        None,
    )


def runs_ceph_daemons(facts: ClusterFacts, node: str) -> bool:
    """Return whether *node* is known to run an OSD or a monitor."""
    node_daemons = ceph_daemons_of(facts, node)
    return node_daemons is not None and bool(node_daemons.osds or node_daemons.monitors)


def monitor_nodes(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the responding nodes that run a monitor."""
    return tuple(
        node.name
        for node in facts.responding_nodes
        if (node_daemons := ceph_daemons_of(facts, node.name)) and node_daemons.monitors
    )


def is_ceph_responding(facts: ClusterFacts) -> Verdict:
    """Check that Ceph responds to queries. It does not if its monitors have no quorum."""
    return _all_answered(*_status_and_osd_map(facts))


def is_ceph_healthy(facts: ClusterFacts) -> Verdict:
    """Check that all monitors are in quorum, all "in" OSDs are up, and all placement groups are active and clean."""
    return first_unmet((all_monitors_in_quorum, are_osds_up, all_pgs_clean), facts)


def all_monitors_in_quorum(facts: ClusterFacts) -> Verdict:
    """Check that all Ceph monitors are in quorum."""
    status, _ = _status_and_osd_map(facts)
    if status.value is None:
        return _all_answered(status)
    in_quorum, total = len(status.value.quorum_names), status.value.monitors
    return MET if in_quorum >= total else unmet(f"only {in_quorum} of {total} Ceph monitors are in quorum")


def are_osds_up(facts: ClusterFacts, *, before: Collection[int] | None = None) -> Verdict:
    """Check that the OSDs in *before* are up and in. Without *before*, check that every OSD that is in is also up."""
    _, dump = _status_and_osd_map(facts)
    if dump.value is None:
        return _all_answered(dump)
    osds = {osd.id: osd for osd in dump.value.osds}
    wanted = {number for number, osd in osds.items() if osd.is_in} if before is None else before
    down = [f"osd.{number}" for number in sorted(wanted) if number in osds and not osds[number].is_up]
    out = [f"osd.{number}" for number in sorted(wanted) if number in osds and not osds[number].is_in]
    if down:
        return unmet(f"Ceph OSDs are down: {_abbreviated_list(down)}")
    return unmet(f"Ceph OSDs are marked out: {_abbreviated_list(out)}") if out else MET


def active_osd_ids(facts: ClusterFacts) -> tuple[int, ...]:
    """Return the OSDs that are up and in."""
    _, dump = _status_and_osd_map(facts)
    return tuple(osd.id for osd in dump.value.osds if osd.is_up and osd.is_in) if dump.value else ()


def all_pgs_clean(facts: ClusterFacts) -> Verdict:
    """Check that every placement group is active and clean."""
    status, _ = _status_and_osd_map(facts)
    if status.value is None:
        return _all_answered(status)
    for state, number in status.value.pg_states:
        flags = set(state.split("+"))
        if not {"active", "clean"} <= flags <= _HEALTHY_PG_STATES:
            return unmet(f"Ceph has {count(number, 'placement group')} in state {state}")
    return MET


def has_ok_to_stop_answer(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that Ceph has answered the ok-to-stop queries for *node*, with yes or no. Requires CEPH_STOP."""
    if ceph_daemons_of(facts, node) is None:
        return unmet(f"could not determine whether {node} runs Ceph OSDs or monitors")
    if not runs_ceph_daemons(facts, node):
        return MET
    stop_check = next(node_facts.ceph_stop for node_facts in facts.responding_nodes if node_facts.name == node)
    if stop_check is None:
        return unmet(f"the Ceph ok-to-stop check was not run for {node}")
    return _all_answered(
        *_status_and_osd_map(facts),
        *(answer for answer in (stop_check.osds, stop_check.monitors) if answer is not None),
    )


def is_ok_to_stop(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that Ceph confirms that the OSDs and the monitor of *node* can be stopped. Requires CEPH_STOP."""
    verdict = is_stop_not_refused(facts, node=node)
    return has_ok_to_stop_answer(facts, node=node) if verdict.met else verdict


def is_stop_not_refused(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that none of Ceph's answers refuses to stop *node*. A missing answer does not hide another one."""
    stop_check = next((node_facts.ceph_stop for node_facts in facts.responding_nodes if node_facts.name == node), None)
    osds = stop_check.osds.value if stop_check and stop_check.osds else None
    if osds is not None and osds.unknown_pgs:
        return unmet(f"Ceph has {count(osds.unknown_pgs, 'placement group')} in an unknown state")
    if osds is not None and not osds.ok_to_stop:
        return unmet(f"stopping the OSDs on {node} would take {count(osds.num_not_ok_pgs, 'placement group')} offline")
    refusal = stop_check.monitors.value if stop_check and stop_check.monitors else ""
    return unmet(f"the Ceph monitors would lose quorum without {node}: {refusal}") if refusal else MET


def is_noout_set(facts: ClusterFacts) -> Verdict:
    """Check that the ``noout`` flag is set, by pvefleet or by anyone else."""
    _, dump = _status_and_osd_map(facts)
    if dump.value is None:
        return _all_answered(dump)
    return MET if NOOUT in dump.value.flags else unmet("the Ceph noout flag is not set")


def is_own_noout_cleared(facts: ClusterFacts) -> Verdict:
    """Check that no pvefleet run has left ``noout`` set. A flag that was set outside pvefleet is ignored."""
    set_by = _first_answer(ceph.noout_by for ceph in _queried_ceph_facts(facts))
    if set_by.value is None:
        return _all_answered(set_by)
    return unmet(f"the Ceph noout flag is still set (set by {set_by.value})") if set_by.value else MET


def noout_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding if a pvefleet run has left ``noout`` set, unless a run is still open and will unset it."""
    if any(node.held_run and node.held_run.value for node in facts.responding_nodes):
        return
    set_by = _first_answer(ceph.noout_by for ceph in _queried_ceph_facts(facts)).value
    if set_by and is_noout_set(facts).met:
        yield NOOUT_STILL_SET.finding(monitor_nodes(facts)[0], f"the Ceph noout flag is still set (set by {set_by})")


def ceph_fault_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield findings for OSDs that are down and for a Ceph cluster that is full or nearly full."""
    status, dump = _status_and_osd_map(facts)
    osd_nodes = {
        osd: node.name
        for node in facts.responding_nodes
        if (node_daemons := ceph_daemons_of(facts, node.name))
        for osd in node_daemons.osds
    }
    down = [entry.id for entry in dump.value.osds if not entry.is_up] if dump.value else []
    for osd in (osd_id for osd_id in down if osd_id in osd_nodes):
        yield OSD_DOWN.finding(str(osd), f"osd.{osd} on {osd_nodes[osd]} is down")
    unread = [node.name for node in facts.nodes if not node.responded]
    if unread and (unlocated := [f"osd.{osd_id}" for osd_id in down if osd_id not in osd_nodes]):
        subject = unread[0] if len(unread) == 1 else facts.cluster
        yield OSDS_DOWN_WITH_NODE.finding(
            subject, f"Ceph OSDs are down ({_abbreviated_list(unlocated)}), and {', '.join(unread)} did not respond"
        )
    if full := sorted(_FULL_CHECKS.intersection(status.value.checks if status.value else ())):
        yield CEPH_FULL.finding(facts.cluster or "cluster", f"Ceph is full or nearly full: {', '.join(full)}")


def _queried_ceph_facts(facts: ClusterFacts) -> Iterator[CephFacts]:
    return (node.ceph for node in facts.responding_nodes if node.ceph and node.ceph.status)


def _status_and_osd_map(facts: ClusterFacts) -> tuple[Any, Any]:
    """Return the Ceph status and OSD map from any node that has them. All monitors in quorum report the same."""
    return _first_answer(ceph.status for ceph in _queried_ceph_facts(facts)), _first_answer(
        ceph.osds for ceph in _queried_ceph_facts(facts)
    )


def _first_answer(observations: Iterator[Seen[T] | None]) -> Seen[T]:
    """Return the first observation that has a value, or else the first one, whose problem explains why none has."""
    present = [seen for seen in observations if seen is not None]
    return next((seen for seen in present if seen.value is not None), present[0] if present else Seen("ceph"))


def _all_answered(*observations: Seen[Any]) -> Verdict:
    """Return an unmet verdict for the first observation without a value, or ``MET`` if all have one."""
    unanswered = next((seen for seen in observations if seen.value is None), None)
    if unanswered is None:
        return MET
    reason = unanswered.problem.message if unanswered.problem else "no monitor node could be read"
    return unmet(f"could not query Ceph: {reason}")


def _abbreviated_list(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return f"{', '.join(names[:_MAX_NAMES])}{more}"
