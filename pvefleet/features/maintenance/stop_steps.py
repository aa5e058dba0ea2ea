"""Steps that shut a guest down without force while its node is drained, and start it again.

HA gives a guest 60 s to shut down and then kills a VM, and ``qm shutdown`` hands an HA guest over to HA. So the HA
resource is set to ``ignored`` for the shutdown, and to ``stopped`` only after the guest is off.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.core.advice import Fix, pvefleet_step, remark, suggest
from pvefleet.core.formatting import duration
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT
from pvefleet.features.guests.steps import gates, start_stop
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.steps.pending_imports import no_import_where_ha_starts
from pvefleet.features.ha import crm_commands, resource_steps
from pvefleet.features.ha.release_guests import requested_state
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, STOPPED, ResourceChange
from pvefleet.features.maintenance.checks import passes_or_guest_left
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.features.maintenance.guest_verdicts import StoppedGuest
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import TYPE_LABELS
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.verdict import MET, Check, Verdict, first_unmet, unmet

_HA_GATE_TIMEOUT = 120.0
# Runs on the node even if pvefleet is killed. HA adopts a running guest, and restarts one that goes off later.
_RETURN_TO_HA = f'ha-manager set "$1" --state {STARTED} >/dev/null 2>&1; exit "$said"'


def stop_steps(guest: StoppedGuest, drain: DrainPlan, *, start_on_abort: bool = True) -> tuple[ActionStep, ...]:
    """Return the steps that shut a guest down. An HA guest ends in the requested state ``stopped``.

    ``run.undo`` starts the guest again, and with *start_on_abort* so does ``run.clean``.
    """
    start = start_step(guest, drain.node, drain.through)
    revert = Revert.on_abort(start) if start_on_abort else Revert.on_undo(start)
    if guest.ha is None:
        return (_shutdown_step(guest, drain, id=f"stop/{guest.vmid}", revert=revert),)
    return tuple(_ha_stop_steps(guest, drain, revert))


def _shutdown_step(guest: StoppedGuest, drain: DrainPlan, *, id: str, revert: Revert) -> ActionStep:
    """Return the native shutdown. HA must ignore an HA guest, and manages it again if the shutdown fails."""
    timeout = drain.shutdown_timeouts.get(str(guest.vmid), DEFAULT_SHUTDOWN_TIMEOUT)
    place, is_ha = PlacedGuest(guest.vmid, guest.type, drain.node), guest.ha is not None
    return start_stop.stop_step(
        {place: timeout},
        id=id,
        title=f"shut down {place.label} gracefully (timeout {duration(timeout)})",
        gate=(partial(is_ignored_by_ha, sid=guest.sid),) if is_ha else (),
        gate_timeout=_HA_GATE_TIMEOUT if is_ha else 0.0,
        queue_length=len(drain.stops),
        revocable=is_ha,
        on_failure=("/bin/sh", "-c", _RETURN_TO_HA, "pvefleet-manage", guest.sid) if is_ha else (),
        revert=revert,
    )


def _ha_stop_steps(guest: StoppedGuest, drain: DrainPlan, revert: Revert) -> Iterator[ActionStep]:
    """Yield the steps that set the resource to ``ignored``, shut the guest down, and set the resource to ``stopped``.

    No undo sets ``stopped`` for a running guest, because HA would then force it off.
    """
    sid, vmid, node, through = guest.sid, guest.vmid, drain.node, drain.through
    or_stopped = partial(_holds_or_stopped, sid=sid, node=node, vmid=vmid)
    or_left = partial(passes_or_guest_left, node=node, vmid=vmid)
    manage = resource_steps.change_resources_step(
        _state_change(guest, STARTED),
        through=through,
        id=f"manage/{vmid}",
        title=f"return {sid} to HA management",
        done=(partial(_is_not_ignored, sid=sid),),
    )
    ignored, stopped = _state_change(guest, IGNORED), _state_change(guest, STOPPED)
    yield resource_steps.change_resources_step(
        ignored,
        through=through,
        id=f"ignore/{vmid}",
        title=f"set the HA state of {sid} to ignored, so that HA cannot force-stop it",
        gate=(partial(crm_commands.resource_accepts_commands, sid=sid),),
        gate_timeout=_HA_GATE_TIMEOUT,
        done=(partial(or_stopped, checks=resource_steps.settings_checks(ignored)),),
        settled=(partial(or_stopped, checks=resource_steps.state_checks(ignored)),),
        revert=Revert.on_abort(manage),
    )
    yield _shutdown_step(guest, drain, id=f"shutdown/{vmid}", revert=Revert.on_undo(manage)).wrap_done(or_stopped)
    yield resource_steps.change_resources_step(
        stopped,
        through=through,
        id=f"stop/{vmid}",
        title=f"set the HA state of {sid} to stopped",
        gate=(partial(gates.still_owns, node=node, vmids=(vmid,)), partial(gates.does_not_run, node=node, vmid=vmid)),
        done=(partial(_is_not_ignored, sid=sid), partial(or_left, checks=resource_steps.settings_checks(stopped))),
        settled=(partial(or_left, checks=resource_steps.state_checks(stopped)),),
        revert=revert,
    )


def start_step(guest: StoppedGuest, node: str, through: str) -> ActionStep:
    """Return the step that starts a guest again after a drain has shut it down."""
    if guest.ha is not None:
        return resource_steps.change_resources_step(
            _state_change(guest, STARTED),
            through=through,
            id=f"start/{guest.vmid}",
            title=f"start {guest.sid} {guest.name}".rstrip() + " again",
            gate=(
                partial(_runs_only_on_its_owner, guest=guest),
                partial(no_import_where_ha_starts, vmids=(guest.vmid,)),
            ),
        )
    place = PlacedGuest(guest.vmid, guest.type, node)
    return start_stop.start_step(
        (start_stop.start_after_backup(place),),
        id=f"start/{guest.vmid}",
        title=f"start {place.label} again",
        gate=(partial(gates.still_owns, node=node, vmids=(guest.vmid,)),),
    )


def _runs_only_on_its_owner(cluster: Cluster, *, guest: StoppedGuest) -> Verdict:
    """Check that no other node runs an HA guest. HA starts it on its owner, which may have changed since the drain."""
    owners = unanimous_owners(cluster).value
    if guest.vmid not in owners:
        return unmet(f"guest {guest.vmid} was not found in the guest list")
    start = start_stop.plain_start(PlacedGuest(guest.vmid, guest.type, owners[guest.vmid]))
    return gates.runs_nowhere_else(cluster, guests=(start,))


def stopped_guests_advice(drain: DrainPlan, outcome: Outcome[Any]) -> Fix:
    """Name the guests that an unfinished run has stopped and not started again, and the command that starts them."""
    stopped = [
        f"{TYPE_LABELS[guest.type]} {guest.vmid}"
        for guest in drain.stops
        if any(f"{verb}/{guest.vmid}" in outcome.acted for verb in ("ignore", "shutdown", "stop"))
        and not any(f"{verb}/{guest.vmid}" in outcome.acted for verb in ("start", "manage"))
    ]
    if not (stopped and outcome.incomplete):
        return ()
    note = remark(f"this run has shut down, or tried to shut down, {', '.join(stopped)} on {drain.node}")
    return (note, *undrain_advice("start the stopped guests and restore their HA state", drain.node, outcome))


def undrain_advice(text: str, node: str, outcome: Outcome[Any]) -> Fix:
    """Advise ``node.undrain``, which is the next command once the run is closed."""
    command = TaskCall("node.undrain", node)
    condition = "After you abort the run" if outcome.is_open else ""
    return pvefleet_step(text, command, condition=condition), suggest(command)


def is_ignored_by_ha(cluster: Cluster, *, sid: str) -> Verdict:
    """Check that ``qm`` and ``pct`` act on the guest themselves, and that the CRM has dropped the resource."""
    state = requested_state(cluster, sid=sid)
    if state != IGNORED:
        return unmet(f"the requested HA state of {sid} is {state or 'unknown'}, so HA would handle the shutdown")
    return resource_steps.has_reached_state(cluster, sid=sid, state=IGNORED)


def _is_not_ignored(cluster: Cluster, *, sid: str) -> Verdict:
    state = requested_state(cluster, sid=sid)
    return unmet(f"the requested HA state of {sid} is {state or 'unknown'}") if state in ("", IGNORED) else MET


def _holds_or_stopped(cluster: Cluster, *, checks: tuple[Check, ...], sid: str, node: str, vmid: int) -> Verdict:
    """Check an early step of the shutdown. It is obsolete once the resource is ``stopped`` or has left the node."""
    state = requested_state(cluster, sid=sid)
    if state == IGNORED:
        return first_unmet(checks, cluster)
    return MET if state == STOPPED else passes_or_guest_left(cluster, checks=checks, node=node, vmid=vmid)


def _state_change(guest: StoppedGuest, state: str) -> tuple[ResourceChange]:
    assert guest.ha is not None
    return (ResourceChange(guest.sid, guest.sid, guest.ha, replace(guest.ha, state=state)),)
