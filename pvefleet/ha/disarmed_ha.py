"""HA disarmed around steps that its watchdogs would punish: corosync restarted or reconfigured, a link cut.

Guests run on, nothing is fenced or recovered meanwhile. What is disarmed here is armed again at the end, by undoing the
run, or by ``run.clean``; HA that somebody else had disarmed before is left as it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.cluster import cluster_health
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.links import link_rows
from pvefleet.cluster.membership import membership
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.restart import HA_NOT_DISARMABLE
from pvefleet.ha import kept_states, stopped_ha

_MOVING = frozenset({"migrate", "relocate", "fence", "recovery"})
_READS = frozenset({Section.HA})
_WITHIN = 120.0
"""Seconds. HA works in rounds of 10 s, which no setting changes: disarming takes about 20, arming 30, some more."""
_MANAGER_LOCK_TIMEOUT = 120.0
"""After a cluster has been powered on, the CRM waits this long for the manager lock of its previous boot to expire."""
_PATIENCE = 30.0
"""Seconds for which a cluster may still be coming together that a run was cut off in."""
_SECONDS = 15.0


def needed(facts: ClusterFacts) -> bool:
    """Is any watchdog armed, or not seen, and HA not disarmed already?"""
    return not cluster_health.disarmed(facts).met and bool(cluster_health.armed_nodes(facts))


def findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield each node whose manager cannot be told to disarm HA, where it has to be: the office may move there."""
    if not needed(facts):
        return
    for node in facts.responding_nodes:
        version = node.version.value.version if node.version.value else ""
        if version and stopped_ha.is_older(version):
            message = f"{node.name} runs Proxmox VE {version}, whose CRM does not support the disarm-ha command"
            yield HA_NOT_DISARMABLE.finding(node.name, message)


def around(steps: Iterable[Step], *, through: str) -> tuple[Step, ...]:
    """Return *steps* with HA disarmed before the first and armed again after the last.

    Args:
        through: the node whose ``ha-manager`` is asked; empty: HA is left as it is.
    """
    if not through:
        return tuple(steps)
    arm = arm_step(through)
    return (replace(disarm_step(through), restored_by=arm.id), *steps, arm)


def disarm_step(through: str, mode: str = "freeze", *, stops: Sequence[str] = ()) -> Step:
    """Return the step that disarms HA.

    Args:
        through: the node whose ``ha-manager`` is asked.
        mode: what becomes of its guests: ``freeze`` or ``ignore``.
        stops: the nodes whose services are stopped instead, in their order, where the manager cannot be told.
    """
    step = Step(
        id="ha/disarm",
        title="disarm HA: guests keep running, fencing and recovery are suspended",
        reads=_READS,
        gate=(cluster_health.all_nodes_are_members, cluster_health.ha_settled, calm),
        act=(Command(through, ("ha-manager", "crm-command", "disarm-ha", mode), _SECONDS),),
        done=(cluster_health.disarmed,),
        timeout=_WITHIN,
    )
    if not stops:
        return step
    ignoring = mode == "ignore"
    return replace(
        step,
        gate=(cluster_health.all_nodes_are_members, stopped_ha.may_stop, calm),
        act=(*((kept_states.ignore(through),) if ignoring else ()), *stopped_ha.stop(stops)),
        done=(stopped_ha.stopped, *((kept_states.all_ignored,) if ignoring else ())),
    )


def arm_step(through: str, *, starts: Sequence[str] = ()) -> Step:
    """Return the step that arms HA: the only one that does, whichever way leads to it.

    Args:
        through: the node whose ``ha-manager`` is asked.
        starts: the nodes whose services are started instead, where HA was disarmed by stopping them.
    """
    step = Step(
        id="ha/arm",
        title="arm HA again",
        reads=_READS,
        gate_reads=frozenset({Section.EVIDENCE}),
        gate=(may_arm, partial(cluster_health.pmxcfs_writable, node=through)),
        gate_timeout=_PATIENCE,
        act=(Command(through, ("ha-manager", "crm-command", "arm-ha"), _SECONDS),),
        done=(armed_again,),
        settled=(agents_back, guests_watched),
        timeout=_WITHIN + _MANAGER_LOCK_TIMEOUT,
    )
    if not starts:
        return step
    act = (kept_states.put_back(through), *stopped_ha.start(starts))
    return replace(step, act=act, done=(stopped_ha.started, kept_states.all_put_back))


def may_arm(facts: ClusterFacts) -> Verdict:
    """May HA be armed? Quorum, one partition, and every node in it or proven down.

    HA would start the guests of a node that is only cut off a second time. One that is proven down is no more than
    missed: those who are there have to see one another on every link.
    """
    away = expected.absent(facts)
    members = membership(facts)
    if members.main is None:
        return unmet("the corosync membership could not be read on any node")
    for node in facts.nodes:
        if node.name in away:
            continue
        if not node.responded:
            return unmet(f"{node.name} could not be read: {node.error.message if node.error else 'no response'}")
        status = node.quorum.value
        if status is None:
            return unmet(f"corosync on {node.name} does not respond")
        if {one.nodeid for one in status.members} != set(members.main.members):
            return unmet(f"{node.name} reports a different corosync membership than the other nodes")
        if not status.quorate:
            return unmet(f"{node.name} is not quorate")
    if len({node.quorum.value.ring_id for node in facts.nodes if node.name not in away and node.quorum.value}) > 1:
        return unmet("the nodes report different corosync ring IDs")
    proven = expected.absent_proven(facts, names=away)
    if not proven.met:
        return proven
    rows = (row for row in link_rows(facts, members) if not {row.source, row.target} & set(away))
    return cluster_health.all_connected(rows)


def quiet(facts: ClusterFacts) -> Verdict:
    """Is no guest under HA on its way, being fenced or recovered?"""
    services = ha_view(facts, membership(facts)).services.values()
    moving = next((one for one in services if one.state in _MOVING), None)
    return unmet(f"HA resource {moving.sid} is still in state {moving.state}") if moving else MET


def calm(facts: ClusterFacts) -> Verdict:
    """Is HA quiet, and no node in maintenance? The manager would put the disarming off."""
    busy = quiet(facts)
    if not busy.met:
        return busy
    view = ha_view(facts, membership(facts))
    resting = next((name for name, state in view.node_states.items() if state == "maintenance"), None)
    return unmet(f"{resting} is in HA maintenance mode") if resting else MET


def armed_again(facts: ClusterFacts) -> Verdict:
    """Has the manager taken back that HA is disarmed?"""
    view = ha_view(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    return unmet(f"HA is {view.manager.disarm.state}") if view.manager.disarm else MET


def agents_back(facts: ClusterFacts) -> Verdict:
    """Is HA settled, or does at least every node that is there report to its manager, where others are down?"""
    away = expected.absent(facts)
    if not away:
        return cluster_health.ha_settled(facts)
    view = ha_view(facts, membership(facts))
    if view.used and not view.managed:
        return unmet("no CRM master is active")
    silent = next((one.name for one in view.agents if one.name not in away and not one.fresh), None)
    return unmet(f"the LRM on {silent} is not updating its status") if view.used and silent else MET


def guests_watched(facts: ClusterFacts) -> Verdict:
    """Is no guest frozen any more, and does every node with started ones hold its watchdog, by its own word?

    Those of a node that is down stay frozen until it is back.
    """
    view = ha_view(facts, membership(facts))
    left = left_frozen(facts, view)
    frozen = next((one for one in view.services.values() if one.state == "freeze" and one.sid not in left), None)
    if frozen is not None:
        return unmet(f"HA resource {frozen.sid} is still frozen")
    busy = {one.node for one in view.services.values() if one.state == "started"}
    loose = next((name for name in cluster_health.released_nodes(facts) if name in busy), None)
    return unmet(f"the watchdog on {loose} is not armed yet") if loose else MET


def left_frozen(facts: ClusterFacts, view: HaView) -> tuple[str, ...]:
    """Return the frozen guests of nodes that are away: HA recovers none of them, armed or not."""
    away = expected.absent(facts)
    return tuple(one.sid for one in view.services.values() if one.state == "freeze" and one.node in away)
