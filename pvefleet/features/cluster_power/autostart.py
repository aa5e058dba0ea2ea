"""Keep stopped HA guests off while a cluster boots after ``cluster.shutdown``.

While HA ignores its resources, a node starts every guest that has ``onboot: 1``, even one whose HA state is
``disabled``. So the shutdown clears that option, and ``cluster.start`` restores it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from pvefleet.core.formatting import listed
from pvefleet.engine.commands import Command
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.features.cluster_power.startup_order import ClusterGuest
from pvefleet.features.ha.resource_steps import DISABLED, STOPPED
from pvefleet.features.maintenance.guest_verdicts import OFF
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import PROGRAMS, TYPE_LABELS, Guest, GuestState
from pvefleet.model.verdict import MET, Verdict, unmet

_COMMAND_TIMEOUT = 30.0
_BOOT_TIMEOUT = 900
# A node that is still booting may not have selected the guests to start yet.
_RESTORE = f"""\
timeout {_BOOT_TIMEOUT} systemctl is-system-running --wait >/dev/null 2>&1
exec "$1" set "$2" --onboot 1
"""


def guests_to_keep_off(cluster: Cluster) -> tuple[ClusterGuest, ...]:
    """Return the stopped HA guests whose ``onboot`` option can be cleared."""
    return tuple(
        ClusterGuest(guest.vmid, guest.type, guest.node, guest.known_name)
        for guest in _would_start(cluster)
        if not _obstacle(cluster, guest)
    )


def plan_rows(cluster: Cluster) -> Iterator[GuestMove]:
    """Yield a plan row for each stopped HA guest that would start with its node."""
    for guest in _would_start(cluster):
        if obstacle := _obstacle(cluster, guest):
            how = "may start"
            why = f"HA keeps the guest stopped, but it may start when {guest.node} boots: {obstacle}"
        elif guest.state is GuestState.RUNNING:
            continue
        else:
            how, why = (
                OFF,
                "onboot is cleared until cluster.start, so that the guest does not start while HA is disarmed",
            )
        yield GuestMove(guest.vmid, guest.known_name, guest.node, "", None, None, False, why, (), how=how)


def _would_start(cluster: Cluster) -> Iterator[Guest]:
    resources = cluster.ha.resources.or_else({})
    for guest in cluster.guests:
        resource = resources.get(guest.sid)
        if resource and resource.state in (STOPPED, DISABLED) and (guest.conf is None or guest.starts_at_boot.is_yes):
            yield guest


def _obstacle(cluster: Cluster, guest: Guest) -> str:
    """Return why ``onboot`` cannot be cleared. None of these reasons may block an emergency shutdown."""
    if guest.conf is None:
        return "the guest's configuration could not be read"
    if guest.known_lock:
        return f"onboot cannot be cleared because the guest is locked ({guest.known_lock})"
    return cluster_health.is_pmxcfs_writable(cluster, node=guest.node).why


def clear_step(guests: Sequence[ClusterGuest]) -> ActionStep:
    """Return the step that clears ``onboot``. Its undo restores the option."""
    commands = tuple(
        Command(guest.node, (PROGRAMS[guest.type], "set", str(guest.vmid), "--onboot", "0"), _COMMAND_TIMEOUT)
        for guest in guests
    )
    return _step(guests, commands, onboot=False)


def restore_step(guests: Sequence[ClusterGuest]) -> ActionStep:
    """Return the step that sets ``onboot: 1`` again, once each guest's node has finished booting."""
    commands = tuple(
        Command(
            guest.node,
            ("/bin/sh", "-c", _RESTORE, "pvefleet-onboot", PROGRAMS[guest.type], str(guest.vmid)),
            _BOOT_TIMEOUT + _COMMAND_TIMEOUT,
            note=f"{PROGRAMS[guest.type]} set {guest.vmid} --onboot 1",
        )
        for guest in guests
    )
    return _step(guests, commands, onboot=True)


def _step(guests: Sequence[ClusterGuest], commands: tuple[Command, ...], *, onboot: bool) -> ActionStep:
    verb = "restore" if onboot else "clear"
    names = [f"{TYPE_LABELS[guest.type]} {guest.vmid}" for guest in guests]
    return ActionStep(
        id=f"onboot/{verb}",
        title=f"{verb} onboot of {listed(names)}, which HA keeps stopped",
        gate=(),
        parallel=True,
        continues_after_failure=True,
        act=commands,
        done=(partial(_has_onboot, vmids=tuple(guest.vmid for guest in guests), onboot=onboot),),
        timeout=_COMMAND_TIMEOUT,
        atomic=onboot,
        revert=None if onboot else Revert.on_abort(restore_step(guests)),
    )


def _has_onboot(cluster: Cluster, *, vmids: Sequence[int], onboot: bool) -> Verdict:
    guests = cluster.guests_by_vmid
    for vmid in vmids:
        guest = guests.get(vmid)
        if guest is None or guest.conf is None:
            return unmet(f"the configuration of guest {vmid} could not be read")
        if guest.starts_at_boot.is_yes != onboot:
            return unmet(f"guest {vmid} does not have onboot: {int(onboot)}")
    return MET
