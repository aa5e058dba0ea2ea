"""The lanes that change the power state of guests: one lane for each guest, so that a failure stops no other guest."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster import cluster_health
from pvefleet.cluster.runs import detached_tasks
from pvefleet.cluster.verdict import Check, is_blocked
from pvefleet.core.formatting import duration
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import requested_states
from pvefleet.engine.detached import watch_queue
from pvefleet.engine.steps import Lane, Step, Use
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.base import QUORUM
from pvefleet.facts.guests.instances import GUEST_INSTANCES
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.tasks import GUEST_TASKS
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.runs.detached import TASKS
from pvefleet.guest_power import checks
from pvefleet.guest_power.other_site import with_release
from pvefleet.guest_power.premise import Action, BlockedGuest, PowerGuest, Premise
from pvefleet.guests.owed_steps import forget_starts_step
from pvefleet.guests.startup import Position, start_waves, stop_waves
from pvefleet.guests.steps import gates, guest_state, pending_imports, start_stop
from pvefleet.guests.steps.diagnosis import start_diagnosis
from pvefleet.guests.steps.leftovers import guest_repairs
from pvefleet.guests.steps.start_stop import MAX_PARALLEL
from pvefleet.ha import crm_commands
from pvefleet.ha.resource_steps import STARTED

READS = frozenset({QUORUM, GUESTS, TASKS, GUEST_TASKS})
_HA_READS = frozenset({HA})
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


def power_lanes(premise: Premise, action: Action, default_timeout: int) -> Iterator[Lane]:
    """Yield the lanes in startup order. *default_timeout* is the shutdown timeout of guests without ``down=``."""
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
            steps = builder.steps(action, delay=0 if is_last_start else guest.startup.up or 0)
            if guest.vmid in settled:
                steps += (forget_starts_step(guest.node, (guest.vmid,), id=f"owed/{guest.vmid}"),)
            yield Lane(steps, _uses(guest, action), queued=True, wave=number)
    for blocked in premise.blocked:
        yield Lane((_blocked_step(blocked, action),))
    if action in (Action.START, Action.REBOOT) and len(premise.guests) > 1:
        (step,) = guest_state.verification_step([guest.promise(running=True) for guest in premise.guests])
        yield Lane((replace(step, reads=step.reads | {QUORUM}),), final=True)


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


def _blocked_step(blocked: BlockedGuest, action: Action) -> Step:
    never = (partial(is_blocked, reason=f"{blocked.reason} ({blocked.code})"),)
    title = f"{action.verb} {blocked.guest.label} (blocked)"
    return Step(
        id=f"{action}/{blocked.guest.vmid}",
        title=title,
        reads=READS,
        allow_cached_facts=True,
        gate=never,
        act=(),
        targets=(Target(blocked.guest.vmid),),
        done=never,
        timeout=0.0,
    )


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

    def steps(self, action: Action, *, delay: int) -> tuple[Step, ...]:
        """Return the steps of *action*. *delay* is the time from the guest's start to that of the next wave."""
        if action is Action.REBOOT:
            return (_delayed(self._reboot(), delay),)
        if action is Action.RESUME:
            return (_delayed(self._start(), delay) if self.guest.hibernated else self._resume(),)
        start = _delayed(self._start(), delay)
        if action is Action.START:
            return with_release(replace(start, undo=self._shutdown()), self.guest)
        return (replace(self._shutdown() if action is Action.SHUTDOWN else self._stop(), undo=start),)

    def _start(self) -> Step:
        guest = self.guest
        gate = (
            partial(checks.can_start_guests, node=guest.node),
            partial(checks.is_owned_and_runs_nowhere_else, guest=guest),
        )
        title = f"{'resume hibernated' if guest.hibernated else 'start'} {guest.label}"
        timeout = _START_TIMEOUT * self.rounds
        if guest.ha_state:
            step = self._through_ha(Action.START, title, ("set", guest.sid, "--state", STARTED), gate, timeout)
            started = requested_states([(guest.sid, STARTED)])
            step = replace(step, consequences=started, diagnosis=start_diagnosis((guest.vmid,)))
            return pending_imports.with_import_gate(step, (guest.node, guest.vmid))
        step = start_stop.start_step(
            [start_stop.plain_start(guest.place)],
            id=f"{Action.START}/{guest.vmid}",
            title=title,
            gate=gate,
            check_other_nodes=False,
        )
        return self._queued(replace(step, timeout=timeout))

    def _shutdown(self) -> Step:
        guest, timeout = self.guest, self.timeout
        title = f"shut down {guest.label} within {duration(timeout)}"
        longest = self.rounds * (self.longest_timeout + _STOP_TIMEOUT)
        if guest.ha_state:
            return self._stop_through_ha(Action.SHUTDOWN, title, timeout, longest)
        step = start_stop.stop_step({guest.place: timeout}, id=f"{Action.SHUTDOWN}/{guest.vmid}", title=title)
        return self._queued(replace(step, timeout=longest))

    def _stop(self) -> Step:
        guest = self.guest
        title, timeout = f"stop {guest.label}", self.rounds * _STOP_TIMEOUT
        if guest.ha_state:
            return self._stop_through_ha(Action.STOP, title, 0, timeout)
        options = () if guest.node in self.premise.without_overrule else ("--overrule-shutdown", "1")
        # Hanging shutdowns may hold the guest's usual task and all of the usual slots.
        command = guest.place.command(Action.STOP.value, *options, max_parallel=2 * MAX_PARALLEL)
        assert command.queued is not None
        command = replace(command, queued=replace(command.queued, name=f"stop-{guest.vmid}"))
        effect = partial(gates.does_not_run, node=guest.node, vmid=guest.vmid)
        return self._native(Action.STOP, title, command, effect, timeout=timeout)

    def _reboot(self) -> Step:
        guest = self.guest
        step = self._native(
            Action.REBOOT,
            f"reboot {guest.label}",
            guest.place.command(Action.REBOOT.value, "--timeout", str(self.timeout), max_parallel=MAX_PARALLEL),
            partial(checks.old_process_has_ended, guest=guest),
            timeout=self.timeout + _START_TIMEOUT,
        )
        return replace(
            step,
            reads=step.reads | guest_state.READS | {GUEST_INSTANCES},
            gate=(
                partial(checks.can_start_guests, node=guest.node),
                partial(gates.runs_on, node=guest.node, vmid=guest.vmid),
                partial(pending_imports.no_import_pending, places=((guest.node, guest.vmid),)),
                *step.gate,
            ),
            done=(partial(checks.runs_after_reboot, guest=guest),),
            diagnosis=start_diagnosis((guest.vmid,)),
            leftovers=partial(guest_repairs, promise=guest.promise(running=True)),
        )

    def _resume(self) -> Step:
        guest = self.guest
        step = self._native(
            Action.RESUME,
            f"resume {guest.label}",
            guest.place.command(Action.RESUME.value, max_parallel=MAX_PARALLEL),
            partial(checks.is_running_in_qemu, guest=guest),
            timeout=self.rounds * _STOP_TIMEOUT,
        )
        gate: tuple[Check, ...] = (*step.gate, partial(checks.no_other_node_runs, guest=guest))
        return replace(step, gate=gate, reads=step.reads | checks.QEMU_READS, stable_for=_RESUME_STABLE_SECONDS)

    def _native(self, action: Action, title: str, command: Command, effect: Check, *, timeout: float) -> Step:
        assert command.queued is not None
        idle = partial(detached_tasks.is_not_running, node=command.node, task=command.queued.name)
        id_ = f"{action}/{self.guest.vmid}"
        step = Step(id=id_, title=title, gate=(idle,), act=(command,), done=(effect,), timeout=timeout)
        return self._queued(replace(step, targets=(Target(self.guest.vmid, _ACCESS[action]),)))

    def _queued(self, step: Step) -> Step:
        """Complete a step with one queued command and one effect. The command is dropped if the run ends first."""
        (command,), (effect,) = step.act, step.done
        assert command.queued is not None
        return replace(
            step,
            reads=READS,
            gate_reads=_HA_READS,
            allow_cached_facts=True,
            gate=(*step.gate, partial(checks.is_managed_as_planned, guest=self.guest)),
            gate_timeout=_GATE_TIMEOUT,
            act=(replace(command, queued=replace(command.queued, revocable=True)),),
            settled=(partial(checks.task_had_effect, guest=self.guest, task=command.queued.name, effect=effect),),
            watch=(watch_queue(command.node),),
            atomic=True,
        )

    def _stop_through_ha(self, action: Action, title: str, seconds: int, timeout: float) -> Step:
        """Return the step that sends the CRM the request that ``qm`` and ``pct`` would send. 0 *seconds* is a stop."""
        sid = self.guest.sid
        gate = (partial(crm_commands.resource_accepts_commands, sid=sid),)
        return self._through_ha(action, title, ("crm-command", "stop", sid, str(seconds)), gate, timeout)

    def _through_ha(
        self, action: Action, title: str, arguments: tuple[str, ...], gate: tuple[Check, ...], timeout: float
    ) -> Step:
        guest, node, running = self.guest, self.premise.ha_node, action is Action.START
        return Step(
            id=f"{action}/{guest.vmid}",
            title=f"{title} through HA",
            reads=READS | guest_state.READS,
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
            done=(partial(guest_state.guests_as_promised, promises=(guest.promise(running=running),)),),
            settled=(partial(checks.ha_has_accepted_request, guest=guest, running=running),),
            timeout=timeout + _HA_MARGIN,
            atomic=True,
        )


def _delayed(step: Step, seconds: int) -> Step:
    """Return *step* so that it ends only after the guest has been running for *seconds*."""
    if not seconds:
        return step
    return replace(step, title=f"{step.title}, then wait {duration(seconds)}", stable_for=float(seconds))
