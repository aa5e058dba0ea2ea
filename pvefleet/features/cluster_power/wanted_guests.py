"""Decide which guests ``cluster.start`` is responsible for, and why it leaves some of them out."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.owed_starts import OwedStart
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.runs.last_shutdown import StartState
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.guest_power import was_running
from pvefleet.features.guests import start_checks
from pvefleet.features.guests.backup.other_site import site_held_for
from pvefleet.features.guests.selector import ALL_GUESTS
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.identity import identity_of, is_another_guest
from pvefleet.model.runs.last_shutdown import marker_of

_MAX_RECORD_AGE = 3600.0
"""Seconds before the shutdown. The guests of a node that has been offline for longer may have been replaced."""


@dataclass(frozen=True, slots=True)
class LeftOut:
    """Why a guest is not started. If it *stays_owed*, the status reports the guest until it has run.

    *code* is that of the finding which forbids the start, if there is one.
    """

    reason: str
    stays_owed: bool = False
    code: str = ""


def wanted_guests(cluster: Cluster, ran: Sequence[ClusterGuest] | None) -> tuple[ClusterGuest, ...]:
    """Return the guests that *ran* before or, if that is unknown, have ``onboot: 1``; and those still owed a start."""
    if ran is None:
        ran = [ClusterGuest.of(guest) for guest in cluster.guests if guest.starts_at_boot.is_yes]
    wanted = {guest.vmid: guest for guest in ran if not site_held_for(cluster, guest.vmid)}
    guests = cluster.guests_by_vmid
    for vmid, debt in owed.owed_guests(cluster).or_else({}).items():
        if isinstance(debt, OwedStart) and vmid in guests:
            wanted[vmid] = replace(wanted.get(vmid) or ClusterGuest.of(guests[vmid]), node=guests[vmid].node)
    return tuple(wanted.values())


def left_out_guests(
    cluster: Cluster,
    wanted: Sequence[ClusterGuest],
    *,
    boots: Mapping[str, str] | None,
    excluded_nodes: Collection[str],
    managed: Collection[int],
    accepted: Collection[str],
) -> Mapping[int, LeftOut]:
    """Return the guests that the run does not start, by VMID.

    Args:
        boots: each node's boot ID before the shutdown; None if no shutdown is recorded.
        excluded_nodes: the unreachable nodes that the operator has accepted to leave out.
        managed: the guests that HA starts, on whichever node.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """
    guests, left_out = cluster.guests_by_vmid, {}
    stopped = () if boots is None else owed.stopped_after_start(cluster, _marker_times(cluster, boots))
    for guest in wanted:
        now = guests.get(guest.vmid)
        if now is None:
            left_out[guest.vmid] = LeftOut("the guest no longer exists")
        elif now.conf and is_another_guest(guest.identity, identity_of(now.type, now.conf)):
            left_out[guest.vmid] = LeftOut("another guest has this VMID now")
        elif guest.vmid in stopped and now.state is not GuestState.RUNNING:
            left_out[guest.vmid] = LeftOut("the guest was started and stopped again since the boot")
        elif now.node in excluded_nodes:
            left_out[guest.vmid] = LeftOut(f"{now.node} was unreachable", stays_owed=True)
        elif now.node != guest.node and guest.vmid not in managed:
            reason = f"the guest was moved to {now.node} after the shutdown"
            left_out[guest.vmid] = LeftOut(reason, stays_owed=now.state is not GuestState.RUNNING)
    for finding in start_checks.data_findings(cluster, [guest.vmid for guest in wanted if guest.vmid not in left_out]):
        if f"{finding.code}:{finding.subject}" not in accepted:
            left_out[int(finding.subject)] = LeftOut(finding.message, stays_owed=True, code=finding.code)
    return left_out


def _marker_times(cluster: Cluster, boots: Mapping[str, str]) -> Mapping[str, float]:
    """Return when the shutdown began by each node's clock, so that the shutdown's own tasks do not count."""
    times: dict[str, float] = {}
    for node in cluster.responding_nodes:
        machine, marker = node.machine.or_none, marker_of(node)
        has_rebooted = machine is not None and boots.get(node.name, machine.boot_id) != machine.boot_id
        # Each attempt at the start renews the marker. After a reboot, the boot time is enough.
        if marker and not (has_rebooted and marker.state is StartState.STARTING):
            times[node.name] = marker.written
        elif machine and not has_rebooted:
            times[node.name] = machine.clock
    return times


def guests_of_absent_nodes(
    cluster: Cluster, nodes: Collection[str], shutdown_at: float
) -> tuple[tuple[ClusterGuest, ...], tuple[str, ...]]:
    """Return the guests that were running on *nodes* and are not now, and the nodes for which that is unknown.

    The *nodes* were already offline when the cluster was shut down, so only the black box can tell.
    """
    if not nodes or not cluster.responding_nodes:
        return (), ()
    inventory, vmids, unknown = cluster.guest_inventory, set[int](), []
    if not inventory.known:
        raise Refused("the guest list could not be read", hint=suggest(TaskCall("cluster.status")))
    for node in cluster.responding_nodes:
        if ProblemKind.TIMED_OUT in (node.black_box.kind, node.task_history.kind):
            raise Refused(f"reading the black box or the task history timed out on {node.name}", hint="try again")
    now = max((machine.clock for machine in cluster.machines.values()), default=0.0)
    owners = {guest.node for guest in inventory.guests}
    for name in (node.name for node in cluster.nodes if node.name in nodes and node.name in owners):
        choice = was_running.choose_guests(cluster, ALL_GUESTS, (name,))
        is_outdated = any(now - age < shutdown_at - _MAX_RECORD_AGE for age in choice.ages.values())
        if choice.unknown or choice.by_onboot or is_outdated:
            unknown.append(name)
        else:
            vmids.update(choice.vmids)
    return tuple(ClusterGuest.of(guest) for guest in inventory.guests if guest.vmid in vmids), tuple(unknown)
