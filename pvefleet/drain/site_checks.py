"""Checks for a site that goes off as a whole, and comes back: who is off, what still runs, who is there again.

Quorum goes on the way, and with it the others' word for a node. One is off that neither answers nor is a member for
anybody who does; one that has booted since was off.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from pvefleet.cluster import cluster_health
from pvefleet.cluster.detached_tasks import task_on
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Check, Verdict, failed_permanently, first_unmet, unmet
from pvefleet.core.formatting import count, listed
from pvefleet.drain import checks
from pvefleet.drain.startup_order import SiteGuest
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.guests.guest_marks import WORDS

Boots = Mapping[str, str]
"""Each node's boot id before the site went off."""


def went_off(facts: ClusterFacts, *, nodes: Collection[str], boots: Boots) -> Verdict:
    """Are these nodes off, or have they been since?"""
    for name in nodes:
        node = _node(facts, name)
        if node is None:
            viewers = membership(facts).seen_by(name)
            if viewers:
                return unmet(f"{name} is unreachable but still in the corosync membership of {viewers[0]}")
        elif node.machine.value is None or node.machine.value.boot_id == boots[name]:
            return unmet(f"{name} is still reachable")
    return MET


def before_off(facts: ClusterFacts, *, checks: tuple[Check, ...], nodes: Collection[str], boots: Boots) -> Verdict:
    """Do the checks of a step hold that comes before *nodes* go off? Once they have, nobody asks any more."""
    return MET if went_off(facts, nodes=nodes, boots=boots).met else first_unmet(checks, facts)


def all_answer(facts: ClusterFacts, *, nodes: Collection[str]) -> Verdict:
    """Does every one of these nodes answer? What runs on one that does not is not known."""
    away = next((name for name in nodes if _node(facts, name) is None), "")
    return unmet(f"{away} is unreachable") if away else MET


def nothing_runs(facts: ClusterFacts, *, nodes: Collection[str], boots: Boots) -> Verdict:
    """Does no guest run on these nodes, and no task work there? On those that are off, nothing does."""
    for name in nodes:
        verdict = checks.nothing_runs(facts, node=name)
        if not (verdict.met or went_off(facts, nodes=(name,), boots=boots).met):
            return verdict
    return MET


def watchdogs_released(facts: ClusterFacts) -> Verdict:
    """Does nobody hold a watchdog on any node that is there? Without quorum it resets its node, which is on again."""
    released = cluster_health.released_nodes(facts)
    armed = next((node.name for node in facts.responding_nodes if node.name not in released), "")
    return unmet(cluster_health.watchdog_said(facts, armed)) if armed else MET


def shut_down(facts: ClusterFacts, *, guests: Sequence[SiteGuest], boots: Boots) -> Verdict:
    """Is every one of these guests off? Where some do not shut down, that is said once the others are."""
    waiting, failed = [], []
    for guest in guests:
        if went_off(facts, nodes=(guest.node,), boots=boots).met:
            continue
        runs = _runs(facts, guest)
        if runs is None:
            return unmet(f"the running guests on {guest.node} could not be read")
        if not runs:
            continue
        task = task_on(facts, node=guest.node, task=f"guest-{guest.vmid}")
        if task is not None and task.failure:
            failed.append(f"{called(guest)} did not shut down: {task.failure}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        return unmet(f"{count(len(waiting), 'guest')} still running: {listed(waiting)}")
    return failed_permanently("; ".join(failed)) if failed else MET


def started(facts: ClusterFacts, *, guests: Sequence[SiteGuest], key: str) -> Verdict:
    """Does every one of these guests run, or is it known why not? Then nobody behind them has to wait any longer."""
    return _running(facts, guests, key, strict=False)


def all_run(facts: ClusterFacts, *, guests: Sequence[SiteGuest], key: str) -> Verdict:
    """Does every one of these guests run?"""
    return _running(facts, guests, key, strict=True)


def _running(facts: ClusterFacts, guests: Sequence[SiteGuest], key: str, *, strict: bool) -> Verdict:
    waiting, failed = [], []
    for guest in guests:
        runs = _runs(facts, guest)
        if runs is None:
            return unmet(f"the running guests on {guest.node} could not be read")
        if runs:
            continue
        task = task_on(facts, node=guest.node, task=start_task(guest, key))
        if task is not None and task.failure:
            failed.append(f"{called(guest)} failed to start: {task.failure}")
        else:
            waiting.append(guest.vmid)
    if waiting:
        return unmet(f"{count(len(waiting), 'guest')} not running yet: {listed(waiting)}")
    return failed_permanently("; ".join(failed)) if failed and strict else MET


def start_task(guest: SiteGuest, key: str) -> str:
    """Return the name under which its node knows that a guest is started; what failed in another run says nothing."""
    return f"start-{guest.vmid}{key and '-'}{key}"


def called(guest: SiteGuest) -> str:
    """Return what an operator knows a guest by."""
    return f"{WORDS[guest.type]} {guest.vmid} on {guest.node}"


def together(facts: ClusterFacts, *, but: Collection[str] = ()) -> Verdict:
    """Are all nodes *but* those there, members of one ring with quorum, linked, and does /etc/pve take writes there?"""
    members = membership(facts)
    everyone = {peer.nodeid for peer in members.peers if peer.name not in but}
    if not everyone:
        return unmet("corosync.conf could not be read on any node")
    for peer in members.peers:
        if peer.name in but:
            continue
        node = _node(facts, peer.name)
        if node is None:
            return unmet(f"{peer.name} is not reachable yet")
        status = node.quorum.value
        away = sorted(everyone - {one.nodeid for one in status.members}) if status else []
        if status is None:
            return unmet(f"corosync on {peer.name} is not responding yet")
        if away:
            return unmet(f"{members.name_of(away[0])} is not in the corosync membership of {peer.name} yet")
        if not status.quorate:
            return unmet(f"{peer.name} is not quorate yet")
        writable = cluster_health.pmxcfs_writable(facts, node=peer.name)
        if not writable.met:
            return writable
    rows = (row for row in link_rows(facts, members) if not {row.source, row.target} & set(but))
    return cluster_health.all_connected(rows)


def _node(facts: ClusterFacts, name: str) -> NodeFacts | None:
    return next((one for one in facts.responding_nodes if one.name == name), None)


def _runs(facts: ClusterFacts, guest: SiteGuest) -> bool | None:
    """Does the guest run on its node? None where that was not seen."""
    node = _node(facts, guest.node)
    found = node.guest_processes.value if node and node.guest_processes else None
    return None if found is None else guest.vmid in found.of(guest.type)
