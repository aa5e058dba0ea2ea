"""Make one native command in an in-memory cluster fail with one of the leftovers in ``native_leftovers.py``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from lab.pve.cfs import CommandError
from tests.support.in_memory.call import Call, Interrupted, Work
from tests.support.in_memory.programs.replication import SCHEDULER_SECONDS
from tests.support.in_memory.stage import Stage
from tests.support.native_leftovers import Ending, Leftover

TASK_SECONDS = 300.0
"""The seconds for which a task keeps running after pvefleet is killed."""


def native_call(argv: Sequence[str]) -> str:
    """Return a short name for a command line, such as ``qm migrate 100``, ``qmrestore 101`` or ``pvecm add``."""
    if argv[:1] == ["qmrestore"] or argv[:2] == ["qm", "create"]:
        return f"qmrestore {argv[2]}"
    return " ".join(argv[:2] if argv[:1] == ["pvecm"] else argv[:3])


def verb_of(call: str) -> str:
    """Return the entry of ``Leftover.verbs`` that matches *call*."""
    program, verb, *_ = [*call.split(), "", ""]
    return verb if program in ("qm", "pct", "pvesr", "pvecm") else program


@dataclass
class NativeFault:
    """Makes the first *call* on *stage* end with *leftover*. Later calls succeed.

    Attributes:
        kill_pvefleet: ends the current process of pvefleet.
        was_triggered: whether the call was made.
        lost_power: the guests that were running on a node when it lost power.
        commands_during_task: the native commands for the guest that were run while its task was still running.
    """

    stage: Stage
    call: str
    leftover: Leftover
    kill_pvefleet: Callable[[], object] = lambda: None
    was_triggered: bool = False
    lost_power: set[int] = field(default_factory=set)
    commands_during_task: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.stage.on("^(qm|qmrestore|pct|pvesr|pvecm) ", self._run)

    def _run(self, call: Call) -> Work:
        if self.was_triggered or native_call(call.argv) != self.call:
            return (yield from call.proceed())
        self.was_triggered, leftover = True, self.leftover
        if leftover.join_break:
            call.node.join_break = leftover.join_break
            if leftover.ending is Ending.POWER_CUT:
                self._boot_later(call.name)
            return (yield from call.proceed())
        if call.argv[0] == "pvesr":
            self.stage.call_later(SCHEDULER_SECONDS, partial(self._leave, call))
            return ""
        # The commands that the node has started before this one complete first.
        yield 2.0
        self._leave(call)
        if leftover.ending is Ending.STILL_RUNS:
            self._keep_running(call)
            raise Interrupted(TASK_SECONDS)
        raise Interrupted if leftover.ending is Ending.POWER_CUT else CommandError(leftover.error)

    def _leave(self, call: Call) -> None:
        self.leftover.leave(call)
        if self.leftover.ending is Ending.POWER_CUT:
            self.lost_power.update(call.node.running_guests)
            self.stage.power_off(call.name)
            self._boot_later(call.name)

    def _boot_later(self, name: str) -> None:
        self.stage.call_later(self.stage.seconds["boot"], partial(self.stage.power_on, name))

    def _keep_running(self, call: Call) -> None:
        program, verb, vmid = call.argv[:3]
        kind = "qmrestore" if self.call.startswith("qmrestore") else f"{'qm' if program == 'qm' else 'vz'}{verb}"
        call.world.task(call.name, kind.replace("qmm", "qm"), vmid)
        pattern = rf"^(qm|pct|qmrestore) (?!status|config)\S+ {vmid}\b"
        watch = self.stage.before(pattern, lambda other: self.commands_during_task.append(other.line))
        self.stage.call_later(TASK_SECONDS, watch.remove)
        self.stage.call_later(TASK_SECONDS, partial(call.world.tasks.pop, call.name, None))
        self.kill_pvefleet()
