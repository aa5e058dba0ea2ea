"""Steps that shut a guest down without force while its node is drained, and start it again.

HA gives a guest 60 s to shut down and then kills a VM, and ``qm shutdown`` hands an HA guest over to HA. So the HA
resource is set to ``ignored`` for the shutdown, and to ``stopped`` only after the guest is off.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from pvefleet.cluster.ha_model import build_ha_model
from pvefleet.cluster.verdict import MET, Check, Verdict, first_unmet, unmet
from pvefleet.core.advice import Fix, pvefleet_step, remark, suggest
from pvefleet.core.formatting import duration
from pvefleet.core.program import PROGRAM
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.steps import Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT
from pvefleet.guests.steps import gates, guest_lanes, start_stop
from pvefleet.guests.steps.guest_lanes import PlacedGuest
from pvefleet.guests.steps.guest_marks import TYPE_LABELS
from pvefleet.guests.steps.pending_imports import no_import_where_ha_starts
from pvefleet.ha import crm_commands, resource_steps
from pvefleet.ha.resource_steps import IGNORED, STARTED, STOPPED, ResourceChange, settings_of
from pvefleet.maintenance.checks import passes_or_guest_left
from pvefleet.maintenance.drain_plan import DrainPlan
from pvefleet.maintenance.guest_verdicts import StoppedGuest

_HA_GATE_TIMEOUT = 120.0
# Runs on the node even if pvefleet is killed. HA adopts a running guest, and restarts one that goes off later.
_RETURN_TO_HA = f'ha-manager set "$1" --state {STARTED} >/dev/null 2>&1; exit "$said"'


def stop_steps(guest: StoppedGuest, drain: DrainPlan) -> tuple[Step, ...]:
    """Return the steps that shut a guest down. An HA guest ends in the requested state ``stopped``."""
    node, through = drain.node, drain.through
    timeout = drain.shutdown_timeouts.get(str(guest.vmid), DEFAULT_SHUTDOWN_TIMEOUT)
    place = PlacedGuest(guest.vmid, guest.type, node)
    start = start_step(guest, node, through)
    shutdown = start_stop.stop_step(
        {place: timeout},
        id=f"stop/{guest.vmid}",
        title=f"shut down {place.label} gracefully (timeout {duration(timeout)})",
        reads=guest_lanes.READS,
        queue_length=len(drain.stops),
    )
    if guest.ha is None:
        return (replace(shutdown, undo=start, temporary=True),)
    *before, stop = _ha_stop_steps(guest, place, shutdown, through)
    return (*before, replace(stop, undo=start, temporary=True))


def _ha_stop_steps(guest: StoppedGuest, place: PlacedGuest, shutdown: Step, through: str) -> Iterator[Step]:
    sid, vmid, node = _sid(guest), guest.vmid, place.node

    def unless_stopped_or_left(checks: tuple[Check, ...]) -> tuple[Check, ...]:
        return (partial(_holds_or_stopped, checks=checks, sid=sid, node=node, vmid=vmid),)

    restore = replace(
        _set_state(guest, STARTED, through, f"manage/{vmid}", f"return {sid} to HA management"),
        done=(partial(_is_not_ignored, sid=sid),),
    )
    title = f"set the HA state of {sid} to ignored, so that HA cannot force-stop it"
    ignore = _set_state(guest, IGNORED, through, f"ignore/{vmid}", title)
    yield replace(
        ignore,
        gate=(*ignore.gate, partial(crm_commands.resource_accepts_commands, sid=sid)),
        gate_timeout=_HA_GATE_TIMEOUT,
        done=unless_stopped_or_left(ignore.done),
        settled=unless_stopped_or_left(ignore.settled),
        undo=restore,
        temporary=True,
    )
    (command,) = shutdown.act
    on_failure = ("/bin/sh", "-c", _RETURN_TO_HA, "pvefleet-manage", sid)
    yield replace(
        shutdown,
        id=f"shutdown/{vmid}",
        reads=shutdown.reads | resource_steps.READS,
        gate=(*shutdown.gate, partial(is_ignored_by_ha, sid=sid)),
        gate_timeout=_HA_GATE_TIMEOUT,
        act=(place.queue(command.argv, max_parallel=start_stop.MAX_PARALLEL, on_failure=on_failure, note=""),),
        done=unless_stopped_or_left(shutdown.done),
        undo=restore,
    )
    stop = _set_state(guest, STOPPED, through, f"stop/{vmid}", f"set the HA state of {sid} to stopped")
    yield replace(
        stop,
        gate_reads=frozenset({GUESTS}),
        gate=(*stop.gate, partial(gates.still_owns, node=node, vmids=(vmid,)), *shutdown.done),
        done=(
            partial(_is_not_ignored, sid=sid),
            partial(passes_or_guest_left, checks=stop.done, node=node, vmid=vmid),
        ),
        settled=(partial(passes_or_guest_left, checks=stop.settled, node=node, vmid=vmid),),
    )


def start_step(guest: StoppedGuest, node: str, through: str) -> Step:
    """Return the step that starts a guest again after a drain has shut it down."""
    if guest.ha is not None:
        title = f"start {_sid(guest)} {guest.name}".rstrip() + " again"
        step = _set_state(guest, STARTED, through, f"start/{guest.vmid}", title)
        gate: tuple[Check, ...] = (
            *step.gate,
            partial(_runs_only_on_its_owner, guest=guest),
            partial(no_import_where_ha_starts, vmids=(guest.vmid,)),
        )
        return replace(step, gate=gate, gate_reads=step.gate_reads | {GUESTS})
    place = PlacedGuest(guest.vmid, guest.type, node)
    return start_stop.start_step(
        (start_stop.start_after_backup(place),),
        id=f"start/{guest.vmid}",
        title=f"start {place.label} again",
        reads=guest_lanes.READS,
        gate=(partial(gates.still_owns, node=node, vmids=(guest.vmid,)),),
    )


def _runs_only_on_its_owner(facts: ClusterFacts, *, guest: StoppedGuest) -> Verdict:
    """Check that no other node runs an HA guest. HA starts it on its owner, which may have changed since the drain."""
    owners = gates.guest_owners(facts)
    if owners is None:
        return gates.OWNERS_DISAGREE
    if guest.vmid not in owners:
        return unmet(f"guest {guest.vmid} was not found in the guest list")
    start = start_stop.plain_start(PlacedGuest(guest.vmid, guest.type, owners[guest.vmid]))
    return gates.runs_nowhere_else(facts, guests=(start,))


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
    command = f"{PROGRAM} node.undrain {node}"
    condition = "After you abort the run" if outcome.is_open else ""
    return pvefleet_step(text, command, condition=condition), suggest(command)


def is_ignored_by_ha(facts: ClusterFacts, *, sid: str) -> Verdict:
    """Check that ``qm`` and ``pct`` act on the guest themselves, and that the CRM has dropped the resource."""
    state = _requested_state(facts, sid)
    if state != IGNORED:
        return unmet(f"the requested HA state of {sid} is {state or 'unknown'}, so HA would handle the shutdown")
    return resource_steps.has_reached_state(facts, sid=sid, state=IGNORED)


def _is_not_ignored(facts: ClusterFacts, *, sid: str) -> Verdict:
    state = _requested_state(facts, sid)
    return unmet(f"the requested HA state of {sid} is {state or 'unknown'}") if state in (None, IGNORED) else MET


def _holds_or_stopped(facts: ClusterFacts, *, checks: tuple[Check, ...], sid: str, node: str, vmid: int) -> Verdict:
    """Check an early step of the shutdown. It is obsolete once the resource is ``stopped`` or has left the node."""
    state = _requested_state(facts, sid)
    if state == IGNORED:
        return first_unmet(checks, facts)
    return MET if state == STOPPED else passes_or_guest_left(facts, checks=checks, node=node, vmid=vmid)


def _requested_state(facts: ClusterFacts, sid: str) -> str | None:
    """Return the requested state of an HA resource; None if it was not read or is no longer configured."""
    resource = (build_ha_model(facts).resources or {}).get(sid)
    return settings_of(resource).state if resource else None


def _sid(guest: StoppedGuest) -> str:
    return f"{'vm' if guest.type == 'qemu' else 'ct'}:{guest.vmid}"


def _set_state(guest: StoppedGuest, state: str, through: str, id: str, title: str) -> Step:
    assert guest.ha is not None
    change = ResourceChange(_sid(guest), _sid(guest), guest.ha, replace(guest.ha, state=state))
    step = resource_steps.change_resources_step((change,), through=through, id=id, title=title)
    # The generic undo would set the state to "stopped", and HA would then force a running VM.
    return replace(step, undo=None)
