"""The lanes that change the power state of guests: one lane for each guest, so that a failure stops no other guest."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from pvefleet.core.formatting import duration
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import requested_states
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.lanes import Lane, Use
from pvefleet.engine.steps import ActionOptions, ActionStep, Revert, VerificationStep, blocked_step
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.base import QUORUM
from pvefleet.features.guest_power import checks
from pvefleet.features.guest_power.other_site import with_release
from pvefleet.features.guest_power.premise import Action, BlockedGuest, PowerGuest, Premise
from pvefleet.features.guests.owed_steps import forget_starts_step
from pvefleet.features.guests.startup import Position, start_waves, stop_waves
from pvefleet.features.guests.steps import gates, guest_state, pending_imports, start_stop
from pvefleet.features.guests.steps.diagnosis import start_diagnosis
from pvefleet.features.guests.steps.leftovers import guest_repairs
from pvefleet.features.guests.steps.start_stop import MAX_PARALLEL
from pvefleet.features.ha import crm_commands
from pvefleet.features.ha.resource_steps import STARTED
from pvefleet.model import cluster_health
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import Check

_GATE_TIMEOUT = 30.0
"""Seconds. The nodes briefly disagree about the guests' owners while any guest is created or migrated."""
_HA_GATE_TIMEOUT = 180.0
"""Seconds. After a boot, a CRM needs up to 120 s to become the master."""
_HA_COMMAND_TIMEOUT = 30.0
_HA_MARGIN = 120.0
"""Seconds for the cycles of the CRM and the LRM."""
_START_TIMEOUT = 300.0
_STOP_TIMEOUT = 120.0
_RESUME_STABLE_SECONDS = 2.0
"""A VM whose storage still fails is paused again at once."""
_QUEUE_AHEAD = 100


def power_waves(guests: Sequence[PowerGuest], *, powers_off: bool) -> list[tuple[PowerGuest, ...]]:
    """Return the guests that are changed at the same time, in order. ``stopall`` begins with the highest VMID."""

    def position(guest: PowerGuest) -> Position:
        return Position(guest.vmid, guest.node, guest.startup.order, guest.startup.up)

    if powers_off:
        return [wave.guests[::-1] for wave in stop_waves(guests, position)]
    return [wave.guests for wave in start_waves(guests, position)]


_ACCESS = {
    Action.START: Access.USES,
    Action.RESUME: Access.USES,
    Action.SHUTDOWN: Access.INTERRUPTS,
    Action.REBOOT: Access.INTERRUPTS,
    Action.STOP: Access.DISCARDS,
}
"""A hard stop loses what the guest has not written to its disks."""


def power_lanes(
    premise: Premise, action: Action, default_timeout: int, *, record_stop: Callable[[int], ActionStep] | None = None
) -> Iterator[Lane]:
    """Yield the lanes in startup order. *default_timeout* is the shutdown timeout of guests without ``down=``.

    *record_stop* returns the last step for the VMID of a guest that is held for another cluster. Such a stop is not
    undone, because a start needs evidence about that cluster.
    """
    waves, settled = power_waves(premise.guests, powers_off=action.powers_off), set(premise.settled)
    for number, wave in enumerate(waves):
        per_node = Counter(guest.node for guest in wave)
        longest: dict[str, int] = {}
        for guest in wave:
            longest[guest.node] = max(longest.get(guest.node, 0), shutdown_timeout(guest, default_timeout))
        for guest in wave:
            builder = _StepBuilder(
                guest,
                premise,
                timeout=shutdown_timeout(guest, default_timeout),
                rounds=math.ceil(per_node[guest.node] / MAX_PARALLEL),
                longest_timeout=longest[guest.node],
            )
            # A delay is needed only if other guests start later. An undo starts the first wave last.
            is_last_start = number == (0 if action.powers_off else len(waves) - 1)
            steps = builder.steps(action, delay=0 if is_last_start else guest.startup.up or 0, can_undo=not record_stop)
            if guest.vmid in settled:
                steps += (forget_starts_step(guest.node, (guest.vmid,), id=f"owed/{guest.vmid}"),)
            if record_stop:
                steps += (record_stop(guest.vmid),)
            yield Lane(steps, _uses(guest, action), queued=True, wave=number)
    for blocked in premise.blocked:
        yield Lane((_blocked_step(blocked, action),))
    if action in (Action.START, Action.REBOOT) and len(premise.guests) > 1:
        promises = [guest.promise(running=True) for guest in premise.guests]
        yield Lane(guest_state.verification_step(promises), final=True)


def shutdown_timeout(guest: PowerGuest, default: int) -> int:
    """Return the seconds that a guest gets to shut down. As for ``stopall``, ``down=`` takes precedence."""
    return guest.startup.down or default


def _uses(guest: PowerGuest, action: Action) -> tuple[Use, ...]:
    """Limit the lanes on the guest's node. The LRM has its own limit.

    A shutdown can hang, so it is submitted only when a slot is free: a queue would also hold up a later ``guest.stop``.
    """
    if guest.ha_state and action not in (Action.REBOOT, Action.RESUME):
        return ()
    ahead = 0 if action in (Action.SHUTDOWN, Action.REBOOT) else _QUEUE_AHEAD
    return (Use(f"node:{guest.node}", MAX_PARALLEL + ahead),)


def _blocked_step(blocked: BlockedGuest, action: Action) -> VerificationStep:
    guest, reason = blocked.guest, f"{blocked.reason} ({blocked.code})"
    title = f"{action.verb} {guest.label} (blocked)"
    return blocked_step(f"{action}/{guest.vmid}", title, reason, targets=(Target(guest.vmid),))


@dataclass(frozen=True, slots=True)
class _StepBuilder:
    """Builds the steps of one guest.

    Attributes:
        timeout: seconds that the guest gets to shut down.
        rounds: how many guests, including this one, may have to use one slot of the node in turn.
        longest_timeout: the longest shutdown timeout among the node's guests in this wave.
    """

    guest: PowerGuest
    premise: Premise
    timeout: int
    rounds: int
    longest_timeout: int

    def steps(self, action: Action, *, delay: int, can_undo: bool) -> tuple[ActionStep, ...]:
        """Return the steps of *action*. *delay* is the time from the guest's start to that of the next wave."""
        if action is Action.REBOOT:
            return (self._reboot(delay),)
        if action is Action.RESUME:
            return (self._start(delay) if self.guest.hibernated else self._resume(),)
        if action is Action.START:
            return with_release(self._start(delay, Revert.on_undo(self._shutdown())), self.guest)
        revert = Revert.on_undo(self._start(delay)) if can_undo else None
        return (self._shutdown(revert) if action is Action.SHUTDOWN else self._stop(revert),)

    def _start(self, delay: int, revert: Revert | None = None) -> ActionStep:
        guest = self.guest
        gate = (
            partial(checks.can_start_guests, node=guest.node),
            partial(checks.is_owned_and_runs_nowhere_else, guest=guest),
        )
        title = f"{'resume hibernated' if guest.hibernated else 'start'} {guest.label}"
        timeout = _START_TIMEOUT * self.rounds
        if guest.ha_state:
            arguments = ("set", guest.sid, "--state", STARTED)
            step = self._through_ha(Action.START, title, arguments, gate, timeout, revert, delay=delay)
            return pending_imports.with_import_gate(step, (guest.node, guest.vmid))
        runs = partial(gates.runs_on, node=guest.node, vmid=guest.vmid)
        return start_stop.start_step(
            [start_stop.plain_start(guest.place, revocable=True)],
            id=f"{Action.START}/{guest.vmid}",
            title=title + _then_wait(delay),
            gate=(*gate, partial(checks.is_managed_as_planned, guest=guest)),
            check_other_nodes=False,
            settled=(partial(checks.task_had_effect, guest=guest, task=guest.place.task, effect=runs),),
            timeout=timeout,
            **self._queue_options(revert, stable_for=delay),
        )

    def _shutdown(self, revert: Revert | None = None) -> ActionStep:
        guest, timeout = self.guest, self.timeout
        title = f"shut down {guest.label} within {duration(timeout)}"
        longest = self.rounds * (self.longest_timeout + _STOP_TIMEOUT)
        if guest.ha_state:
            return self._stop_through_ha(Action.SHUTDOWN, title, timeout, longest, revert)
        is_off = partial(gates.does_not_run, node=guest.node, vmid=guest.vmid)
        return start_stop.stop_step(
            {guest.place: timeout},
            id=f"{Action.SHUTDOWN}/{guest.vmid}",
            title=title,
            gate=(partial(checks.is_managed_as_planned, guest=guest),),
            revocable=True,
            settled=(partial(checks.task_had_effect, guest=guest, task=guest.place.task, effect=is_off),),
            timeout=longest,
            **self._queue_options(revert),
        )

    def _stop(self, revert: Revert | None) -> ActionStep:
        guest = self.guest
        title, timeout = f"stop {guest.label}", self.rounds * _STOP_TIMEOUT
        if guest.ha_state:
            return self._stop_through_ha(Action.STOP, title, 0, timeout, revert)
        options = () if guest.node in self.premise.without_overrule else ("--overrule-shutdown", "1")
        # Hanging shutdowns may hold the guest's usual task and all of the usual slots.
        task = f"stop-{guest.vmid}"
        command = guest.place.command(
            Action.STOP.value, *options, max_parallel=2 * MAX_PARALLEL, task=task, revocable=True
        )
        is_off = partial(gates.does_not_run, node=guest.node, vmid=guest.vmid)
        return ActionStep(
            id=f"{Action.STOP}/{guest.vmid}",
            title=title,
            gate=self._queue_gate(task),
            act=(command,),
            targets=(Target(guest.vmid, _ACCESS[Action.STOP]),),
            done=(is_off,),
            settled=(partial(checks.task_had_effect, guest=guest, task=task, effect=is_off),),
            timeout=timeout,
            **self._queue_options(revert),
        )

    def _reboot(self, delay: int) -> ActionStep:
        guest, task = self.guest, self.guest.place.task
        command = guest.place.command(
            Action.REBOOT.value, "--timeout", str(self.timeout), max_parallel=MAX_PARALLEL, revocable=True
        )
        has_ended = partial(checks.old_process_has_ended, guest=guest)
        options = self._queue_options(None, stable_for=delay)
        options["leftovers"] = partial(guest_repairs, promise=guest.promise(running=True))
        return ActionStep(
            id=f"{Action.REBOOT}/{guest.vmid}",
            title=f"reboot {guest.label}{_then_wait(delay)}",
            gate=(
                partial(checks.can_start_guests, node=guest.node),
                partial(gates.runs_on, node=guest.node, vmid=guest.vmid),
                partial(pending_imports.no_import_pending, places=((guest.node, guest.vmid),)),
                *self._queue_gate(task),
            ),
            act=(command,),
            targets=(Target(guest.vmid, _ACCESS[Action.REBOOT]),),
            done=(partial(checks.runs_after_reboot, guest=guest),),
            settled=(partial(checks.task_had_effect, guest=guest, task=task, effect=has_ended),),
            timeout=self.timeout + _START_TIMEOUT,
            diagnosis=start_diagnosis((guest.vmid,)),
            **options,
        )

    def _resume(self) -> ActionStep:
        guest, task = self.guest, self.guest.place.task
        runs = partial(checks.is_running_in_qemu, guest=guest)
        return ActionStep(
            id=f"{Action.RESUME}/{guest.vmid}",
            title=f"resume {guest.label}",
            gate=(*self._queue_gate(task), partial(checks.no_other_node_runs, guest=guest)),
            act=(guest.place.command(Action.RESUME.value, max_parallel=MAX_PARALLEL, revocable=True),),
            targets=(Target(guest.vmid, _ACCESS[Action.RESUME]),),
            done=(runs,),
            settled=(partial(checks.task_had_effect, guest=guest, task=task, effect=runs),),
            timeout=self.rounds * _STOP_TIMEOUT,
            **self._queue_options(None, stable_for=_RESUME_STABLE_SECONDS),
        )

    def _queue_gate(self, task: str) -> tuple[Check, ...]:
        is_idle = partial(detached_tasks.is_not_running, node=self.guest.node, task=task)
        return is_idle, partial(checks.is_managed_as_planned, guest=self.guest)

    def _queue_options(self, revert: Revert | None, *, stable_for: float = 0.0) -> ActionOptions:
        """Return the fields that all steps with one queued command have in common."""
        return ActionOptions(
            base=QUORUM,
            allow_cached_facts=True,
            gate_timeout=_GATE_TIMEOUT,
            watch=(watch_queue(self.guest.node),),
            stable_for=float(stable_for),
            revert=revert,
            atomic=True,
        )

    def _stop_through_ha(
        self, action: Action, title: str, seconds: int, timeout: float, revert: Revert | None
    ) -> ActionStep:
        """Return the step that sends the CRM the request that ``qm`` and ``pct`` would send. 0 *seconds* is a stop."""
        sid = self.guest.sid
        gate = (partial(crm_commands.resource_accepts_commands, sid=sid),)
        return self._through_ha(action, title, ("crm-command", "stop", sid, str(seconds)), gate, timeout, revert)

    def _through_ha(
        self,
        action: Action,
        title: str,
        arguments: tuple[str, ...],
        gate: tuple[Check, ...],
        timeout: float,
        revert: Revert | None,
        *,
        delay: int = 0,
    ) -> ActionStep:
        guest, node, running = self.guest, self.premise.ha_node, action is Action.START
        return ActionStep(
            id=f"{action}/{guest.vmid}",
            title=f"{title} through HA{_then_wait(delay)}",
            base=QUORUM,
            allow_cached_facts=True,
            gate=(
                partial(checks.is_managed_as_planned, guest=guest),
                partial(cluster_health.is_pmxcfs_writable, node=node),
                crm_commands.crm_accepts_commands,
                *gate,
            ),
            gate_timeout=_HA_GATE_TIMEOUT + (0 if running else self.timeout),
            act=(Command(node, ("ha-manager", *arguments), _HA_COMMAND_TIMEOUT),),
            targets=(Target(guest.vmid, _ACCESS[action]),),
            consequences=requested_states([(guest.sid, STARTED)]) if running else None,
            done=(partial(guest_state.guests_as_promised, promises=(guest.promise(running=running),)),),
            settled=(partial(checks.ha_has_accepted_request, guest=guest, running=running),),
            timeout=timeout + _HA_MARGIN,
            stable_for=float(delay),
            revert=revert,
            atomic=True,
            diagnosis=start_diagnosis((guest.vmid,)) if running else None,
        )


def _then_wait(seconds: int) -> str:
    """Return the end of the title of a step that ends only after the guest has been running for *seconds*."""
    return f", then wait {duration(seconds)}" if seconds else ""
