"""The steps that start, shut down and stop guests with ``qm`` and ``pct``.

Each builder provides the native command, the common gates and the verification. A caller passes its own gates and
further fields of the step. No builder handles HA: ``qm`` and ``pct`` pass a request for an HA resource on to HA, unless
its requested state is ``ignored``.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Unpack

from pvefleet.engine.commands import Command, Queued
from pvefleet.engine.steps import ActionOptions, ActionStep, OnResume
from pvefleet.engine.targets import Access, Target, guest_targets
from pvefleet.facts.guests.configs import LIVE_TASKS
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.steps.debug_start import debug_retry
from pvefleet.features.guests.steps.diagnosis import start_diagnosis
from pvefleet.features.guests.steps.guest_lanes import BEGIN_SECONDS, TASK_SECONDS, PlacedGuest
from pvefleet.features.guests.steps.pending_imports import no_import_pending
from pvefleet.model.guests.guest import PROGRAMS
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import Check

MAX_PARALLEL = 4
"""How many guests a node starts or shuts down at the same time."""
BOOT_TIMEOUT = 900
"""Seconds for which :func:`start_after_boot` waits for a node to finish booting."""
_START_TIMEOUT = 300.0
"""Seconds for one start. Proxmox VE itself waits 300 s for a missing volume."""
_SHUTDOWN_MARGIN = 120.0
_BACKUP_TIMEOUT = 1800
"""Seconds for which the start of a container waits for its backup. Unlike ``qm``, ``pct`` refuses that lock."""

_AFTER_BOOT = f"timeout {BOOT_TIMEOUT} systemctl is-system-running --wait >/dev/null 2>&1\n"
_AFTER_BACKUP = f"""\
live_tasks() {{
{LIVE_TASKS}}}
waited=0
while grep -qsx 'lock: backup' "/etc/pve/local/lxc/$2.conf" && live_tasks | grep -q :vzdump:; do
  case $(pct status "$2") in *running*) break ;; esac
  [ $((waited += 10)) -le {_BACKUP_TIMEOUT} ] || break
  sleep 10
done
"""
_START_IF_STOPPED = """\
case $("$1" status "$2") in *running*) exit 0 ;; esac
exec "$1" start "$2"
"""
_START_UNLESS_RUNNING = """\
! "$program" status "$id" | grep -q running || exit 0
exec "$program" start "$id"
"""


@dataclass(frozen=True, slots=True)
class GuestStart:
    """The command that starts one guest on the node *target*, as the background task named *task*.

    The command may first *wait* that many seconds for a backup.
    """

    vmid: int
    type: str
    target: str
    task: str
    command: Command
    wait: float = 0.0


def plain_start(guest: PlacedGuest, *, max_parallel: int = MAX_PARALLEL, revocable: bool = False) -> GuestStart:
    """Return a plain ``qm start`` or ``pct start``."""
    command = guest.command("start", max_parallel=max_parallel, revocable=revocable)
    return GuestStart(guest.vmid, guest.type, guest.node, guest.task, command)


def start_after_boot(guest: PlacedGuest, *, task: str) -> GuestStart:
    """Return a start that first waits for the node to finish booting.

    The node starts guests with ``onboot: 1`` itself while it boots. A guest that is running by then is left alone.
    A container also waits for its backup, because the node catches up on missed backup jobs after the boot.
    """
    return _start_after_waiting(guest, _AFTER_BOOT, task)


def start_after_backup(guest: PlacedGuest) -> GuestStart:
    """Return a start that first waits for a container's backup, which may have started since the guest was stopped."""
    return _start_after_waiting(guest, "", guest.task) if guest.type == "lxc" else plain_start(guest)


def _start_after_waiting(guest: PlacedGuest, script: str, task: str) -> GuestStart:
    is_container = guest.type == "lxc"
    script += (_AFTER_BACKUP if is_container else "") + _START_IF_STOPPED
    start = _scripted_start(guest, script, (), (), Queued(task, TASK_SECONDS, MAX_PARALLEL))
    return replace(start, wait=_BACKUP_TIMEOUT) if is_container else start


def start_after_script(
    guest: PlacedGuest, script: str, *arguments: str, notes: Sequence[str], queued: Queued
) -> GuestStart:
    """Return a start that first runs a shell *script*. A guest that is already running is left alone.

    The script receives ``qm`` or ``pct``, the VMID and *arguments*. It must assign the first two to the variables
    ``program`` and ``id``. The plan shows *notes* in place of the script.
    """
    return _scripted_start(guest, script + _START_UNLESS_RUNNING, arguments, notes, queued)


def start_step(
    starts: Sequence[GuestStart],
    *,
    id: str,
    title: str,
    gate: Sequence[Check],
    before: Sequence[Command] = (),
    done: Sequence[Check] = (),
    settled: Sequence[Check] = (),
    timeout: float | None = None,
    on_resume: OnResume = OnResume.REPORT,
    previous_owner: str = "",
    check_other_nodes: bool = True,
    check_earlier_tasks: bool = True,
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that starts guests and verifies that they are running and that their tasks have succeeded.

    Its gate always checks that no import into a volume of the guests is pending on their nodes.

    Args:
        gate: the caller's own gates, which are checked first. Usually :func:`.guests.steps.gates.still_owns`.
        before: commands that run before the starts.
        done: checks that replace the whole verification, for example to continue after one guest has failed.
        settled: checks that replace :func:`starts_succeeded`.
        timeout: replaces :func:`start_timeout`.
        previous_owner: the node from which the guests are taken over. It may run the guests that it still owns.
        check_other_nodes: add the gate that no other node is running one of the guests.
        check_earlier_tasks: add the gates that no task of an earlier attempt is still running.
    """
    tasks = [(start.target, start.task) for start in starts]
    nowhere_else = partial(gates.runs_nowhere_else, guests=tuple(starts), previous_owner=previous_owner)
    no_import = partial(no_import_pending, places=tuple((start.target, start.vmid) for start in starts))
    return ActionStep(
        id=id,
        title=title,
        gate=(
            *gate,
            *((nowhere_else,) if check_other_nodes else ()),
            *(_idle(tasks) if check_earlier_tasks else ()),
            no_import,
        ),
        continues_after_failure=True,
        act=(*before, *(start.command for start in starts)),
        targets=tuple(Target(start.vmid, task="" if done else "start") for start in starts),
        diagnosis=start_diagnosis(start.vmid for start in starts),
        verbose_retry=debug_retry({start.task: start.vmid for start in starts if start.type == "lxc"}),
        on_resume=on_resume,
        done=tuple(done) or tuple(partial(gates.runs_on, node=start.target, vmid=start.vmid) for start in starts),
        settled=tuple(settled) if done or settled else starts_succeeded(starts),
        timeout=start_timeout(starts) if timeout is None else timeout,
        **options,
    )


def starts_succeeded(starts: Sequence[GuestStart]) -> tuple[Check, ...]:
    """Return the checks that the tasks of *starts* have succeeded."""
    return _succeeded((start.target, start.task) for start in starts)


def start_timeout(starts: Sequence[GuestStart]) -> float:
    """Return the seconds that *starts* may take together."""
    rounds = math.ceil(_longest_queue((start.target, start.task) for start in starts) / MAX_PARALLEL)
    return _START_TIMEOUT * rounds + max(start.wait for start in starts)


def stop_step(
    timeouts: Mapping[PlacedGuest, int],
    *,
    id: str,
    title: str,
    gate: Sequence[Check] = (),
    done: Sequence[Check] = (),
    settled: Sequence[Check] = (),
    timeout: float | None = None,
    force: bool = False,
    queue_length: int = 0,
    revocable: bool = False,
    on_failure: Sequence[str] = (),
    **options: Unpack[ActionOptions],
) -> ActionStep:
    """Return the step that shuts guests down and verifies that they are off and that their tasks have succeeded.

    Its gate always checks that no task of an earlier attempt is still running. The arguments from *gate* to *timeout*
    are as for :func:`start_step`.

    Args:
        timeouts: the guests, each with the seconds that it gets for a clean shutdown.
        force: stop a guest that has not shut down within its timeout.
        queue_length: how many shutdowns may be queued on the node, if other lanes add theirs. It extends the timeout.
        revocable, on_failure: as for :class:`Queued`.
    """
    tasks = [(guest.node, guest.task) for guest in timeouts]
    forcing = ("--forceStop", "1") if force else ()
    rounds = math.ceil(max(queue_length, _longest_queue(tasks)) / MAX_PARALLEL)
    return ActionStep(
        id=id,
        title=title,
        gate=(*gate, *_idle(tasks)),
        continues_after_failure=True,
        act=tuple(
            guest.command(
                "shutdown",
                "--timeout",
                str(seconds),
                *forcing,
                max_parallel=MAX_PARALLEL,
                revocable=revocable,
                on_failure=on_failure,
            )
            for guest, seconds in timeouts.items()
        ),
        targets=guest_targets((guest.vmid for guest in timeouts), Access.INTERRUPTS),
        done=tuple(done) or tuple(partial(gates.does_not_run, node=guest.node, vmid=guest.vmid) for guest in timeouts),
        settled=tuple(settled) if done or settled else _succeeded(tasks),
        timeout=_SHUTDOWN_MARGIN + rounds * max(timeouts.values()) if timeout is None else timeout,
        **options,
    )


def hard_stop_step(guest: PlacedGuest, *, gate: Sequence[Check]) -> ActionStep:
    """Return the step that stops a guest at once. The guest loses what it has not written to its disks."""
    tasks = [(guest.node, guest.task)]
    return ActionStep(
        id=f"stop/{guest.vmid}",
        title=f"stop {guest.label}",
        gate=(*gate, *_idle(tasks)),
        act=(guest.command("stop", max_parallel=1),),
        targets=(Target(guest.vmid, Access.DISCARDS),),
        done=(partial(gates.does_not_run, node=guest.node, vmid=guest.vmid),),
        settled=_succeeded(tasks),
        timeout=_SHUTDOWN_MARGIN,
    )


def _scripted_start(
    guest: PlacedGuest, script: str, arguments: Sequence[str], notes: Sequence[str], queued: Queued
) -> GuestStart:
    program = PROGRAMS[guest.type]
    argv = ("/bin/sh", "-c", script, "pvefleet-start", program, str(guest.vmid), *arguments)
    note = "; ".join((*notes, f"{program} start {guest.vmid}"))
    command = Command(guest.node, argv, BEGIN_SECONDS, note=note, queued=queued)
    return GuestStart(guest.vmid, guest.type, guest.node, queued.name, command)


def _idle(tasks: Iterable[tuple[str, str]]) -> tuple[Check, ...]:
    return tuple(partial(detached_tasks.is_not_running, node=node, task=task) for node, task in tasks)


def _succeeded(tasks: Iterable[tuple[str, str]]) -> tuple[Check, ...]:
    return tuple(partial(detached_tasks.queued_task_succeeded, node=node, task=task) for node, task in tasks)


def _longest_queue(tasks: Iterable[tuple[str, str]]) -> int:
    """Return the highest number of tasks on one node."""
    return max(Counter(node for node, _ in tasks).values())
