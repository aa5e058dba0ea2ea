"""Checks of Ceph's health, and of whether Ceph can tolerate the stop of a node. A missing answer fails a check.

HEALTH_OK is not required: ``noout`` alone prevents it, as do many warnings that are unrelated to any node.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Any, TypeVar

from parsers.ceph_osd_dump import OsdDump
from parsers.ceph_status import CephStatus
from pvefleet.core.finding import Finding
from pvefleet.core.findings.ceph import NOOUT_STILL_SET
from pvefleet.core.formatting import count
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.storage.ceph import CEPH, CEPH_STOP, CephDaemons, CephFacts
from pvefleet.model.cluster import Cluster
from pvefleet.model.names import node_names
from pvefleet.model.verdict import MET, Verdict, first_unmet, unmet

T = TypeVar("T")

NOOUT = "noout"
HEALTHY_PG_STATES = frozenset(
    {"active", "clean", "scrubbing", "deep", "snaptrim", "snaptrim_wait", "remapped", "premerge"}
)
"""The placement group states in which all replicas are available."""
_MAX_NAMES = 5


def ceph_daemons_of(facts: ClusterFacts, node: str) -> CephDaemons | None:
    """Return the OSDs and monitors of *node*, or None if they were not read."""
    return facts.node(node)[CEPH].daemons.or_none


def osd_hosts(facts: ClusterFacts) -> dict[int, str]:
    """Return the node of each OSD, from the OSD's directory or else from the CRUSH map.

    The directory is empty if the disk was dead at boot. A CRUSH host that is no known node keeps its own name.
    """
    names = node_names(facts)
    tree = _first_answer(facts, lambda ceph: ceph.hosts).or_else(())
    hosts = {osd: names.in_inventory(host.name) for host in tree for osd in host.osds}
    for node in facts.responding_nodes:
        if node_daemons := ceph_daemons_of(facts, node.name):
            hosts |= dict.fromkeys(node_daemons.osds, node.name)
    return hosts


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
    return _all_answered(*status_and_osd_map(facts))


def is_ceph_healthy(facts: Cluster) -> Verdict:
    """Check that all monitors are in quorum, all "in" OSDs are up, and all placement groups are active and clean."""
    return first_unmet((all_monitors_in_quorum, are_osds_up, all_pgs_clean), facts)


def all_monitors_in_quorum(facts: ClusterFacts) -> Verdict:
    """Check that all Ceph monitors are in quorum."""
    status, _ = status_and_osd_map(facts)
    if not status.is_read:
        return _all_answered(status)
    in_quorum, total = len(status.value.quorum_names), status.value.monitors
    return MET if in_quorum >= total else unmet(f"only {in_quorum} of {total} Ceph monitors are in quorum")


def are_osds_up(facts: ClusterFacts, *, before: Collection[int] | None = None) -> Verdict:
    """Check that the OSDs in *before* are up and in. Without *before*, check that every OSD that is in is also up."""
    _, dump = status_and_osd_map(facts)
    if not dump.is_read:
        return _all_answered(dump)
    osds = {osd.id: osd for osd in dump.value.osds}
    wanted = {number for number, osd in osds.items() if osd.is_in} if before is None else before
    down = [f"osd.{number}" for number in sorted(wanted) if number in osds and not osds[number].is_up]
    out = [f"osd.{number}" for number in sorted(wanted) if number in osds and not osds[number].is_in]
    if down:
        return unmet(f"Ceph OSDs are down: {abbreviated_list(down)}")
    return unmet(f"Ceph OSDs are marked out: {abbreviated_list(out)}") if out else MET


def active_osd_ids(facts: ClusterFacts) -> tuple[int, ...]:
    """Return the OSDs that are up and in."""
    _, dump = status_and_osd_map(facts)
    return tuple(osd.id for osd in dump.value.osds if osd.is_up and osd.is_in) if dump.or_none else ()


def all_pgs_clean(facts: ClusterFacts, *, tolerated: Collection[str] = ()) -> Verdict:
    """Check that every placement group is active and clean. Without a manager, the reported states are stale.

    Args:
        tolerated: states that count as ``clean``.
    """
    status, _ = status_and_osd_map(facts)
    if not status.is_read:
        return _all_answered(status)
    if status.value.has_manager is False:
        return unmet("Ceph has no active manager, so the state of its placement groups is unknown")
    for state, number in status.value.pg_states:
        flags = {"clean" if flag in tolerated else flag for flag in state.split("+")}
        if not {"active", "clean"} <= flags <= HEALTHY_PG_STATES:
            return unmet(f"Ceph has {count(number, 'placement group')} in state {state}")
    return MET


def has_ok_to_stop_answer(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that Ceph has answered the ok-to-stop queries for *node*, with yes or no."""
    if ceph_daemons_of(facts, node) is None:
        return unmet(f"could not determine whether {node} runs Ceph OSDs or monitors")
    if not runs_ceph_daemons(facts, node):
        return MET
    stop_check = facts.node(node).get(CEPH_STOP)
    if stop_check is None:
        return unmet(f"the Ceph ok-to-stop check was not run for {node}")
    return _all_answered(
        *status_and_osd_map(facts),
        *(answer for answer in (stop_check.osds, stop_check.monitors) if answer is not None),
    )


def is_ok_to_stop(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that Ceph confirms that the OSDs and the monitor of *node* can be stopped."""
    verdict = is_stop_not_refused(facts, node=node)
    return has_ok_to_stop_answer(facts, node=node) if verdict.met else verdict


def is_stop_not_refused(facts: ClusterFacts, *, node: str) -> Verdict:
    """Check that none of Ceph's answers refuses to stop *node*. A missing answer does not hide another one."""
    stop_check = facts.node(node).get(CEPH_STOP)
    osds = stop_check.osds.or_none if stop_check and stop_check.osds else None
    if osds is not None and osds.unknown_pgs:
        return unmet(f"Ceph has {count(osds.unknown_pgs, 'placement group')} in an unknown state")
    if osds is not None and not osds.ok_to_stop:
        return unmet(f"stopping the OSDs on {node} would take {count(osds.num_not_ok_pgs, 'placement group')} offline")
    refusal = stop_check.monitors.or_none if stop_check and stop_check.monitors else ""
    return unmet(f"the Ceph monitors would lose quorum without {node}: {refusal}") if refusal else MET


def is_noout_set(facts: ClusterFacts) -> Verdict:
    """Check that the ``noout`` flag is set, by pvefleet or by anyone else."""
    _, dump = status_and_osd_map(facts)
    if not dump.is_read:
        return _all_answered(dump)
    return MET if NOOUT in dump.value.flags else unmet("the Ceph noout flag is not set")


def is_own_noout_cleared(facts: ClusterFacts) -> Verdict:
    """Check that no pvefleet run has left ``noout`` set. A flag that was set outside pvefleet is ignored."""
    set_by = _first_answer(facts, lambda ceph: ceph.noout_by)
    if not set_by.is_read:
        return _all_answered(set_by)
    return unmet(f"the Ceph noout flag is still set (set by {set_by.value})") if set_by.value else MET


def noout_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding if a pvefleet run has left ``noout`` set, unless a run is still open and will unset it."""
    if any(node[RUNS].or_none for node in facts.responding_nodes):
        return
    set_by = _first_answer(facts, lambda ceph: ceph.noout_by).or_none
    if set_by and is_noout_set(facts).met:
        yield NOOUT_STILL_SET.finding(monitor_nodes(facts)[0], f"the Ceph noout flag is still set (set by {set_by})")


def status_and_osd_map(facts: ClusterFacts) -> tuple[Seen[CephStatus], Seen[OsdDump]]:
    """Return the Ceph status and OSD map from any node that has them. All monitors in quorum report the same."""
    return _first_answer(facts, lambda ceph: ceph.status), _first_answer(facts, lambda ceph: ceph.osds)


def _first_answer(facts: ClusterFacts, query: Callable[[CephFacts], Seen[T] | None]) -> Seen[T]:
    """Return the first monitor's answer that has a value, or else the first one, whose problem explains the lack."""
    present = [seen for node in facts.responding_nodes if node.has(CEPH) and (seen := query(node[CEPH]))]
    return next((seen for seen in present if seen.is_read), present[0] if present else Seen("ceph"))


def _all_answered(*observations: Seen[Any]) -> Verdict:
    """Return an unmet verdict for the first observation without a value, or ``MET`` if all have one."""
    unanswered = next((seen for seen in observations if not seen.is_read), None)
    if unanswered is None:
        return MET
    reason = unanswered.problem.message if unanswered.problem else "no monitor node could be read"
    return unmet(f"could not query Ceph: {reason}")


def abbreviated_list(names: list[str]) -> str:
    """Return the first few *names*, and the number of the others."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return f"{', '.join(names[:_MAX_NAMES])}{more}"
