"""An operator in a hurry, who runs only the last line of each screen and answers the prompts truthfully.

The operator ignores the conditions of a step and accepts no risk. A screen that ends without a command leads back to
the status. The operator confirms a runbook's manual step only if it is known to be done, and otherwise leaves the
runbook. A :class:`Backend` runs the commands, in memory or on a lab.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import NamedTuple, NoReturn

from fabfile import ns
from pvefleet.core.errors import ExitCode
from pvefleet.core.statements import HOW_VERIFIED
from tests.advice.follower import Backend, DeadEnd, EarlyOk, Loop, NoWayForward, TooManyCommands
from tests.journeys.terminal import row_count

STATUS = "pvefleet cluster.status"
Goal = Callable[[], Sequence[str]]
"""Returns what is still wrong. It inspects the cluster itself, and never a report of pvefleet."""

_PROGRAMS = ("pvefleet", "fab")
_NATIVE_PROGRAMS = "qm|pct|pvesm|pvesr|pvecm|pvenode|ha-manager|vzdump|zfs|zpool|systemctl|journalctl|mv|ls|cat|p?grep"
_LAST_COMMAND = re.compile(rf"(?:^\s*|: )((?:pvefleet|fab|{_NATIVE_PROGRAMS}) \S.*)$")
_NEXT_ON_NODE = re.compile(r"^next: (?:.*?, )?on ([a-z]+\d+): (\S.*)$")
_NATIVE_CHANGE = re.compile(
    r"^(vzdump|mv|lvrename|dpkg --configure)\b|>"
    r"|^\S+ (?!list|config|status|extractconfig|task)(?<!ls )(?<!cat )[a-z]+\b"
)
_NODE_NAME = re.compile(r"\bon ([a-z]+\d+)\b")
_ANY_NODE = re.compile(r"\b[a-z]+\d+\b")
_PLACEHOLDER = re.compile(r"[ =][A-Z][A-Z_]+\b(?!-)")
_READING = {"explain", "node.why", "runbook.show"}
"""These tasks print a text to read, whose last line is no advice."""
_REJECTED = (ExitCode.BUG, ExitCode.USAGE, ExitCode.REFUSED)
_CONFIRMATION = re.compile(r"Type (['\"])(.+)\1 to continue:$")
_STATED_OFF = re.compile(r"(\S+) is off\b")
_ASKS_IF_OFF = re.compile(r"Is (\S+) (?:powered )?off\? \[y/N\]$")
_ASKS_HOW_OFF = re.compile(r"\bhow\b.*\bknow", re.IGNORECASE)
_MANUAL_STEP = re.compile(r"after the manual steps? (?:above|of ([\w-]+))")
_ASKS_IF_DONE = "Type 'done' when finished"
_STATES_DONE = re.compile(r" run\.resume \S+ --confirm '\d+ done'")
_RUNBOOK_ACTION = re.compile(r"(?m)^ +Manual action: (.*)")
_SWITCH_OFF = re.compile(r"(?:Unplug all power cables of|Power off) ([a-z]+\d+)\b")
_SWITCH_ON = re.compile(r"Repair ([a-z]+\d+) and power it on")
_PROMPT_LINES = 4


class Screen(NamedTuple):
    """A command and its output."""

    command: str
    lines: Sequence[str]


@dataclass
class Transcript:
    """What the operator has typed and read. Polls that wait for a change are one screen."""

    screens: list[Screen] = field(default_factory=list)
    prompts: list[str] = field(default_factory=list)
    text: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        return "\n".join(self.text)

    @property
    def commands(self) -> list[str]:
        """All commands, including each return to the status."""
        return [screen.command for screen in self.screens]

    @property
    def line_count(self) -> int:
        """The rows that the commands have filled on the terminal."""
        return sum(row_count(screen.lines) for screen in self.screens)

    def add(self, command: str, lines: Sequence[str], exit_code: int) -> None:
        self.screens.append(Screen(command, lines))
        self.text += [f"$ {command}", *(f"  {line}" for line in lines), f"  [exit code {exit_code}]"]


@dataclass
class Operator:
    """What the operator knows and can do. Patterns are regular expressions, and their letter case is ignored.

    Attributes:
        manual_actions: each action is carried out once, when its pattern matches the end of a screen: an error's
            hint, the ``next:`` text, or the manual step to which that text refers.
        answers: the answer to each prompt that matches the pattern. See :meth:`_default_answer` for all others.
        placeholders: the value for each placeholder in a command, such as ``IP``.
        off: how the operator knows that a node is off, by node.
        has_terminal: without a terminal, there are no prompts, and pvefleet prints the command that gives consent.
        settle_seconds: the pause after a change.
        timeout: how long to wait for a screen to change, or for the goal after the last command.
    """

    backend: Backend
    manual_actions: Mapping[str, Callable[[], object]] = field(default_factory=dict)
    answers: Mapping[str, str | Callable[[], str]] = field(default_factory=dict)
    placeholders: Mapping[str, str] = field(default_factory=dict)
    off: dict[str, str] = field(default_factory=dict)
    has_terminal: bool = True
    settle_seconds: float = 10.0
    timeout: float = 60.0
    max_commands: int = 10
    transcript: Transcript = field(default_factory=Transcript, init=False)

    def __post_init__(self) -> None:
        self._unused_actions = dict(self.manual_actions)
        self._advised: list[str] = []
        """The commands of this journey, apart from the status."""
        self._typed, self._exit_code = "", 0
        self._has_changed = False
        """Whether something has changed since the last status."""

    def reach(self, goal: Goal, wish: str = "", status: str = STATUS) -> Transcript:
        """Start at the command *wish*, or else at the status, and stop when *goal* holds. Raise DeadEnd otherwise."""
        for _ in self._journey(wish, status, stops_at_ok=False):
            if not goal():
                return self.transcript
        waited = 0.0
        while (problems := goal()) and waited < self.timeout:
            self.backend.wait(self.timeout / 4)
            waited += self.timeout / 4
        if problems:
            kind = EarlyOk if self._exit_code == ExitCode.OK else NoWayForward
            self._fail(kind, f"the last lines have ended, but {'; '.join(problems)}")
        return self.transcript

    def follow(self, wish: str = "", status: str = STATUS) -> Transcript:
        """Stop when the status is OK, or when its advice ends with something to read or to decide.

        Without *status*, stop at the first screen that has no command.
        """
        for _ in self._journey(wish, status, stops_at_ok=True):
            pass
        return self.transcript

    def _journey(self, wish: str, status: str, *, stops_at_ok: bool) -> Iterator[None]:
        """Yield after each action. Raise Loop if the status only leads to changes that leave it as it is."""
        self.transcript, self._advised = Transcript(), []
        if wish:
            yield from self._follow_screens(wish)
        rounds: list[list[str]] = []
        waited = 0.0
        while status:
            lines = self._show(status)
            if self._exit_code == ExitCode.OK and (stops_at_ok or not _next_text(lines)):
                return
            first, self._has_changed = len(self._advised), False
            yield
            self._act_by_hand(lines)
            needs_operator = yield from self._follow_screens(*_last_command(lines))
            is_repeated = (commands := self._advised[first:]) in rounds
            rounds.append(commands)
            if needs_operator and (is_repeated or not self._has_changed):
                return
            if not is_repeated:
                waited = 0.0
            elif waited >= self.timeout:
                self._fail(Loop, f"the status still ends with a line that has been followed: {lines[-1]}")
            else:
                self.backend.wait(self.timeout / 2)
                waited += self.timeout / 2

    def _follow_screens(self, command: str, node: str = "") -> Generator[None, None, bool]:
        """Follow the last lines from *command* on. Return whether they leave the next action to the operator."""
        taken, is_change = set[str](), False
        lines = self.transcript.screens[-1].lines if self.transcript.screens else ()
        if not command and self._has_changed:
            return False
        while command:
            for placeholder, value in self.placeholders.items():
                command = command.replace(placeholder, value)
            if self._needs_thought(command) or (_STATES_DONE.search(command) and not self._is_step_done(lines)):
                return True
            if command.endswith(" cluster.status") or command in taken:
                return False
            if "--watch" in command and "cluster.status" in command:
                self._count(command)
                self._watch(command)
                yield
                return False
            self._count(command)
            taken.add(command)
            if command.split()[0] not in _PROGRAMS:
                self._run_native(node, command)
                yield
                return not any(map(_NATIVE_CHANGE.search, re.split(r" *(?:&&|;) *", command)))
            lines = self._watch(command) if "--watch" in command else self._show(command)
            is_change = ns[next(token for token in shlex.split(command) if token in ns)].changes
            if is_change and self._exit_code not in _REJECTED and "--plan" not in command:
                self.backend.wait(self.settle_seconds)
                if not any(line.startswith("Nothing to do") for line in lines):
                    # The same command may now have more to do.
                    self._has_changed, taken = True, {command} if self._exit_code else set()
            yield
            has_acted = self._act_by_hand(lines)
            command, node = _last_command(lines)
            if has_acted:
                taken.clear()
                yield
            if not command and (has_acted or _next_text(lines)):
                return not has_acted
        return not is_change

    def _needs_thought(self, command: str) -> bool:
        """Check whether *command* shows a text to read, or has a placeholder for which no prompt will ask."""
        is_unfilled = _PLACEHOLDER.search(command) or (HOW_VERIFIED in command and not self.has_terminal)
        return bool(is_unfilled or _READING.intersection(command.split()))

    def _is_step_done(self, lines: Sequence[str]) -> bool:
        """Check that the last manual step of a runbook on the screen has been carried out."""
        action = "".join(_RUNBOOK_ACTION.findall("\n".join(lines))[-1:])
        if switched_off := _SWITCH_OFF.match(action):
            return switched_off[1] in self.off
        if switched_on := _SWITCH_ON.match(action):
            return switched_on[1] not in self.off
        return False

    def _count(self, command: str) -> None:
        if len(self._advised) == self.max_commands:
            self._fail(TooManyCommands, f"{self.max_commands} commands were run, and the next is {command}")
        self._advised.append(command)

    def _run(self, command: str) -> list[str]:
        self._typed = command
        if self.has_terminal:
            self._exit_code, lines = self.backend.on_terminal(command, self._answer)
        else:
            self._exit_code, lines = self.backend.screen(command)
        return lines

    def _show(self, command: str) -> list[str]:
        return self._record(command, self._run(command))

    def _watch(self, command: str) -> list[str]:
        """Poll in place of ``--watch``, until the last line no longer advises the same command."""
        once, waited = re.sub(r" --watch(?:[ =]\d+)?", "", command), 0.0
        while True:
            self.backend.wait(self.timeout / 4)
            waited += self.timeout / 4
            lines = self._run(once)
            if waited >= self.timeout or _last_command(_without_blanks(lines))[0] != command:
                return self._record(command, lines)

    def _record(self, command: str, lines: list[str]) -> list[str]:
        self.transcript.add(command, lines, self._exit_code)
        if self._exit_code == ExitCode.BUG:
            self._fail(DeadEnd, f"{command} has crashed, or is not a valid command line")
        return _without_blanks(lines)

    def _run_native(self, node: str, command: str) -> None:
        try:
            exit_code = self.backend.native(node, command)
        except AssertionError as error:
            self._fail(DeadEnd, str(error))
        self.transcript.add(f"{node}# {command}", (), exit_code)
        if not exit_code:
            self.backend.wait(self.settle_seconds)

    def _act_by_hand(self, lines: Sequence[str]) -> bool:
        """Carry out the manual actions for which the end of the screen asks. Return whether there was one."""
        text = _manual_request(lines)
        patterns = [pattern for pattern in self._unused_actions if re.search(pattern, text, re.IGNORECASE)]
        for pattern in patterns:
            self.transcript.text.append(f"by hand: {pattern}")
            self._unused_actions.pop(pattern)()
            self._has_changed = True
            self.backend.wait(self.settle_seconds)
        return bool(patterns)

    def _answer(self, lines: list[str]) -> str:
        question = _joined(lines[-_PROMPT_LINES:])
        self.transcript.prompts.append(lines[-1])
        for pattern, answer in self.answers.items():
            if re.search(pattern, question, re.IGNORECASE):
                return answer() if callable(answer) else answer
        if options := re.search(r"Recovery option \((\w+)", lines[-1]):
            # The least disruptive option comes first.
            return options[1]
        if _ASKS_IF_DONE in lines[-1]:
            return "done" if self._is_step_done(lines) else ""
        if (typed := self._default_answer(question)) is None:
            self.transcript.text += lines
            self._fail(DeadEnd, f"the operator has no answer to this prompt: {lines[-1]}")
        return typed

    def _default_answer(self, question: str) -> str | None:
        """Agree to a plan, state only what is known about a node's power, and never give a reason for a risk."""
        if asked := _ASKS_IF_OFF.search(question):
            return "y" if asked[1] in self.off else "n"
        if question.endswith("[y/N]"):
            return "y"
        if confirmation := _CONFIRMATION.search(question):
            return confirmation[2] if self.off.keys() >= set(_STATED_OFF.findall(confirmation[2])) else ""
        if "why you accept the risk" in question:
            return ""
        if _ASKS_HOW_OFF.search(question):
            asked_about = _ANY_NODE.findall(question)[-1:] or _ANY_NODE.findall(self._typed)
            return next((self.off[node] for node in asked_about if node in self.off), "")
        return None

    def _fail(self, kind: type[DeadEnd], reason: str) -> NoReturn:
        raise kind(f"{reason}\n\n{self.transcript}")


def _without_blanks(lines: Sequence[str]) -> list[str]:
    return [line for line in lines if line.strip()]


def _joined(lines: Sequence[str]) -> str:
    return " ".join(" ".join(lines).split())


def _last_block(lines: Sequence[str]) -> str:
    """Return the last line that is not indented, with its continuation."""
    start = max((number for number, line in enumerate(lines) if not line.startswith(" ")), default=0)
    return _joined(lines[start:])


def _next_text(lines: Sequence[str]) -> str:
    text = _last_block(lines)
    return text if text.startswith("next: ") else ""


def _manual_request(lines: Sequence[str]) -> str:
    """Return an error's hint, or the ``next:`` text with the hint or the finding to whose manual step it refers."""
    if (ending := _last_block(lines)).startswith("error: "):
        return ending.partition(" hint: ")[2]
    text = _next_text(lines)
    if not (reference := _MANUAL_STEP.search(text)):
        return text
    blocks = re.split(r"\n(?=\S)", "\n".join(lines))[:-1]
    if reference[1]:
        referred = [block for block in blocks if f"[{reference[1]}]" in block]
    else:
        # A hint is one block. The advice of a run has a block for each step.
        referred = [*takewhile(lambda block: block.startswith("- "), reversed(blocks))][::-1] or blocks[-1:]
    return _joined([*referred, text])


def _last_command(lines: Sequence[str]) -> tuple[str, str]:
    """Return the command at the end of a screen and, for a native command, the node that was named last before it."""
    if on_node := _NEXT_ON_NODE.search(lines[-1]):
        return on_node[2], on_node[1]
    has_own_line = lines[-1].startswith(" ") and "".join(lines[-2:-1]).endswith(":")
    found = re.search(r"(\S.*)", lines[-1]) if has_own_line else _LAST_COMMAND.search(lines[-1])
    if not found:
        return "", ""
    nodes = _NODE_NAME.findall(" ".join((*lines[-2:-1], lines[-1][: found.start(1)])))
    return found[1], nodes[-1] if nodes else ""
