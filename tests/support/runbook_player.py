"""Run runbooks on the in-memory cluster through the real command line, with their commands in this process."""

from __future__ import annotations

import io
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.engine.journal import RUNBOOK, Entry, read_entries, read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.logbook import Logbook
from pvefleet.features.runbooks.run_report import run_report
from tests.advice.memory_backend import MemoryBackend
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.call import Hook, UnknownCommand, Violation
from tests.support.in_memory.world import World
from tests.support.write_tracking_stage import run_replication

BYSTANDER = 100
"""A replicated VM on pve01, which no runbook concerns."""


class Killed(BaseException):
    """Ends the runbook's process and its command at once, without any cleanup by the product."""


@dataclass(frozen=True)
class Screen:
    """The exit code and the output of a command. The exit code is None if the process was killed."""

    exit_code: int | None
    text: str

    @property
    def next_command(self) -> str:
        """The pvefleet command on the last line, without the program's name; empty if there is none."""
        match = re.fullmatch(r"(?:next:)? *(?:pvefleet|fab) (.*)", self.text.rstrip().rpartition("\n")[2])
        return match[1] if match else ""


class RunbookPlayer(MemoryBackend):
    """An operator without a terminal.

    Attributes:
        transcript: the commands and their output.
        started: the command lines that runbooks have started, without their ``--plan`` probes.
        children: stand-ins for the commands of runbooks, by task.
        before_entry, after_entry: called around each write to a runbook's journal. They may raise :class:`Killed`.
    """

    def __init__(self, directory: Path, model: World) -> None:
        super().__init__(directory, model)
        self.transcript: list[str] = []
        self.started: list[str] = []
        self.children: dict[str, Callable[[ChildCommands, Fleet, Sequence[str]], int]] = {}
        self._is_killed = False
        self.before_entry: Callable[[str, str], object] = lambda _step, _phase: None
        self.after_entry: Callable[[Entry], object] = lambda _entry: None

    def type(self, line: str) -> Screen:
        """Run a pvefleet command line, and return its screen."""
        output, self._is_killed = _stream(), False
        try:
            exit_code = self._run(shlex.split(line), output, output)
        except Killed:
            exit_code = None
        output.seek(0)
        screen = Screen(exit_code, output.read())
        self.transcript.append(f"$ pvefleet {line}\n{screen.text}[exit {exit_code}]")
        return screen

    def kill_at(self, pattern: str) -> Hook:
        """Kill the processes during the next native command that matches *pattern*. That command still finishes."""
        return self.stage.before(pattern, lambda _call: self.kill(), times=1)

    def kill(self) -> None:
        """Kill the processes as soon as the script that is running on a node has returned."""
        self._is_killed = True

    def lose(self, *names: str) -> None:
        """Cut the power of nodes, and wait until the others have noticed."""
        for name in names:
            self.stage.power_off(name)
            if not self.stage.ha.clock:
                # Without HA, the model does not age an LRM's status, so the dead node would seem to keep writing it.
                self.model.ha.lrm_ages[name] = 3600
        self.model.changed_at = int(self.stage.now)
        self.wait(30)

    def bring_back(self, *names: str) -> None:
        """Power on the nodes that are off, and wait until they have joined."""
        for name in names:
            if not self.model[name].is_powered:
                self.stage.power_on(name)
            if not self.stage.ha.clock:
                self.model.ha.lrm_ages.pop(name, None)
        self.wait(60)

    def runs(self) -> list[KnownRun]:
        """Return the runs of this workstation, oldest first."""
        return [
            KnownRun(read_header(header.read_text()), read_entries(header.with_name("journal").read_text()))
            for header in sorted((self.directory / "state" / "runs").glob("*/header"))
            if header.with_name("journal").exists()
        ]

    @property
    def runbook_run(self) -> KnownRun:
        """The newest run of a runbook."""
        return [run for run in self.runs() if run.header.procedure == RUNBOOK][-1]

    def phases(self) -> dict[str, str]:
        """Return the phase of each step of the newest runbook run, by its title."""
        return {step.title: step.phase for step in run_report(self.runbook_run).steps}

    def __str__(self) -> str:
        return "\n".join(self.transcript)

    def _run_child(self, commands: ChildCommands, fleet: Fleet, tokens: Sequence[str]) -> int:
        self.started.append(shlex.join(tokens))
        return self.children.get(tokens[0], super()._run_child)(commands, fleet, tokens)

    @contextmanager
    def _in_memory(self, argv: list[str]) -> Iterator[None]:
        def note(logbook: Logbook, step: str, phase: str, why: str = "") -> Entry:
            self.before_entry(step, phase)
            self.after_entry(entry := _NOTE(logbook, step, phase, why))
            return entry

        def fan_out(fleet: Fleet, work: Callable[[Any], Any], **options: Any) -> Any:
            """Raise in the main thread what would silently end a worker thread."""
            fatal: list[BaseException] = []

            def guarded(node: Any) -> Any:
                try:
                    return None if self._is_killed else work(node)
                except (UnknownCommand, Violation) as error:
                    return fatal.append(error)

            outcomes = _FAN_OUT(fleet, guarded, **options)
            if fatal or self._is_killed:
                raise fatal[0] if fatal else Killed
            return outcomes

        with ExitStack() as stack:
            stack.enter_context(super()._in_memory(argv))
            stack.enter_context(patch.object(Fleet, "fan_out", fan_out))
            stack.enter_context(patch.object(Logbook, "note", note))
            yield


_NOTE, _FAN_OUT = Logbook.note, Fleet.fan_out


def replicated_cluster(directory: Path, *vmids: int, ha: Sequence[int] = ()) -> RunbookPlayer:
    """Return a cluster whose VMs write on pve02 and have replicas on pve03. A rule prefers pve02 for those in *ha*."""
    world = make_empty_world()
    world.vm(BYSTANDER, "pve01", f"memory: 512\nscsi0: local-zfs:vm-{BYSTANDER}-disk-0,size=4G\n", status="running")
    world.job(f"{BYSTANDER}-0", "pve03", on="pve01", exists=False)
    for vmid in (*vmids, *ha):
        config = f"memory: 512\nonboot: 1\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n"
        world.vm(vmid, "pve02", config, status="running")
        world.job(f"{vmid}-0", "pve03", on="pve02", exists=False)
    for vmid in ha:
        world.add(f"vm:{vmid}", "pve02")
    if ha:
        world.node_affinity("home", ",".join(f"vm:{vmid}" for vmid in ha), "pve02:2,pve03:1", strict=True)
    world.add_disks()
    player = RunbookPlayer(directory, world)
    run_replication(player.stage)
    player.wait(60)
    return player


def _stream() -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
