"""Run runbooks on the in-memory cluster through the real command line, with their commands in this process."""

from __future__ import annotations

import io
import json
import re
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from fabfile import ns
from lab.pve.cfs import CommandError
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.ssh_program import SshProgram
from pvefleet.engine.journal import RUNBOOK, Entry, read_entries, read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.logbook import Logbook
from pvefleet.features.runbooks.run_report import run_report
from tests.advice.memory_backend import MemoryBackend
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.call import Call, Hook, UnknownCommand, Violation
from tests.support.in_memory.programs.ha import HaFiles, ha_manager
from tests.support.in_memory.programs.replication import job_state
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World
from tests.support.write_tracking_stage import run_replication

BYSTANDER = 100
"""A replicated VM on pve01, which no runbook concerns."""
_SHIMS = {
    # The workstation's processes are none of the node's.
    "pgrep": "case $1 in -c*) echo 0 ;; esac; exit 1",
    "pkill": "exit 1",
}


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
        for name, script in _SHIMS.items():
            (shim := self.stage.root / "shims" / name).write_text(f"#!/bin/sh\n{script}\n")
            shim.chmod(0o755)
        self.stage.on("^corosync-quorumtool -[sl]$", _quorumtool)
        self.stage.on("^pvesr list$", _list_jobs)
        self.stage.on("^pvesr status", _job_status)
        self.stage.on("^zfs list -o name$", lambda call: "\n".join((DATA, *call.world.pools.volumes[call.name])))
        self.stage.on("^zfs get -Hp -o value written ", _written)
        self.stage.on("^ping -c 2 -W 1 ", _ping)
        self.stage.on("^pvenode task list", lambda call: "\n".join(("UPID", *call.world.tasks.get(call.name, ()))))
        self.stage.on("^ha-manager status$", _ha_status)

    def type(self, line: str) -> Screen:
        """Run a pvefleet command line, and return its screen."""
        nodes = (f'[clusters.lab.nodes.{name}]\naddress = "192.0.2.{name[-1]}"\n' for name in self.model.listed)
        policy = "[clusters.lab]\n[clusters.lab.policy]\nparallel = 1\n"
        (self.directory / "hosts.toml").write_text(policy + "".join(nodes))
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

    def _run(self, arguments: Sequence[str], stdout: Any, stderr: Any) -> int:
        self.wait(1.0)
        self._show_leases()
        argv = ["pvefleet", *arguments]
        with self._in_memory(argv), self._with_runbooks(stderr), redirect_stdout(stdout), redirect_stderr(stderr):
            try:
                SshProgram(lambda: ns).run(argv)
            except SystemExit as ended:
                return int(ended.code or 0)
        return 0

    @contextmanager
    def _with_runbooks(self, screen: Any) -> Iterator[None]:
        def run_child(commands: ChildCommands, fleet: Fleet, tokens: Sequence[str]) -> int:
            self.started.append(shlex.join(tokens))
            if tokens[0] in self.children:
                return self.children[tokens[0]](commands, fleet, tokens)
            with patch.dict(self.environment.variables, commands._variables(fleet)):
                return self._run((*commands.options, *tokens), screen, screen)

        def run_json(commands: ChildCommands, fleet: Fleet, tokens: Sequence[str]) -> Any:
            with patch.dict(self.environment.variables, commands._variables(fleet)):
                code = self._run((*commands.options, tokens[0], "--json", *tokens[1:]), output := _stream(), _stream())
            output.seek(0)
            return json.loads(output.read() or json.dumps({"error": f"exit code {code}"}))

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
            stack.enter_context(patch.object(Fleet, "fan_out", fan_out))
            stack.enter_context(patch.multiple(ChildCommands, run=run_child, run_json=run_json))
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


def _quorumtool(call: Call) -> str:
    """Print the status. The callers read it through a pipe, so the exit code without quorum does not matter."""
    if call.node.corosync != "running":
        raise CommandError("Cannot initialize CMAP service", 1)
    status = call.world._quorum(call.node)[1]
    return status if call.argv[1] == "-s" else status[status.index("Membership information") :]


def _list_jobs(call: Call) -> str:
    jobs = call.world.replication_jobs.values()
    rows = (f"{job.id} local/{job.target} */15 - {'no' if job.is_disabled else 'yes'}" for job in jobs)
    return "\n".join(("JobID Target Schedule Rate Enabled", *rows))


def _job_status(call: Call) -> str:
    world, rows = call.world, ["JobID Enabled Target State"]
    for job in (job for job in world.replication_jobs.values() if world.owner(job.guest) == call.name):
        entry = job_state(world, call.name, job)
        state = "SYNCING" if entry.get("pid") else entry.get("error", "OK")
        rows.append(f"{job.id} {'No' if job.is_disabled else 'Yes'} local/{job.target} {state}")
    return "\n".join(rows)


def _written(call: Call) -> str:
    return str(call.world.pools.volumes[call.name][call.argv[-1]].written)


def _ha_status(call: Call) -> str:
    """Print the status. The model keeps the age of each daemon's status, and the program needs a timestamp."""
    ha, now = call.world.ha, time.time()
    manager = {**ha.manager, "timestamp": now - ha.manager_age}
    lrms = {name: {**status, "timestamp": now - ha.lrm_ages.get(name, 0)} for name, status in ha.lrm_statuses.items()}
    with patch.multiple(HaFiles, manager_status=lambda _: manager, lrm_status=lambda _, name: lrms.get(name)):
        return ha_manager(call)


def _ping(call: Call) -> str:
    world = call.world
    answers = any(node.is_powered and call.argv[-1] in world.addresses(name) for name, node in world.nodes.items())
    return f"2 packets transmitted, {2 * answers} received"
