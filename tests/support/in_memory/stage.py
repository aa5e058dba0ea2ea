"""The in-memory cluster in action: a World with a simulated clock, on which scripts and native programs run.

There is one implementation of each native program (``programs/table.py``), and an unknown command is an error. The HA
daemons, the replication scheduler and the watchdogs run as time passes. A broken invariant fails the test.
"""

from __future__ import annotations

import heapq
import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from lab.pve.cfs import CommandError
from pvefleet.core.evidence import Proof
from pvefleet.core.node import CommandResult
from pvefleet.engine.tasks_on_node import BACKLOG
from pvefleet.facts.runs import held_run, last_shutdown
from pvefleet.facts.sources import Source
from pvefleet.features.corosync.sources import fallback
from tests.support.in_memory.call import Call, Hook, Interrupted, Program, Violation, Work
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.programs import corosync, guests, power, replication
from tests.support.in_memory.programs.ha import ROUND_SECONDS, HaDaemons
from tests.support.in_memory.programs.table import UNRECORDED, run_program
from tests.support.in_memory.shell import Shell
from tests.support.in_memory.tasks import Task, Tasks
from tests.support.in_memory.world import World

_MAX_IDLE_ROUNDS = 100
"""The daemons reach a steady state within this number of rounds, so a longer wait skips the rest."""
_WATCH_SECONDS = 5.0
_FILE_SOURCES = {
    r"pvefleet/fallback|\bnft ": fallback.SOURCES[0],
    "last-shutdown": last_shutdown.LAST_SHUTDOWN.sources[0],
}
"""The sources that read a node's own files, by the pattern of the scripts that change those files."""


def _default_seconds() -> dict[str, float]:
    return {"snapshot": 1, "delsnapshot": 1, "rollback": 1, "migrate": 1, "replication": 20, "script": 20, "boot": 60}


@dataclass
class Stage:
    """A running cluster.

    Attributes:
        root: the directory for the files of all nodes.
        proofs: the evidence about offline nodes, for procedures that request it.
        logins: the node name and login error of each node, for procedures that test a new login. An empty error means
            that the login works.
        is_live: whether the node clocks run, the guests write, and replication jobs follow their schedules. Otherwise
            a job runs only on request, and the facts of an idle cluster never change, which makes polls cheap.
        sh: the shell that runs the engine's scripts.
        seconds: how long each kind of work takes.
        may_lose_data: the guests whose unreplicated data the test gives up.
        violations: a list that collects the broken invariants. Without it, the first one fails the test.
        commands_run: the node and the command line of every native command that can change something.
        killed: the guests that were stopped by force.
        running_at_shutdown: the node and the VMID of each guest that was still running when its node was shut down.
        stays_down: the nodes that do not return from a reboot.
        after_script: called with the node's name after each script.
        after_boot: called with the node's name after each boot.
        node_program: the model of a program of pvefleet's own that a scenario has installed with :meth:`on`.
    """

    root: Path
    world: World = field(default_factory=World)
    proofs: tuple[Proof, ...] = ()
    logins: tuple[tuple[str, str], ...] = ()
    is_live: bool = False
    sh: str = "/bin/sh"
    now: float = NOW
    seconds: dict[str, float] = field(default_factory=_default_seconds)
    may_lose_data: set[int] = field(default_factory=set)
    violations: list[str] | None = None
    commands_run: list[tuple[str, str]] = field(default_factory=list)
    killed: list[int] = field(default_factory=list)
    running_at_shutdown: list[tuple[str, int]] = field(default_factory=list)
    stays_down: set[str] = field(default_factory=set)
    after_script: list[Callable[[str], object]] = field(default_factory=list)
    after_boot: list[Callable[[str], object]] = field(default_factory=list)
    node_program: Any = None

    def __post_init__(self) -> None:
        self.root.mkdir(parents=True, exist_ok=True)
        self.shell, self.tasks, self.ha = Shell(self), Tasks(self), HaDaemons(self)
        self.partitions = corosync.partitions(self.world)
        self.timers: dict[tuple[str, str], float] = {}
        """When each timer, given as its node and unit, is due."""
        self._hooks: list[Hook] = []
        self._due: list[tuple[float, int, Callable[[], object]]] = []
        self._scheduled = self._nonces = 0
        self._next_round = self.now + ROUND_SECONDS

    def process(
        self, name: str, *, kill_at: int | None = None, on_kill_point: Callable[[int], None] | None = None
    ) -> Process:
        """Return a simulated pvefleet process on the workstation *name*, which has its own state directory."""
        return Process(self, self.root / f"machine-{name}", kill_at=kill_at, on_kill_point=on_kill_point)

    def node(self, name: str) -> Path:
        """Return the directory with a node's own files. Its subdirectory ``pvefleet`` is /var/lib/pvefleet."""
        return self.shell.home(name)

    def commands(self, pattern: str = "") -> list[str]:
        """Return the command lines of ``commands_run`` that match *pattern*."""
        return [line for _, line in self.commands_run if re.search(pattern, line)]

    @property
    def guest_commands(self) -> list[str]:
        """The command lines of ``qm`` and ``pct``, except for those that only unlock a guest."""
        return self.commands("^(qm|pct) (?!unlock)")

    def violate(self, message: str) -> None:
        """Report a broken invariant."""
        if self.violations is None:
            raise Violation(message)
        self.violations.append(message)

    # Faults

    def on(self, pattern: str, program: Program, *, node: str = "", times: int | None = None) -> Hook:
        """Run *program* instead of the commands that match *pattern*. It may return ``call.proceed()``."""
        self._hooks.insert(0, hook := Hook(pattern, program, node, times))
        return hook

    def fail(self, pattern: str, error: str = "it is busy", *, code: int = 255, **options: Any) -> Hook:
        """Make the matching commands fail without an effect."""
        return self.on(pattern, partial(_fail, error, code), **options)

    def ignore(self, pattern: str = "", **options: Any) -> Hook:
        """Make the matching commands succeed without an effect. By default, these are all that change something."""
        return self.on(pattern or f"^(?!{UNRECORDED.pattern})", _succeed, **options)

    def before(self, pattern: str, action: Callable[[Call], object], **options: Any) -> Hook:
        """Call *action* before each matching command."""
        return self.on(pattern, partial(_act_before, action), **options)

    def after(self, pattern: str, action: Callable[[Call], object], **options: Any) -> Hook:
        """Call *action* when each matching command has succeeded."""
        return self.on(pattern, partial(_act_after, action), **options)

    def leave_stale_lock(self, name: str, *, expires_after: float = 120.0) -> None:
        """Leave a lock in /etc/pve/priv/lock, as a dead node does."""
        (lock := self.shell.etc_pve.locks / name).mkdir()
        self.call_later(expires_after, lock.rmdir)

    def power_off(self, name: str) -> None:
        """Cut the power of a node."""
        power.cut(self, name)

    def power_on(self, *names: str) -> None:
        """Boot the nodes in *names*, or all nodes, at once. Each starts its onboot guests three seconds later."""
        for name in names or self.world.nodes:
            power.boot(self, name)

    def migrate_at_once(self, vmid: int, target: str) -> None:
        """Migrate a guest outside any run, and without the passing of time. HA follows its resource."""
        for _ in guests.migrate(self, self.world.owner(vmid), vmid, target, by_ha=True):
            pass
        if service := self.world.ha.manager.get("service_status", {}).get(self.world.sid(vmid)):
            service["node"] = target

    def back_up(self, vmid: int, seconds: float) -> None:
        """Begin a vzdump job that needs *seconds* for a guest, in the background of the guest's node."""
        owner = self.world.owner(vmid)
        self.spawn(owner, guests.back_up(self, owner, vmid, seconds))

    # Time

    def call_later(self, seconds: float, action: Callable[[], object]) -> None:
        """Schedule *action* to run after *seconds* of simulated time."""
        self._scheduled += 1
        heapq.heappush(self._due, (self.now + seconds, self._scheduled, action))

    def advance_time(self, seconds: float) -> None:
        """Advance the simulated clock. Run the scheduled actions and the rounds of the daemons that become due."""
        end, idle_rounds = self.now + seconds, 0
        while True:
            next_action = self._due[0][0] if self._due else end + 1
            if idle_rounds >= _MAX_IDLE_ROUNDS and not self.is_live:
                self._next_round = max(self._next_round, min(next_action, end) // ROUND_SECONDS * ROUND_SECONDS)
            if (moment := min(next_action, self._next_round)) > end:
                break
            self._set_clock(moment)
            if next_action <= self._next_round:
                idle_rounds = 0
                heapq.heappop(self._due)[2]()
            else:
                idle_rounds += 1
                self._next_round = (self.now // ROUND_SECONDS + 1) * ROUND_SECONDS
                self._run_round(is_minute=moment % 60 == 0)
        self._set_clock(end)

    def _set_clock(self, moment: float) -> None:
        seconds, self.now = max(0.0, moment - self.now), max(self.now, moment)
        for node in self.world.nodes.values() if self.is_live else ():
            node.clock, node.uptime = node.clock + seconds, node.uptime + seconds
            if not node.is_powered and self.ha.clock:
                self.world.ha.lrm_ages[node.name] = self.world.ha.lrm_ages.get(node.name, 3) + seconds

    def _run_round(self, *, is_minute: bool) -> None:
        corosync.settle(self)
        for name in self.world.nodes:
            power.start_onboot_guests(self, name)
        self.ha.run_round()
        if self.is_live:
            guests.write(self.world, int(self.now))
        if is_minute:
            replication.run_scheduler(self)

    def spawn(self, name: str, work: Work, *, until: Callable[[], bool] = bool) -> None:
        """Run *work* in the background of a node. It is killed if the node loses power, or as soon as *until* holds."""
        self._resume(name, self.world[name].boot_number, work, until)

    def _resume(self, name: str, boot_number: int, work: Work, until: Callable[[], bool]) -> None:
        if not self._has_run_since(name, boot_number) or until():
            work.close()
        elif (seconds := next(work, None)) is not None:
            self.call_later(seconds, partial(self._resume, name, boot_number, work, until))

    def wait_for(self, name: str, work: Work) -> Any:
        """Run *work* to its end while the clock advances, and return its result.

        Raises:
            Interrupted: the node has lost power meanwhile.
        """
        boot_number = self.world[name].boot_number
        while True:
            try:
                seconds = next(work)
            except StopIteration as end:
                return end.value
            self.advance_time(seconds)
            if not self._has_run_since(name, boot_number):
                work.close()
                raise Interrupted

    def _has_run_since(self, name: str, boot_number: int) -> bool:
        return self.world[name].is_powered and self.world[name].boot_number == boot_number

    # Commands

    def execute(self, call: Call) -> Work:
        """Record a call, and run it through the matching hooks."""
        if not UNRECORDED.match(call.line):
            self.commands_run.append((call.name, call.line))
        call.pending = [*(hook.program for hook in self._hooks if hook.takes(call)), run_program]
        output = yield from call.proceed()
        corosync.settle(self)
        return output

    def run(self, name: str, command: str) -> str:
        """Type a native command on a node, and return its output. Raise CommandError if the command fails."""
        return str(self.wait_for(name, self.execute(Call(self, name, shlex.split(command)))))

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run one of the engine's scripts on a node."""
        if "pvefleet-ended" in argv:
            return self._watch(name, lambda task: task.folder.name == argv[4])
        if argv[0] == "flock":
            is_backlog = argv[3].endswith(BACKLOG)
            return self._watch(name, lambda task: bool(task.max_parallel) and not (is_backlog and task.has_started))
        try:
            result = self.shell.run(name, argv, text, sh=self.sh)
        except Interrupted:
            result = CommandResult(255, b"", b"Connection closed")
        for pattern, source in _FILE_SOURCES.items():
            if re.search(pattern, text):
                self.read_source(name, source)
        self.tasks.publish(name)
        for action in self.after_script:
            action(name)
        self.advance_time(0.05)
        return result

    def _watch(self, name: str, is_awaited: Callable[[Task], bool]) -> CommandResult:
        """Wait a few seconds, or until the node has no awaited task."""
        end = self.now + _WATCH_SECONDS
        self.advance_time(0.05)
        while self.now < end and any(task.node == name and is_awaited(task) for task in self.tasks.live):
            self.advance_time(0.5)
        return CommandResult(0, b"", b"")

    def read_source(self, name: str, source: Source) -> None:
        """Answer a fact source by running the product's shell code on the node's files."""
        result = self.shell.run(name, ("/bin/sh", "-c", source.shell))
        self.world[name].outputs[source.name] = (result.exit, result.text, result.error_text)

    def show_leases(self) -> None:
        """Let the facts show the leases that the nodes hold."""
        for name, node in self.world.nodes.items():
            node.outputs.pop(held_run.SOURCES[0].name, None)
            if (self.node(name) / "pvefleet" / "lease").exists():
                self.read_source(name, held_run.SOURCES[0])

    def leftover_files(self) -> list[str]:
        """Return the temporary files, units, native locks and incomplete snapshots that runs have left behind."""
        patterns = ("nodes/*/systemd/*", "nodes/*/pvefleet/fallback*", "locks/file-*")
        leftovers = [str(path.relative_to(self.root)) for pattern in patterns for path in self.root.glob(pattern)]
        leftovers += [path for path in self.world.shared.files if re.search(r"corosync\.conf\.|/pvefleet-", path)]
        for name, node in self.world.nodes.items():
            leftovers += [f"{name}: {unit}" for unit in node.units if unit.startswith("pvefleet-")]
        for name, _, vmid in self.world.shared.confs:
            config = self.world.config(vmid)
            leftovers += [f"{name}: {vmid} is locked"] if "lock" in config.options else []
            leftovers += [
                f"{name}: {vmid}/{key}" for key, section in config.snapshots.items() if "snapstate" in section
            ]
        return sorted(leftovers)


def _fail(error: str, code: int, _call: Call) -> None:
    raise CommandError(error, code)


def _succeed(_call: Call) -> str:
    return ""


def _act_before(action: Callable[[Call], object], call: Call) -> Work:
    action(call)
    return (yield from call.proceed())


def _act_after(action: Callable[[Call], object], call: Call) -> Work:
    output = yield from call.proceed()
    action(call)
    return output
