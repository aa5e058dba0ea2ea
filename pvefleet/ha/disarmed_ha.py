"""Steps that disarm HA around work that could trigger its watchdogs, such as a corosync restart or a link change.

Guests keep running, and nothing is fenced or recovered meanwhile. HA is armed again at the end of the run, by undoing
the run, or by ``run.clean``. If HA was already disarmed before the run, it is left disarmed.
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
from pvefleet.facts.departure import EVIDENCE
from pvefleet.facts.ha import HA
from pvefleet.findings.restart import HA_NOT_DISARMABLE
from pvefleet.ha import kept_states, stopped_ha

_MOVING = frozenset({"migrate", "relocate", "fence", "recovery"})
_READS = frozenset({HA})
_WITHIN = 120.0
"""Seconds. HA works in fixed cycles of 10 s: disarming takes about 20 s and arming about 30 s, sometimes longer."""
_MANAGER_LOCK_TIMEOUT = 120.0
"""After a cluster has been powered on, the CRM waits this long for the manager lock of its previous boot to expire."""
_PATIENCE = 30.0
"""Seconds to wait for the cluster to form again after an interrupted run."""
_SECONDS = 15.0


def needed(facts: ClusterFacts) -> bool:
    """Return whether HA must be disarmed: it is not disarmed yet, and some watchdog is armed or unknown."""
    return not cluster_health.disarmed(facts).met and bool(cluster_health.armed_nodes(facts))


def findings(facts: ClusterFacts) -> Iterator[Finding]:
    """If HA must be disarmed, yield a finding for each node whose CRM cannot do that. Any node may become master."""
    if not needed(facts):
        return
    for node in facts.responding_nodes:
        version = node.version.value.version if node.version.value else ""
        if version and stopped_ha.is_older(version):
            message = f"{node.name} runs Proxmox VE {version}, whose CRM does not support the disarm-ha command"
            yield HA_NOT_DISARMABLE.finding(node.name, message)


def around(steps: Iterable[Step], *, through: str) -> tuple[Step, ...]:
    """Return *steps* preceded by a step that disarms HA and followed by one that arms it again.

    Args:
        through: the node on which ``ha-manager`` runs. If it is empty, no steps are added.
    """
    if not through:
        return tuple(steps)
    arm = arm_step(through)
    return (replace(disarm_step(through), restored_by=arm.id), *steps, arm)


def disarm_step(through: str, mode: str = "freeze", *, stops: Sequence[str] = ()) -> Step:
    """Return the step that disarms HA.

    Args:
        through: the node on which ``ha-manager`` runs.
        mode: the resource mode, ``freeze`` or ``ignore``.
        stops: if the CRM does not support ``disarm-ha``, the nodes whose HA services are stopped instead, in order.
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
    """Return the step that arms HA. Every procedure, undo and cleanup that arms HA uses this step.

    Args:
        through: the node on which ``ha-manager`` runs.
        starts: if HA was disarmed by stopping its services, the nodes on which they are started instead.
    """
    step = Step(
        id="ha/arm",
        title="arm HA again",
        reads=_READS,
        gate_reads=frozenset({EVIDENCE}),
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
    """Check that HA can be armed safely: there is one quorate partition, and every node is in it or confirmed down.

    If a node were only isolated, HA would start its guests a second time. Nodes that are confirmed down are ignored;
    all other nodes must be connected to each other on every link.
    """
    offline = expected.absent(facts)
    members = membership(facts)
    if members.main is None:
        return unmet("the corosync membership could not be read on any node")
    for node in facts.nodes:
        if node.name in offline:
            continue
        if not node.responded:
            return unmet(f"{node.name} could not be read: {node.error.message if node.error else 'no response'}")
        status = node.quorum.value
        if status is None:
            return unmet(f"corosync on {node.name} does not respond")
        if {member.nodeid for member in status.members} != set(members.main.members):
            return unmet(f"{node.name} reports a different corosync membership than the other nodes")
        if not status.quorate:
            return unmet(f"{node.name} is not quorate")
    if len({node.quorum.value.ring_id for node in facts.nodes if node.name not in offline and node.quorum.value}) > 1:
        return unmet("the nodes report different corosync ring IDs")
    confirmed_down = expected.absent_proven(facts, names=offline)
    if not confirmed_down.met:
        return confirmed_down
    rows = (row for row in link_rows(facts, members) if not {row.source, row.target} & set(offline))
    return cluster_health.all_connected(rows)


def quiet(facts: ClusterFacts) -> Verdict:
    """Check that no HA resource is migrating, being relocated, waiting for fencing or being recovered."""
    services = ha_view(facts, membership(facts)).services.values()
    moving = next((service for service in services if service.state in _MOVING), None)
    return unmet(f"HA resource {moving.sid} is still in state {moving.state}") if moving else MET


def calm(facts: ClusterFacts) -> Verdict:
    """Check that no HA resource is in transition and no node is in maintenance. The CRM would postpone disarming."""
    verdict = quiet(facts)
    if not verdict.met:
        return verdict
    view = ha_view(facts, membership(facts))
    in_maintenance = next((name for name, state in view.node_states.items() if state == "maintenance"), None)
    return unmet(f"{in_maintenance} is in HA maintenance mode") if in_maintenance else MET


def armed_again(facts: ClusterFacts) -> Verdict:
    """Check that the manager status no longer marks HA as disarmed."""
    view = ha_view(facts, membership(facts))
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    return unmet(f"HA is {view.manager.disarm.state}") if view.manager.disarm else MET


def agents_back(facts: ClusterFacts) -> Verdict:
    """Check that HA has settled or, if nodes are offline, that the CRM and all online nodes' LRMs are reporting."""
    offline = expected.absent(facts)
    if not offline:
        return cluster_health.ha_settled(facts)
    view = ha_view(facts, membership(facts))
    if view.used and not view.managed:
        return unmet("no CRM master is active")
    unresponsive = next((lrm.name for lrm in view.agents if lrm.name not in offline and not lrm.fresh), None)
    return unmet(f"the LRM on {unresponsive} is not updating its status") if view.used and unresponsive else MET


def guests_watched(facts: ClusterFacts) -> Verdict:
    """Check that no resource is still frozen, and that no node with started resources reports a released watchdog.

    Resources on an offline node are exempt, because they stay frozen until the node returns.
    """
    view = ha_view(facts, membership(facts))
    stay_frozen = left_frozen(facts, view)
    frozen = next(
        (service for service in view.services.values() if service.state == "freeze" and service.sid not in stay_frozen),
        None,
    )
    if frozen is not None:
        return unmet(f"HA resource {frozen.sid} is still frozen")
    active_nodes = {service.node for service in view.services.values() if service.state == "started"}
    unarmed = next((name for name in cluster_health.released_nodes(facts) if name in active_nodes), None)
    return unmet(f"the watchdog on {unarmed} is not armed yet") if unarmed else MET


def left_frozen(facts: ClusterFacts, view: HaView) -> tuple[str, ...]:
    """Return the frozen resources on offline nodes. HA does not recover them, whether it is armed or not."""
    offline = expected.absent(facts)
    return tuple(
        service.sid for service in view.services.values() if service.state == "freeze" and service.node in offline
    )
