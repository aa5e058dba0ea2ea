"""Advice: the steps that lead from a problem to its repair. Text and JSON are rendered from these steps."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum, StrEnum, auto
from itertools import pairwise

from pvefleet.core.program import PROGRAM
from pvefleet.core.statements import accept_option
from pvefleet.core.stored_names import NOT_STORED
from pvefleet.core.task_call import TaskCall


class NextStepKind(StrEnum):
    """How a step is carried out. A remark explains or cautions, and asks for no action."""

    PVEFLEET = "pvefleet"
    NATIVE = "native"
    MANUAL = "manual"
    REMARK = "remark"


class Effect(Enum):
    """What a native command does, if that decides where its fix belongs among the others."""

    STARTS_UNIT = auto()
    RESTARTS_UNIT = auto()
    COPIES_FROM_NODE = auto()


@dataclass(frozen=True, slots=True)
class NextStep:
    """One step of a fix.

    Attributes:
        kind: how the step is carried out.
        text: what the step does, without a trailing full stop. It continues the sentence that *condition* begins.
        command: the command line to paste; empty for a manual action or a remark.
        node: the host on which a native command runs; empty for any other step, and if the text names no single host.
        condition: when or for which goal to take the step, such as ``If pve02 stays down``; empty if it always applies.
    """

    kind: NextStepKind
    text: str
    command: str = ""
    node: str = ""
    condition: str = ""
    accepts: tuple[str, ...] = field(default=(), compare=False, repr=False, metadata=NOT_STORED)
    """The risks that a manual step tells the operator to accept, each as ``CODE`` or ``CODE:SUBJECT``."""
    effect: Effect | None = field(default=None, compare=False, repr=False, metadata=NOT_STORED)

    @property
    def sentence(self) -> str:
        """The condition and the text, with the colon that introduces the command or with a full stop."""
        sentence = ", ".join(filter(None, (self.condition, self.text))).removesuffix(".")
        return sentence and f"{sentence}{':' if self.command else '.'}"

    @property
    def located_command(self) -> str:
        """The command as a report's next command has it: a native command is preceded by its node."""
        return f"on {self.node}: {self.command}" if self.node else self.command

    @property
    def call(self) -> TaskCall | None:
        """The task and the arguments of a pvefleet command; None for any other step."""
        return self.command if isinstance(self.command, TaskCall) else None

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of a pvefleet command; empty for any other step."""
        return self.call.arguments if self.call else ()

    @property
    def task(self) -> str:
        """The task of a pvefleet command, such as ``guest.start``; empty for any other step."""
        return self.call.task if self.call else ""

    @property
    def is_suggestion(self) -> bool:
        """Whether the step is only a pvefleet command, as :func:`suggest` returns it."""
        return self.kind is NextStepKind.PVEFLEET and not (self.text or self.condition)

    @property
    def accepted_codes(self) -> tuple[str, ...]:
        """The codes of the findings that the step accepts, or tells the operator to accept."""
        risks = self.call.values_of("--accept") if self.call else self.accepts
        return tuple(risk.partition("=")[0].partition(":")[0] for risk in risks)

    def map(self, change: Callable[[str], str]) -> NextStep:
        """Return the step with *change* applied to each of its texts, and to each argument of its call."""
        command = self.call.map(change) if self.call else change(self.command)
        text, node, condition = change(self.text), change(self.node), change(self.condition)
        return NextStep(self.kind, text, command, node, condition, self.accepts, self.effect)

    def map_call(self, change: Callable[[TaskCall], TaskCall]) -> NextStep:
        """Return the step with *change* applied to its call, if it has one."""
        return replace(self, command=change(self.call)) if self.call else self


Fix = tuple[NextStep, ...]
"""The steps that repair one problem, in order."""


class Ending(IntEnum):
    """A reason to end a screen with a command. The first that applies decides. Most concern only runs."""

    ACTIVE = auto()
    """The run's process is still at work."""
    RESCUED = auto()
    """Another run has taken the guests of this one."""
    FIRED_TIMER = auto()
    RESCUE = auto()
    """The run's own advice would be refused for guests that have unreplicated data."""
    WAITING_RUN = auto()
    """Another run has waited for this one."""
    LOST_NODE = auto()
    NEW_ATTEMPT = auto()
    """The status leads to ``run.show``, so that report must lead further."""
    BLOCKER = auto()
    """A gate cannot pass until the operator acts."""
    LEFTOVERS = auto()
    SUGGESTION = auto()
    """The procedure or one of its steps knows what comes next."""
    NATIVE_REPAIR = auto()
    RETRY = auto()
    STATUS = auto()
    FINDING = auto()
    DEFAULT = auto()


Hint = NextStep | Fix | str
"""The advice of an error. A string is a remark, so a command to paste needs a step."""


def hint_steps(hint: Hint) -> Fix:
    """Return *hint* as steps."""
    if isinstance(hint, str):
        return (remark(hint),) if hint else ()
    return (hint,) if isinstance(hint, NextStep) else hint


def hint_text(hint: Hint) -> str:
    """Return *hint* on one line. A single remark gets no full stop, because it may end with a name or a path."""
    steps = hint_steps(hint)
    return steps[0].text if [step.kind for step in steps] == [NextStepKind.REMARK] else fix_text(steps)


def suggest(command: TaskCall) -> NextStep:
    """Return a step that runs pvefleet, and needs neither an explanation nor a condition."""
    return pvefleet_step("", command)


def pvefleet_step(text: str, command: TaskCall, *, condition: str = "") -> NextStep:
    """Return a step that runs pvefleet."""
    return NextStep(NextStepKind.PVEFLEET, text, command, "", condition)


def usage_step(usage: str) -> NextStep:
    """Return the step that shows a task's *usage* line, which is not a command to paste."""
    return NextStep(NextStepKind.PVEFLEET, "usage", f"{PROGRAM} {usage}")


def native_step(text: str, command: str, *, node: str, condition: str = "", effect: Effect | None = None) -> NextStep:
    """Return a step that runs a native command on *node*. The *text* names that node too."""
    return NextStep(NextStepKind.NATIVE, text, command, node, condition, effect=effect)


def manual_step(text: str, *, condition: str = "") -> NextStep:
    """Return a step for which there is no command to paste, such as repairing a cable or editing a file."""
    return NextStep(NextStepKind.MANUAL, text, "", "", condition)


def accept_step(*keys: str, condition: str) -> NextStep:
    """Return the step that tells the operator how to accept the risks *keys*, each ``CODE`` or ``CODE:SUBJECT``."""
    return NextStep(NextStepKind.MANUAL, f"add {' '.join(map(accept_option, keys))}", "", "", condition, keys)


def remark(text: str) -> NextStep:
    """Return an explanation or a caution."""
    return NextStep(NextStepKind.REMARK, text)


def restored_step(stored: NextStep) -> NextStep:
    """Return a step from a journal, which has only its texts, with its call and the risks that it accepts."""
    if stored.kind is NextStepKind.PVEFLEET:
        return replace(stored, command=TaskCall.stored(stored.command))
    risks = (value for option, value in pairwise(stored.text.split()) if option == "--accept")
    return replace(stored, accepts=tuple(risk.partition("=")[0] for risk in risks))


def fix_parts(fix: Sequence[NextStep]) -> list[tuple[str, bool]]:
    """Return the paragraphs and the commands of *fix*. Each part is a text and whether it is a command."""
    parts: list[tuple[str, bool]] = []
    paragraph: list[str] = []
    for step in fix:
        paragraph.append(step.sentence)
        if step.command:
            parts += [(" ".join(paragraph).rstrip(), False), (step.command, True)]
            paragraph = []
    return [part for part in (*parts, (" ".join(paragraph), False)) if part[0]]


def fix_text(fix: Sequence[NextStep], *, quote: str = "") -> str:
    """Return *fix* on one line, with each command between two *quote* characters."""
    words = (f"{quote}{text}{quote}." if is_command else text for text, is_command in fix_parts(fix))
    text = " ".join(words)
    return text[:-1] if fix and fix[-1].command else text


def with_safe_end(fix: Fix) -> Fix:
    """Return *fix* with a last step that accepts no risk. Operators run the last line without reading the rest."""
    codes = fix[-1].accepted_codes if fix else ()
    if not codes:
        return fix
    safe = _first_actions(fix, codes[0])
    # Manual actions are repeated only if they lead to a command of the fix.
    return (*fix, *(safe if safe[-1] in fix else safe[-1:]))


def _first_actions(fix: Sequence[NextStep], code: str) -> Fix:
    """Return the first command of *fix* that accepts no risk, preceded by the manual actions that come before it."""
    actions: list[NextStep] = []
    skipped: list[str] = []
    for step in fix:
        if step.command and step.accepted_codes and code not in step.accepted_codes:
            # The risk belongs to the advised command, whose own refusal shows it.
            step = step.map_call(lambda call: call.without("--accept"))
        if step.accepted_codes:
            skipped += step.accepted_codes
        elif step.command:
            return (*actions, step)
        elif step.kind is not NextStepKind.REMARK:
            actions.append(step)
    if skipped:
        actions.append(pvefleet_step("Read about the risk before you accept it", TaskCall("explain", skipped[-1])))
    return tuple(actions)


def next_steps(fix: Sequence[NextStep], code: str = "") -> Fix:
    """Return the start of *fix* for a line that is read alone. A command that needs nothing else stands alone.

    The result never accepts a risk. *code* is the finding that *fix* belongs to.
    """
    actions = _first_actions(fix, code)
    if len(actions) != 1 or (step := actions[0]).condition:
        return actions
    if step.kind is NextStepKind.PVEFLEET:
        return (replace(step, text=""),)
    return (replace(step, text=f"on {step.node}"),) if step.node else actions


def run_next(command: str | None) -> Fix:
    """Return the fix that consists of a report's next *command* alone; no steps if *command* is empty."""
    return (NextStep(NextStepKind.PVEFLEET, "", command),) if command else ()


def task_of(command: str) -> str:
    """Return the task of a report's next *command*; empty if there is none, or if it is a native command."""
    return command.task if isinstance(command, TaskCall) else ""
