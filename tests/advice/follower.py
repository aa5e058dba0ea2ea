"""An operator who starts at ``cluster.status`` and does only what pvefleet prints.

The follower knows nothing about the fault. A :class:`Backend` runs the commands, in memory or on a lab, and a
:class:`Scenario` says what the operator knows and can do by hand.

Each round reads the status and follows the advice of the first problem that has a step which applies:

- A step with a condition is taken only if the scenario says that the condition holds.
- A change is planned first, in place of the prompt, and then run with ``--yes`` or the plan's confirmation text.
  In the menu of ``ha.recover``, the follower chooses the method whose description matches a condition.
- A runbook that is only shown is carried out by hand, if the scenario has the action ``runbook NAME``.
- A refused change leads on through its blocking findings, a run through its ``next_command``, an error through its
  hint, and a report through its findings.

Only advised commands count towards the limit. The status that starts each round does not.

The operator in ``tests/journeys`` reads nothing but the last line of each screen.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NoReturn, Protocol

from fabfile import ns
from pvefleet.core.errors import ExitCode
from pvefleet.core.statements import HOW_VERIFIED, REASON
from tests.journeys.terminal import Answer

MAX_COMMANDS = 10
STATUS = ("cluster.status",)

Document = Mapping[str, Any]

_PROGRAMS = ("pvefleet", "fab")
_HINTED_COMMAND = re.compile(r"(?:^|: |run )((?:pvefleet|fab) \S.*)$")
_HINTED_CONFIRMATION = re.compile(r"--confirm ('[^']*'|\S+)")
_ACCEPTED_CODE = re.compile(r"--accept '?([A-Z]+-[EWI]-\d+)")
_STATEMENTS = {REASON: "checked", HOW_VERIFIED: "seen on site"}
_REJECTED = (ExitCode.BUG, ExitCode.USAGE, ExitCode.REFUSED)


@dataclass(frozen=True)
class Reply:
    """The result of a pvefleet command: the exit code, the JSON document (empty after an error) and standard error."""

    exit_code: int
    document: Document = field(default_factory=dict)
    stderr: str = ""

    @classmethod
    def parse(cls, exit_code: int, stdout: str, stderr: str) -> Reply:
        """Return the reply of a command that ran with ``--json``. The report follows the progress events, if any."""
        decoder, rest, document = json.JSONDecoder(), stdout.strip(), {}
        while rest:
            value, end = decoder.raw_decode(rest)
            document = value if isinstance(value, dict) and "exit_code" in value else document
            rest = rest[end:].lstrip()
        return cls(exit_code, {} if document.get("kind") == "ErrorReport" else document, stderr.strip())

    @property
    def hint(self) -> str:
        """The hint of an error, on one line."""
        return " ".join(self.stderr.partition("hint:")[2].split())

    @property
    def problems(self) -> list[Document]:
        """The findings that ask for an action: those that block a refused plan, or else all but the notes."""
        findings = self.document.get("findings", ())
        if refusals := self.document.get("refusals"):
            return [finding for finding in findings if _key(finding) in refusals]
        return [finding for finding in findings if finding["severity"] != "info"]


class Backend(Protocol):
    """A cluster on which the follower can act."""

    def pvefleet(self, arguments: Sequence[str]) -> Reply:
        """Run pvefleet without a terminal, with *arguments* and ``--json``."""

    def screen(self, command: str) -> tuple[int, list[str]]:
        """Run a pvefleet command line as it was printed. Return its exit code, and the lines of its output."""

    def on_terminal(self, command: str, answer: Answer) -> tuple[int, list[str]]:
        """Like :meth:`screen`, but on a terminal of 80 columns, where *answer* replies to each prompt."""

    def native(self, node: str, command: str) -> int:
        """Run a shell command on *node*, or on a suitable host if *node* is empty, and return its exit code."""

    def wait(self, seconds: float) -> None:
        """Let time pass."""


@dataclass(frozen=True)
class Scenario:
    """What the operator knows and can do. Patterns are regular expressions, and their letter case is ignored.

    Attributes:
        guest_problems: returns a line for each guest that should run but is down or lacks its data. It must inspect
            the cluster itself, not a report of pvefleet.
        manual_actions: each action is carried out once, when the text of a manual step matches its pattern.
        conditions: a pattern for each condition that holds.
        accepted_risks: the codes of the findings that the operator is willing to accept.
        placeholders: the value for each placeholder in a command, such as ``IP``.
        settle_seconds: the pause between an action and the next report.
        timeout: how long to wait for the status to change before the advice counts as a loop.
        max_commands: how many advised commands the repair may need.
    """

    guest_problems: Callable[[], Sequence[str]]
    manual_actions: Mapping[str, Callable[[], object]] = field(default_factory=dict)
    conditions: Sequence[str] = ()
    accepted_risks: Sequence[str] = ()
    placeholders: Mapping[str, str] = field(default_factory=dict)
    settle_seconds: float = 10.0
    timeout: float = 60.0
    max_commands: int = MAX_COMMANDS


@dataclass
class Transcript:
    """What the operator has read and done. *commands* are the advised commands that were run."""

    lines: list[str] = field(default_factory=list)
    commands: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return "\n".join(self.lines)


class DeadEnd(AssertionError):
    """The advice did not repair the cluster."""


class Loop(DeadEnd):
    """The status repeats advice that was already followed, or has no step that applies."""


class NoWayForward(DeadEnd):
    """An advised command was refused, and the refusal led to no action."""


class EarlyOk(DeadEnd):
    """The status is OK although a guest is down or lacks its data."""


class TooManyCommands(DeadEnd):
    """The repair needs more commands than the scenario allows."""


def follow_advice(backend: Backend, scenario: Scenario) -> Transcript:
    """Follow the advice until the status is OK and the guests run. Raise a DeadEnd with the transcript otherwise."""
    return _Follower(backend, scenario).repair()


class _Follower:
    def __init__(self, backend: Backend, scenario: Scenario) -> None:
        self.backend, self.scenario = backend, scenario
        self.transcript = Transcript()
        self.unused_actions = dict(scenario.manual_actions)
        self.followed: list[object] = []
        """The problems of each status whose advice has been followed."""
        self.taken: set[tuple[str, str]] = set()
        """The node and command of each step of this round, so that a step which two reports print is taken once."""
        self.actions = 0
        self.unsettled = False
        self.interrupted = False
        """Whether a refusal has ended this round. The same status may then follow without being a loop."""

    def repair(self) -> Transcript:
        while (status := self._new_status()).exit_code != ExitCode.OK:
            self.taken, self.interrupted = set(), False
            self._follow_report(status)
            if not self.interrupted:
                self.followed.append(_problem_keys(status))
        if problems := self.scenario.guest_problems():
            self._fail(EarlyOk, f"the status is OK, but {'; '.join(problems)}")
        return self.transcript

    def _new_status(self) -> Reply:
        """Return the status as soon as it differs from each status that has been followed."""
        waited = 0.0
        while _problem_keys(status := self._run(STATUS, quiet=waited > 0)) in self.followed:
            if waited >= self.scenario.timeout:
                self._fail(Loop, "the advice was followed, and the status reports the same problems")
            self.backend.wait(self.scenario.timeout / 4)
            waited += self.scenario.timeout / 4
        if waited:
            self._record(f"{shlex.join(STATUS)}  # {waited:.0f} s later", status)
        return status

    def _follow_report(self, reply: Reply) -> None:
        """Follow the first problem that has a step which applies, or else the report's own advice."""
        fixes = (*(finding["advice"] for finding in reply.problems), reply.document.get("advice", ()))
        if not any(map(self._follow_steps, fixes)):
            self._follow_command(reply.document.get("next_command") or "")

    def _follow_steps(self, steps: Iterable[Document]) -> bool:
        """Take each step that applies, in order. Return whether there was one."""
        taken = False
        for step in steps:
            if self.interrupted:
                break
            if step["condition"] and not self._holds(step["condition"]):
                continue
            if step["kind"] == "manual":
                taken |= self._act_by_hand(step["text"])
            elif step["kind"] == "native":
                taken |= self._run_native(step["node"], self._filled(step["command"]))
            elif step["kind"] == "pvefleet":
                taken |= self._follow_command(step["command"])
        return taken

    def _holds(self, condition: str) -> bool:
        return any(_matches(pattern, condition) for pattern in self.scenario.conditions)

    def _act_by_hand(self, text: str) -> bool:
        patterns = [pattern for pattern in self.unused_actions if _matches(pattern, text)]
        for pattern in patterns:
            self.transcript.lines.append(f"by hand: {text}")
            self.unused_actions.pop(pattern)()
            self._note_action()
        return bool(patterns)

    def _run_native(self, node: str, command: str) -> bool:
        if not self._count(node, command):
            return False
        self.transcript.lines.append(f"{node}# {command}")
        try:
            exit_code = self.backend.native(node, command)
        except AssertionError as error:
            self._fail(DeadEnd, str(error))
        if exit_code:
            self.transcript.lines.append(f"  exit code {exit_code}")
        else:
            self._note_action()
        return True

    def _follow_command(self, command: str) -> bool:
        """Run a pvefleet command and follow what it prints. Return whether it was run."""
        program, *arguments = [token for token in shlex.split(self._filled(command)) if token != "--json"] or [""]
        if "--watch" in arguments:
            # The next round waits for the result.
            return False
        if program not in _PROGRAMS or tuple(arguments) == STATUS or arguments[0] == "explain":
            return False
        if not set(_ACCEPTED_CODE.findall(command)) <= set(self.scenario.accepted_risks):
            return False
        if not self._count("", shlex.join(["pvefleet", *arguments])):
            return False
        if arguments[0] == "runbook.show" and self._act_by_hand(f"runbook {arguments[1]}"):
            return True
        reply = self._run_with_consent(arguments)
        if reply.exit_code in _REJECTED:
            self._follow_refusal(arguments, reply)
        elif not reply.document:
            self._follow_hint(reply)
        elif "procedure" in reply.document:
            self._follow_run(reply.document)
        else:
            self._follow_report(reply)
        return True

    def _follow_run(self, run: Document) -> None:
        """Follow a run's next command, unless the error of a failed step asks for a manual action first."""
        if any(self._act_by_hand(step["why"]) for step in _failed_steps(run)):
            self.interrupted = True
        else:
            self._follow_command(run["next_command"])

    def _run_with_consent(self, arguments: list[str]) -> Reply:
        task = ns[next(token for token in arguments if token in ns)]
        only_plans = "--plan" in arguments or (task.asks_to_apply and "--apply" not in arguments)
        options = {name for option in task.get_arguments() for name in option.names}
        if only_plans or "yes" not in options:
            return self._run(arguments)
        consent = [] if "--yes" in arguments else ["--yes"]
        if "plan" in options:
            plan = self._preview(arguments)
            if chosen := next((way for way in plan.document.get("ways", ()) if self._holds(way["does"])), None):
                arguments = shlex.split(chosen["command"])[1:]
                plan = self._preview(arguments)
            # A resume, undo or abort without a remaining step still closes its run.
            if plan.exit_code or not (plan.document.get("steps", True) or "run" in options):
                self._record(shlex.join(arguments), plan)
                return plan
            if plan.document.get("confirmation") and "--confirm" not in arguments:
                consent += ["--confirm", plan.document["confirmation"]]
        reply = self._run([*arguments, *consent])
        if reply.exit_code == ExitCode.REFUSED and (asked := _HINTED_CONFIRMATION.search(reply.hint)):
            reply = self._run([*arguments, *consent, "--confirm", *shlex.split(asked[1])])
        if reply.exit_code not in _REJECTED:
            self._note_action()
        return reply

    def _preview(self, arguments: list[str]) -> Reply:
        """Return what a change shows before its prompt. Advice that repeats the command line lacks ``--plan`` there."""
        plan = self._run([*arguments, "--plan"], quiet=True)
        return replace(plan, document=json.loads(json.dumps(plan.document).replace(" --plan --json", "")))

    def _follow_refusal(self, arguments: list[str], reply: Reply) -> None:
        actions, blocking = self.actions, reply.problems if reply.document.get("refusals") else []
        if blocking and all(risk["acceptable"] and risk["code"] in self.scenario.accepted_risks for risk in blocking):
            flags = [token for risk in blocking for token in ("--accept", f"{_key(risk)}=checked")]
            if self._follow_command(shlex.join(["pvefleet", *arguments, *flags])):
                return
        if reply.document:
            self._follow_report(reply)
        else:
            self._follow_hint(reply)
        if self.actions == actions:
            self._fail(NoWayForward, f"{shlex.join(arguments)} was refused, and the refusal led to no action")
        self.interrupted = True

    def _follow_hint(self, reply: Reply) -> None:
        if hinted := _HINTED_COMMAND.search(reply.hint):
            self._follow_command(hinted[1])

    def _filled(self, command: str) -> str:
        for placeholder, value in {**_STATEMENTS, **self.scenario.placeholders}.items():
            command = re.sub(rf"\b{placeholder}\b", value, command)
        return command

    def _count(self, node: str, command: str) -> bool:
        """Count an advised command. Return False if it has already been run in this round."""
        if (node, command) in self.taken:
            return False
        if len(self.transcript.commands) == self.scenario.max_commands:
            self._fail(TooManyCommands, f"{self.scenario.max_commands} commands were run, and the next is {command}")
        self.taken.add((node, command))
        self.transcript.commands.append(f"{node}# {command}" if node else command)
        return True

    def _note_action(self) -> None:
        self.actions += 1
        self.unsettled = True

    def _run(self, arguments: Sequence[str], *, quiet: bool = False) -> Reply:
        if self.unsettled:
            self.backend.wait(self.scenario.settle_seconds)
            self.unsettled = False
        reply = self.backend.pvefleet(arguments)
        if not quiet:
            self._record(shlex.join(arguments), reply)
        return reply

    def _record(self, command: str, reply: Reply) -> None:
        lines = [f"exit code {reply.exit_code}", *reply.stderr.splitlines()]
        for finding in reply.problems:
            lines += [f"{_key(finding)}: {finding['message']}", *map(_describe, finding["advice"])]
        keys = {_key(finding) for finding in reply.problems}
        lines += [f"refused: {reason}" for reason in reply.document.get("refusals", ()) if reason not in keys]
        lines += [f"failed: {step['title']}: {step['why']}" for step in _failed_steps(reply.document)]
        if next_command := reply.document.get("next_command"):
            lines.append(f"next: {next_command}")
        self.transcript.lines += [f"$ pvefleet {command}", *(f"  {line}" for line in lines)]

    def _fail(self, kind: type[DeadEnd], reason: str) -> NoReturn:
        raise kind(f"{reason}\n\n{self.transcript}")


def _key(finding: Document) -> str:
    return f"{finding['code']}:{finding['subject']}"


def _failed_steps(run: Document) -> list[Document]:
    return [step for step in run.get("steps", ()) if step.get("phase") in ("stuck", "refused")]


def _problem_keys(status: Reply) -> object:
    """Return what identifies the problems of a status. Messages are left out, because they contain ages."""
    return [(_key(finding), [step["command"] for step in finding["advice"]]) for finding in status.problems]


def _matches(pattern: str, text: str) -> bool:
    return re.search(pattern, text, re.IGNORECASE) is not None


def _describe(step: Document) -> str:
    command = f"{step['node']}# {step['command']}" if step["kind"] == "native" else step["command"]
    condition = f"[{step['condition']}]" if step["condition"] else ""
    return "  - " + " ".join(filter(None, (condition, step["text"], command)))
