"""Steps that disarm HA around work that could trigger its watchdogs, such as a corosync restart or a link change.

Guests keep running, and nothing is fenced or recovered meanwhile. HA is armed again at the end of the run, by undoing
the run, or by ``run.clean``. If HA was already disarmed before the run, it is left disarmed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.core.finding import Finding
from pvefleet.core.findings.restart import HA_NOT_DISARMABLE
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import Consequences, ResourceUpdate, with_resources
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step
from pvefleet.features.guests.steps import guest_state
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import saved_states, systemd_services
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.state import HaModel
from pvefleet.model.network.links import link_rows
from pvefleet.model.nodes.releases import lacks_disarm_command
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.verdict import MET, Check, Verdict, unmet

_TRANSITION_STATES = frozenset({"migrate", "relocate", "fence", "recovery"})
_STEP_TIMEOUT = 120.0
"""Seconds. HA works in fixed cycles of 10 s: disarming takes about 20 s and arming about 30 s, sometimes longer."""
_MANAGER_LOCK_TIMEOUT = 120.0
"""After a cluster has been powered on, the CRM waits this long for the manager lock of its previous boot to expire."""
_GATE_TIMEOUT = 30.0
"""Seconds to wait for the cluster to form again after an interrupted run."""
_COMMAND_TIMEOUT = 15.0


def must_disarm_ha(cluster: Cluster) -> bool:
    """Return whether HA must be disarmed: it is not disarmed yet, and some watchdog is armed or unknown."""
    return not cluster_health.is_ha_disarmed(cluster).met and bool(cluster_health.armed_nodes(cluster))


def disarm_findings(cluster: Cluster) -> Iterator[Finding]:
    """If HA must be disarmed, yield a finding for each node whose CRM cannot do that. Any node may become master."""
    if not must_disarm_ha(cluster):
        return
    for name, pve in cluster.answers(lambda node: node.version).items():
        if lacks_disarm_command(pve.version):
            message = f"{name} runs Proxmox VE {pve.version}, whose CRM does not support the disarm-ha command"
            yield HA_NOT_DISARMABLE.finding(name, message)


def with_ha_disarmed(steps: Iterable[Step], *, through: str) -> tuple[Step, ...]:
    """Return *steps* preceded by a step that disarms HA and followed by one that arms it again.

    Args:
        through: the node on which ``ha-manager`` runs. If it is empty, no steps are added.
    """
    if not through:
        return tuple(steps)
    arm = arm_step(through)
    return (disarm_step(through, revert=Revert.in_lane(arm)), *steps, arm)


def disarm_step(
    through: str,
    mode: str = "freeze",
    *,
    stop_services_on: Sequence[str] = (),
    offline: Sequence[str] = (),
    revert: Revert | None = None,
) -> ActionStep:
    """Return the step that disarms HA.

    Args:
        through: the node on which ``ha-manager`` runs.
        mode: the resource mode, ``freeze`` or ``ignore``.
        stop_services_on: if the CRM does not support ``disarm-ha``, the nodes whose HA services are stopped instead, in
            order.
        offline: the nodes that may be offline. The CRM waits only for the LRMs of online nodes.
    """
    members = partial(are_other_nodes_members, offline=offline) if offline else cluster_health.all_nodes_are_members
    at_rest = partial(no_resource_must_move, offline=offline)
    act: list[Command] = []
    done: list[Check] = []
    if stop_services_on:
        is_ready: Check = partial(systemd_services.can_stop_ha_services, offline=offline)
        done.append(partial(systemd_services.are_ha_services_stopped, offline=offline))
        if mode == "ignore":
            act.append(saved_states.ignore_all_command(through))
            done.append(saved_states.are_all_resources_ignored)
        act += systemd_services.stop_commands(stop_services_on)
    else:
        is_ready = partial(cluster_health.is_ha_settled, except_nodes=offline)
        act.append(Command(through, ("ha-manager", "crm-command", "disarm-ha", mode), _COMMAND_TIMEOUT))
        done.append(partial(cluster_health.is_ha_disarmed, offline=offline))
    return ActionStep(
        id="ha/disarm",
        title="disarm HA: guests keep running, fencing and recovery are suspended",
        gate=(members, is_ready, at_rest),
        act=tuple(act),
        done=tuple(done),
        timeout=_STEP_TIMEOUT,
        expects=expected_findings.HA_DISARMED,
        on_resume=OnResume.REPEAT,
        revert=revert,
    )


def arm_step(
    through: str,
    *,
    start_services_on: Sequence[str] = (),
    left_ignored: Sequence[str] = (),
    promises: Sequence[GuestPromise] = (),
    gate_timeout: float = _GATE_TIMEOUT,
    atomic: bool = False,
) -> ActionStep:
    """Return the step that arms HA. Every procedure, undo and cleanup that arms HA uses this step.

    Args:
        through: the node on which ``ha-manager`` runs.
        start_services_on: if HA was disarmed by stopping its services, the nodes on which they are started instead.
        left_ignored: the resources whose saved state is not restored.
        promises: what must hold at the end of the step.
    """
    act: tuple[Command, ...] = (Command(through, ("ha-manager", "crm-command", "arm-ha"), _COMMAND_TIMEOUT),)
    done: tuple[Check, ...] = (is_ha_armed,)
    if start_services_on:
        restore = saved_states.restore_states_command(through, left_ignored)
        act = (restore, *systemd_services.start_commands(start_services_on))
        done = (systemd_services.are_lrms_active, saved_states.are_states_restored)
    return ActionStep(
        id="ha/arm",
        title="arm HA again",
        gate=(is_safe_to_arm, partial(cluster_health.is_pmxcfs_writable, node=through)),
        gate_timeout=gate_timeout,
        act=act,
        consequences=Consequences(changes_ha=lambda _, ha: armed_model(ha, left_ignored)),
        done=done,
        settled=(*guest_state.promise_checks(promises), are_lrms_reporting, are_resources_protected),
        timeout=_STEP_TIMEOUT + _MANAGER_LOCK_TIMEOUT,
        expects=expected_findings.HA_ARMING,
        atomic=atomic,
    )


def armed_model(ha: HaModel, left_ignored: Sequence[str] = ()) -> HaModel:
    """Return the HA model once HA is armed. Any ignored resource may have a saved state that is restored then."""
    ha = replace(ha, manager=replace(ha.manager, disarm=None) if ha.manager else None)
    if not saved_states.has_saved_states(ha):
        return ha
    ignored = (sid for sid, resource in ha.resources.value.items() if resource.state == "ignored")
    return with_resources(ha, (ResourceUpdate(sid, "started") for sid in ignored if sid not in left_ignored))


def is_safe_to_arm(cluster: Cluster) -> Verdict:
    """Check that HA can be armed safely: there is one quorate partition, and every node is in it or confirmed down.

    If a node were only isolated, HA would start its guests a second time. Nodes that are confirmed down are ignored;
    all other nodes must be connected to each other on every link.
    """
    offline = expected.offline_nodes(cluster)
    members = cluster.membership
    if members.main is None:
        return unmet("the corosync membership could not be read on any node")
    for node in cluster.nodes:
        if node.name in offline:
            continue
        if not node.responded:
            return unmet(f"{node.name} could not be read: {node.error.message if node.error else 'no response'}")
        status = node.quorum.or_none
        if status is None:
            return unmet(f"corosync on {node.name} does not respond")
        if {member.nodeid for member in status.members} != set(members.main.members):
            return unmet(f"{node.name} reports a different corosync membership than the other nodes")
        if not status.quorate:
            return unmet(f"{node.name} is not quorate")
    if len({node.quorum.value.ring_id for node in cluster.nodes if node.name not in offline}) > 1:
        return unmet("the nodes report different corosync ring IDs")
    confirmed_down = expected.are_confirmed_down(cluster, names=offline)
    if not confirmed_down.met:
        return confirmed_down
    rows = (row for row in link_rows(cluster, members) if not {row.source, row.target} & set(offline))
    return cluster_health.are_links_connected(rows)


def no_resource_in_transition(cluster: Cluster) -> Verdict:
    """Check that no HA resource is migrating, being relocated, waiting for fencing or being recovered."""
    services = cluster.ha.crm_status.value.services
    moving = next((service for service in services if service.state in _TRANSITION_STATES), None)
    return unmet(f"HA resource {moving.sid} is still in state {moving.state}") if moving else MET


def are_other_nodes_members(cluster: Cluster, *, offline: Sequence[str]) -> Verdict:
    """Check that the nodes in *offline* are still offline, and that all others respond and form a quorate partition."""
    still_offline = cluster_health.offline_and_unreachable(cluster)
    if returned := [name for name in offline if name not in still_offline]:
        return unmet(f"{returned[0]} is no longer offline")
    members = cluster.membership
    quorate = members.main.viewers if members.main and members.main.quorate else ()
    apart = next((peer.name for peer in members.peers if peer.name not in (*offline, *quorate)), "")
    return unmet(f"{apart} is unreachable or not in the quorate partition") if apart else MET


def no_resource_must_move(cluster: Cluster, *, offline: Sequence[str]) -> Verdict:
    """Check that no HA resource is in transition, or still has to leave a node that is offline or in maintenance."""
    view = cluster.ha
    for service in view.services.values():
        if service.state == "started" and service.node in offline:
            return unmet(f"HA has not recovered {service.sid} from offline node {service.node} yet")
        if service.state == "started" and view.node_states.get(service.node) == "maintenance":
            return unmet(f"HA resource {service.sid} has not left {service.node}, which is in maintenance mode")
    return no_resource_in_transition(cluster)


def is_ha_armed(cluster: Cluster) -> Verdict:
    """Check that the manager status no longer marks HA as disarmed."""
    view = cluster.ha
    if view.manager is None:
        return unmet("the CRM status (manager_status) could not be read")
    return unmet(f"HA is {view.manager.disarm.state}") if view.manager.disarm else MET


def are_lrms_reporting(cluster: Cluster) -> Verdict:
    """Check that HA has settled or, if nodes are offline, that the CRM and all online nodes' LRMs are reporting."""
    offline = expected.offline_nodes(cluster)
    if not offline:
        return cluster_health.is_ha_settled(cluster)
    view = cluster.ha
    if view.has_resources and not view.has_active_master:
        return unmet("no CRM master is active")
    unresponsive = next((lrm.name for lrm in view.lrms if lrm.name not in offline and not lrm.is_fresh), None)
    return (
        unmet(f"the LRM on {unresponsive} is not updating its status") if view.has_resources and unresponsive else MET
    )


def are_resources_protected(cluster: Cluster) -> Verdict:
    """Check that no resource is still frozen, and that no node with started resources reports a released watchdog.

    A resource stays frozen while its node is offline or in maintenance mode. That is accepted for an offline node, and
    for a guest that need not run.
    """
    view = cluster.ha
    on_offline_nodes = frozen_on_offline_nodes(cluster)
    in_maintenance = {lrm.name for lrm in view.lrms if lrm.status and lrm.status.mode == "maintenance"}
    for sid, service in view.services.items():
        if service.state != "freeze" or sid in on_offline_nodes:
            continue
        if service.node not in in_maintenance:
            return unmet(f"HA resource {sid} is still frozen")
        resource = view.resources.value.get(sid)
        if resource is not None and resource.state not in ("stopped", "disabled"):
            return unmet(f"HA resource {sid} stays frozen while {service.node} is in maintenance mode")
    active_nodes = {service.node for service in view.services.values() if service.state == "started"}
    unarmed = next(
        (name for name in cluster_health.nodes_with_released_watchdog(cluster) if name in active_nodes), None
    )
    return unmet(f"the watchdog on {unarmed} is not armed yet") if unarmed else MET


def frozen_on_offline_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the frozen resources on offline nodes. HA does not recover them, whether it is armed or not."""
    offline = expected.offline_nodes(cluster)
    services = cluster.ha.services.values()
    return tuple(service.sid for service in services if service.state == "freeze" and service.node in offline)
