"""Record the findings, errors, reports and screens that the product creates, and apply the rules to them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import wraps
from typing import Any

import pytest

from pvefleet.cli.views import console, present
from pvefleet.cli.views.output import Output
from pvefleet.core.advice import fix_text
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding
from pvefleet.engine.reports.runs import PlanReport, RunNoteReport, RunReport, ShownRun
from tests.support.advice_rules import calls, deletions, file_contents, last_lines, placeholders, shared_fixes
from tests.support.advice_rules.advice import Advice

_MAX_MERGED = 12
"""The number of findings with one code that are merged for each test. Tests of large clusters have thousands."""
_FOREIGN_TEXT = ("ExecReport", "LogsReport", "ReplicationLogReport", "OverviewReport", "TaskHelpReport", "PaperReport")
"""The reports that end with the output of another program or with reference text, instead of a next step."""


@dataclass
class _Record:
    """What one test has produced.

    Attributes:
        sources: the findings, errors and reports.
        confirmable: the confirmation texts of the plans that were printed.
        violations: the violations on the screens that were printed.
    """

    sources: list[Any] = field(default_factory=list)
    confirmable: set[str] = field(default_factory=set)
    violations: list[str] = field(default_factory=list)


_record = _Record()
_passed: set[object] = set()
"""What has passed the rules in this process. Most tests produce the same advice many times."""


def install(patch: pytest.MonkeyPatch) -> None:
    """Record every object with advice that is created from now on, and check every screen that is printed."""
    for kind in (Finding, PvefleetError, PlanReport, RunReport, ShownRun, RunNoteReport):
        patch.setattr(kind, "__init__", _recording(kind.__init__))
    patch.setattr(present, "_text", _checking_text(present._text))
    patch.setattr(console, "print_error", _checking_error(console.print_error))


def _recording(initialize: Callable[..., None]) -> Callable[..., None]:
    @wraps(initialize)
    def initialize_and_record(self: Any, *arguments: Any, **options: Any) -> None:
        initialize(self, *arguments, **options)
        if self.advice or not isinstance(self, Finding):
            _record.sources.append(self)

    return initialize_and_record


def _checking_text(render: Callable[..., Iterator[str]]) -> Callable[..., Iterator[str]]:
    @wraps(render)
    def render_and_check(report: Any, views: Any, out: Any, output: Output = Output.TABLES, *rest: Any) -> Any:
        ending = ""
        for part in render(report, views, out, output, *rest):
            ending = part or ending
            yield part
        _record.confirmable.add(getattr(report, "confirmation", ""))
        # The findings of a refused change are followed by the error, and a prompt follows a plan.
        if views.__name__ == "view_of" and type(report).__name__ not in _FOREIGN_TEXT:
            origin = type(report).__name__
            check_last_line(origin, ending, last_lines.confirmable_by(report))
            _record.violations += (f"{origin}: {violation}" for violation in placeholders.violations(ending))

    return render_and_check


def _checking_error(print_error: Callable[..., None]) -> Callable[..., None]:
    @wraps(print_error)
    def print_and_check(message: str, hint: Any = ()) -> None:
        print_error(message, hint)
        # The error itself is recorded. Only here is it known which plans the operator has seen before it.
        for step in PvefleetError(message, hint=hint).advice[-1:]:
            found = last_lines.line_violations(step.command or step.text, _record.confirmable, message)
            _record.violations += (f"printed error: {violation}" for violation in found)

    return print_and_check


def check_last_line(origin: str, screen: str, confirmable: set[str] | None = None) -> None:
    """Check the last line of *screen*. See :func:`last_lines.line_violations` for *confirmable*."""
    found = last_lines.line_violations(last_lines.last_line(screen), confirmable)
    _record.violations += (f"{origin}: {violation}" for violation in found)


def take_violations() -> list[str]:
    """Return the violations in everything that was recorded since the last call."""
    global _record
    record, _record = _record, _Record()
    found = [*record.violations, *_advice_violations(record.sources), *_merge_violations(record.sources)]
    # The rules print and merge, which is recorded too.
    _record = _Record()
    return list(dict.fromkeys(found))


@contextmanager
def expect_violations() -> Iterator[list[str]]:
    """Collect the violations of this block in a list, instead of failing the test. For tests of the rules."""
    global _record, _passed
    earlier, passed, found = _record, _passed, list[str]()
    _record, _passed = _Record(), set()
    try:
        yield found
    finally:
        found += take_violations()
        _record, _passed = earlier, passed


def _advice_violations(sources: Iterable[Any]) -> Iterator[str]:
    for key, source in {_key(source): source for source in sources}.items():
        if key in _passed:
            continue
        advice = key[0]
        text = f"{fix_text(advice.steps)} {getattr(source, 'message', '')}"
        found = [*deletions.violations(advice), *last_lines.violations(source), *placeholders.violations(text)]
        found += (*calls.violations(advice), *file_contents.violations(advice))
        yield from (f"{advice.origin}: {violation}" for violation in found)
        if not found:
            _passed.add(key)


def _key(source: Any) -> tuple[Any, ...]:
    """Return the advice of *source*, and everything else on which the end of its screen depends."""
    origin = source.code if isinstance(source, Finding) else getattr(source, "procedure", type(source).__name__)
    advice = Advice(origin, tuple(source.advice), source)
    if isinstance(source, PvefleetError):
        return advice, source.message
    return advice, getattr(source, "next_command", ""), tuple(getattr(source, "refusals", ()))


def _merge_violations(sources: Iterable[Any]) -> Iterator[str]:
    by_code: dict[str, dict[tuple[str, str], Finding]] = {}
    for source in sources:
        if isinstance(source, Finding) and len(similar := by_code.setdefault(source.code, {})) < _MAX_MERGED:
            similar.setdefault((source.subject, source.fix), source)
    for code, similar in by_code.items():
        if len(similar) > 1 and (key := (code, *similar)) not in _passed:
            found = [f"{code}: {violation}" for violation in shared_fixes.violations(list(similar.values()))]
            yield from found
            if not found:
                _passed.add(key)
