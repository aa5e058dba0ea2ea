"""Advice: the steps that lead from a problem to its repair. Text and JSON are rendered from these steps."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.program import PROGRAM
from pvefleet.core.statements import accept_option

_ACCEPT_OPTION = re.compile(r""" ?--accept[ =](?=['"]?([A-Z]+-[EWI]-\d+))(?:'[^']*'|"[^"]*"|[^\s'"])*""")
"""An ``--accept`` option with its whole value. The group is the finding's code."""


class NextStepKind(StrEnum):
    """How a step is carried out. A remark explains or cautions, and asks for no action."""

    PVEFLEET = "pvefleet"
    NATIVE = "native"
    MANUAL = "manual"
    REMARK = "remark"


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

    @property
    def sentence(self) -> str:
        """The condition and the text, with the colon that introduces the command or with a full stop."""
        sentence = ", ".join(filter(None, (self.condition, self.text))).removesuffix(".")
        return sentence and f"{sentence}{':' if self.command else '.'}"

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of a pvefleet command; empty for any other step."""
        is_task = self.kind is NextStepKind.PVEFLEET
        return tuple(shlex.split(self.command.removeprefix(PROGRAM))) if is_task else ()

    @property
    def task(self) -> str:
        """The task of a pvefleet command, such as ``guest.start``; empty for any other step."""
        arguments = self.arguments
        return next(iter(arguments[2:] if arguments[:1] == ("-H",) else arguments), "")

    @property
    def is_suggestion(self) -> bool:
        """Whether the step is only a pvefleet command, as :func:`suggest` returns it."""
        return self.kind is NextStepKind.PVEFLEET and not (self.text or self.condition)

    @property
    def accepted_codes(self) -> tuple[str, ...]:
        """The codes of the findings that the step accepts, or tells the operator to accept."""
        return tuple(_ACCEPT_OPTION.findall(f"{self.text} {self.command}"))

    def map(self, change: Callable[[str], str]) -> NextStep:
        """Return the step with *change* applied to each of its texts."""
        return NextStep(self.kind, change(self.text), change(self.command), change(self.node), change(self.condition))


Fix = tuple[NextStep, ...]
"""The steps that repair one problem, in order."""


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


def suggest(command: str) -> NextStep:
    """Return a step that runs pvefleet, and needs neither an explanation nor a condition."""
    return pvefleet_step("", command)


def pvefleet_step(text: str, command: str, *, condition: str = "") -> NextStep:
    """Return a step that runs pvefleet."""
    return NextStep(NextStepKind.PVEFLEET, text, command, "", condition)


def native_step(text: str, command: str, *, node: str, condition: str = "") -> NextStep:
    """Return a step that runs a native command on *node*. The *text* names that node too."""
    return NextStep(NextStepKind.NATIVE, text, command, node, condition)


def manual_step(text: str, *, condition: str = "") -> NextStep:
    """Return a step for which there is no command to paste, such as repairing a cable or editing a file."""
    return NextStep(NextStepKind.MANUAL, text, "", "", condition)


def accept_step(key: str, *, condition: str) -> NextStep:
    """Return the step that tells the operator how to accept the risk *key*, which is ``CODE`` or ``CODE:SUBJECT``."""
    return manual_step(f"add {accept_option(key)}", condition=condition)


def remark(text: str) -> NextStep:
    """Return an explanation or a caution."""
    return NextStep(NextStepKind.REMARK, text)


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


def without_acceptance(command: str) -> str:
    """Return *command* without its ``--accept`` options. It then shows the risk instead of taking it."""
    return _ACCEPT_OPTION.sub("", command)


def _explain_risk(code: str) -> NextStep:
    """Return the last step of advice whose only way forward is to accept the finding *code*."""
    return pvefleet_step("Read about the risk before you accept it", f"{PROGRAM} explain {code}")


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
            step = replace(step, command=without_acceptance(step.command))
        if step.accepted_codes:
            skipped += step.accepted_codes
        elif step.command:
            return (*actions, step)
        elif step.kind is not NextStepKind.REMARK:
            actions.append(step)
    return (*actions, _explain_risk(skipped[-1])) if skipped else tuple(actions)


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


def run_next(command: str) -> Fix:
    """Return the fix that consists of the pvefleet *command* alone; no steps if *command* is empty."""
    return (suggest(command),) if command else ()
