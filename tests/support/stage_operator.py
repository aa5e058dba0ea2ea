"""Simulate an operator who runs pvefleet commands on an in-memory cluster, and follows the advice in their output."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from invoke import Config

from fabfile import ns
from lab.pve.cfs import CommandError
from pvefleet.cli import change, consent, run_retry, runs
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.task import dispatch_change
from pvefleet.cli.views.headline import headline
from pvefleet.core.advice import Fix, fix_text, run_next
from pvefleet.core.errors import PvefleetError
from pvefleet.core.program import PROGRAM
from pvefleet.core.report import ClusterReport
from pvefleet.engine.reports.runs import CLOSED, PASSED, PlanReport, RunNoteReport, RunReport
from pvefleet.engine.run_context import RunContext
from pvefleet.features.failover import command as failover_command
from pvefleet.features.maintenance import command as drain_command
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.staged_fleet import fleet_for_stage
from tests.support.standby import SiteWorld, with_other_cluster

_NATIVE = re.compile(r"on (\w+): (.*)")


@cache
def _import_commands() -> None:
    """Import the users of run_context_for first. A module that is imported during a patch would keep the patch."""
    root = Path(change.__file__).parents[2]
    for file in sorted(path for path in root.glob("pvefleet/**/*.py") if b"run_context_for" in path.read_bytes()):
        import_module(".".join(file.relative_to(root).with_suffix("").parts))


def _commands(advice: Fix) -> list[str]:
    """Return the advised commands, except the listing of volumes, which only informs the operator."""
    steps = (step for step in advice if step.command and not step.command.startswith("pvesm list "))
    return [f"on {step.node}: {step.command}" if step.node else step.command for step in steps]


@dataclass
class StageOperator:
    """Agrees to every prompt, and accepts a risk if the output gives the command for that.

    Attributes:
        confirms: type every confirmation text. Otherwise, a command that demands one needs ``--confirm``.
        transcript: each command with a summary of its output, for the message of a failed assertion.
        last: the report or the error of the last command.
        listed: the commands to return to if a command advises nothing: the further advice of closed runs, and each
            report of which only the first finding was fixed.
    """

    stage: Stage
    monkeypatch: pytest.MonkeyPatch
    confirms: bool = True
    transcript: list[str] = field(default_factory=list)
    last: Any = None
    listed: list[str] = field(default_factory=list)
    process: Process = field(init=False)
    _plan: PlanReport | None = None

    def __post_init__(self) -> None:
        _import_commands()
        self.fleet = fleet_for_stage(self.stage, self.stage.root / "state")
        if isinstance(self.stage.world, SiteWorld):
            self.fleet = with_other_cluster(self.fleet, self.stage.world)
        self.process = self.stage.process("operator")
        for module in (change, runs, run_retry, drain_command):
            self.monkeypatch.setattr(module, "run_context_for", self.context)
        for module in (consent, runs) if self.confirms else ():
            self.monkeypatch.setattr(module, "require_confirmation_text", lambda text, *_args, **_options: text)
        self.monkeypatch.setattr(failover_command, "LivenessMonitor", Mock())
        self.monkeypatch.setattr(change, "new_run_id", lambda _fleet: f"20261121-040000-{len(self.transcript):04d}")
        self.monkeypatch.setattr(change, "present_plan", self._note_plan)

    def context(self, *_args: object, **_options: object) -> RunContext:
        return self.process.run_context()

    def change(self, procedure: Any, accept: tuple[str, ...] = ()) -> str:
        """Run *procedure*, and return the advised command."""
        options = ChangeOptions(yes=True, accept=accept, shared_accepts=True)
        return self._attempt(f"{PROGRAM} {procedure.name}", partial(change.run_change, self.fleet, procedure, options))

    def type(self, line: str) -> str:
        """Run a command line, and return the advised command, or an empty string if there is none."""
        if native := _NATIVE.fullmatch(line):
            self.transcript.append(f"$ {line}")
            with suppress(CommandError):
                self.stage.run(native[1], native[2])
            return ""
        return self._attempt(line, partial(self._run_task, shlex.split(line)[1:]))

    def _attempt(self, line: str, action: Callable[[], Any]) -> str:
        self.transcript.append(f"$ {line}")
        self.monkeypatch.setattr(sys, "argv", shlex.split(line))
        self.process, self._plan = self.stage.process("operator"), None
        self.stage.show_leases()
        for node in self.stage.world.nodes.values():
            node.clock = self.stage.now - NOW
        try:
            self.last = action()
        except Killed:
            self.last = None
            return f"{PROGRAM} run.resume"
        except PvefleetError as error:
            self.last = error
        output, advice = self._read(self.last)
        commands = _commands(advice)
        if isinstance(self.last, ClusterReport) and commands:
            self.listed.insert(0, line)
        elif isinstance(self.last, RunNoteReport) or (isinstance(self.last, RunReport) and self.last.state in CLOSED):
            self.listed[:0] = [command for command in _commands(self.last.advice) if command not in commands]
        self.transcript += [f"    {text}" for text in (*output, f"next: {fix_text(advice)}")]
        return commands[0] if commands else ""

    def _note_plan(self, report: Any, _view: object) -> None:
        self._plan = report

    def _read(self, result: Any) -> tuple[list[str], Fix]:
        """Return a summary of the output, and its advice."""
        if isinstance(result, PvefleetError):
            return [result.message, *(self._plan.reasons if self._plan else ())], result.advice
        if isinstance(result, RunReport):
            failed = [f"{step.id} {step.phase}: {step.why}" for step in result.steps if step.phase not in PASSED]
            return [result.state, *failed, *result.notes, *result.next], run_next(result.next_command)
        if isinstance(result, PlanReport):
            return [result.idle, *result.reasons], result.advice or run_next(result.next_command)
        if isinstance(result, ClusterReport):
            head = headline(result)
            return [f"{finding.code} {finding.message}" for finding in result.findings], head.next if head else ()
        if isinstance(result, RunNoteReport):
            return [result.what], result.advice[-1:]
        return [type(result).__name__], ()

    def _run_task(self, tokens: list[str]) -> Any:
        commands, node = ChildCommands(ns), ""
        if tokens[0] == "-H":
            _, node, *tokens = tokens
        task, arguments = ns[tokens[0]], dict(commands.parse(tokens))
        for name in ("json", "html", "wide", "output", "record", "anonymize", "replay", "offline", "watch"):
            arguments.pop(name, None)
        if "yes" in arguments:
            arguments["yes"] = True
        context = FleetContext(Config(lazy=True), replace(self.fleet, is_for_report=task.records), commands)
        if task.takes_node_argument and not task._has_node_parameter:
            node = arguments.pop("node", "") or node
        if node:
            targets = tuple(entry for entry in self.fleet.entries if entry.name in node.split(","))
            context.fleet = replace(context.fleet, targets=targets, named=True)
        if not task.changes:
            return task.body(context, **arguments)
        common = {name: arguments.pop(name, None) for name in ("plan", "yes", "confirm", "accept")}
        confirm, accept = common["confirm"] or "", tuple(common["accept"] or ())
        options = ChangeOptions(plan=bool(common["plan"]), yes=True, confirm=confirm, accept=accept)
        return dispatch_change(context.fleet, task.body(context, **arguments), options)
