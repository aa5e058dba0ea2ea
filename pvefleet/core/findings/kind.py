"""The definition of a kind of finding: its code, its meaning and its fix."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from pvefleet.core.advice import Fix, NextStep
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.program import with_program_name
from pvefleet.core.task_call import TaskCall

_SEVERITY = {"E": Severity.CRITICAL, "W": Severity.WARNING, "I": Severity.INFO}
_PLACEHOLDER = re.compile(r"\{([a-z]+)\}")

PlaceholderValue = str | int | Sequence[str]
"""The value of a placeholder in a fix: one command line argument, or several."""


class Kind(str):
    """One kind of finding. Its string value is the code, ``AREA-S-NNNN``; S is E (critical), W (warning) or I (info).

    Attributes:
        name: a short description of the problem.
        meaning: the cause, and the consequences for the cluster.
        fix: the steps to take, ending in a command to paste. In their texts, ``{subject}`` is the finding's subject;
            other placeholders are keyword arguments of :meth:`finding`.
        acceptable: whether an operator may accept the risk with ``--accept``.
        per_subject: whether the risk must be accepted for each subject separately, as permanent data loss must.
        report_once: whether a scheduled run reports the finding only when it is new.
        routine: whether the finding is a note that needs no action. A plan shows it only with ``-o wide``.
        fails: the kind of object that fails, if the finding does not explain why. Reports then show what has changed.
    """

    name: str
    meaning: str
    fix: Fix
    acceptable: bool
    per_subject: bool
    report_once: bool
    routine: bool
    fails: ObjectKind | None

    def __new__(
        cls,
        code: str,
        name: str,
        meaning: str,
        *fix: NextStep,
        acceptable: bool = False,
        per_subject: bool = False,
        report_once: bool = False,
        routine: bool = False,
        fails: ObjectKind | None = None,
    ) -> Kind:
        """Return the kind with this code."""
        kind = super().__new__(cls, code)
        kind.name, kind.meaning, kind.fix = name, meaning, fix
        kind.acceptable, kind.per_subject = acceptable, per_subject
        kind.report_once, kind.routine, kind.fails = report_once, routine, fails
        return kind

    @property
    def code(self) -> str:
        """The code as a plain string."""
        return str(self)

    @property
    def severity(self) -> Severity:
        """The severity that the code's letter states."""
        return _SEVERITY[self.split("-")[1]]

    @property
    def generic_fix(self) -> Fix:
        """The fix with placeholders in capitals: ``{subject}`` becomes SUBJECT."""
        return tuple(_filled(step, {}) for step in self.fix)

    def finding(
        self,
        subject: str,
        message: str,
        evidence: Sequence[str] = (),
        *,
        fix: Fix = (),
        affected: Iterable[object] = (),
        **names: PlaceholderValue,
    ) -> Finding:
        """Return a finding of this kind.

        Args:
            subject: the node, link, guest or cluster that the finding is about.
            message: one sentence for the operator, without a trailing full stop.
            evidence: what was observed, and where.
            fix: steps that replace the kind's fix, if the evidence calls for a different action.
            affected: the VMIDs or systemd units that the finding covers.
            names: the values for the placeholders of the fix, other than ``{subject}``.
        """
        values = {name: _as_arguments(value) for name, value in {"subject": subject, **names}.items()}
        finding = Finding(
            self.code,
            self.severity,
            subject,
            message,
            tuple(evidence),
            acceptable=self.acceptable,
            affected=tuple(map(str, affected)),
            placeholders=tuple(values.items()),
            failure=Failure(self.fails, "", ()) if self.fails else None,
        )
        return finding.with_advice(_filled(step, values) for step in fix or self.fix)

    def has_generic_fix(self, finding: Finding) -> bool:
        """Check that the first command of *finding* is the first command of this kind's own fix."""
        generic = [_filled(step, dict(finding.placeholders)).command for step in self.fix if step.command]
        return list(finding.commands[:1]) == generic[:1]

    def translate_fix(self, finding: Finding, translate: Callable[[str], str]) -> Finding:
        """Return *finding* with its advice translated, if all steps of the kind's own fix have a translation."""
        values, translations = dict(finding.placeholders), {}
        for step in self.fix:
            # A translation covers the whole sentence, including its condition and its final punctuation mark.
            sentence = step.sentence and translate(step.sentence)
            if sentence == with_program_name(step.sentence):
                return finding
            translations[_filled(step, values)] = _filled(replace(step, condition="", text=sentence[:-1]), values)
        if not translations.keys() <= set(finding.advice):
            return finding
        return finding.with_advice(translations.get(step, step) for step in finding.advice)


def _filled(step: NextStep, values: Mapping[str, tuple[str, ...]]) -> NextStep:
    """Return *step* with the *values* of its placeholders, and with the name that the program was started with."""
    filled = replace(step, command="") if step.call else step
    filled = filled.map(lambda text: text and _fill(with_program_name(text), values, shlex.join))
    if step.call is None:
        return filled
    arguments: list[str] = []
    for argument in step.call.arguments:
        whole = _PLACEHOLDER.fullmatch(argument)
        arguments += values[whole[1]] if whole and whole[1] in values else [_fill(argument, values, " ".join)]
    return replace(filled, command=TaskCall("", *arguments))


def _fill(text: str, values: Mapping[str, tuple[str, ...]], join: Callable[[Sequence[str]], str]) -> str:
    """Replace the placeholders in *text* with *values*. A placeholder without a value becomes its name in capitals."""
    return _PLACEHOLDER.sub(lambda match: join(values[match[1]]) if match[1] in values else match[1].upper(), text)


def _as_arguments(value: PlaceholderValue) -> tuple[str, ...]:
    if isinstance(value, str | int):
        return (str(value),) if value != "" else ()
    return tuple(value)
