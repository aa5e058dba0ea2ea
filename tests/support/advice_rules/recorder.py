"""Record the findings, errors and reports that the product creates, and apply the rules to them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any

import pytest

from pvefleet.cluster.runs.report import PlanReport, RunNoteReport, RunReport, ShownRun
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding
from tests.support.advice_rules import deletions
from tests.support.advice_rules.advice import Advice

_RULES = (deletions.violations,)

_recorded: list[Any] = []
_passed: set[Advice] = set()
"""The advice that has passed all rules in this process. Most tests produce the same advice many times."""


def install(patch: pytest.MonkeyPatch) -> None:
    """Record every object with advice that is created from now on."""
    for kind in (Finding, PvefleetError, PlanReport, RunReport, ShownRun, RunNoteReport):
        patch.setattr(kind, "__init__", _recording(kind.__init__))


def _recording(initialize: Callable[..., None]) -> Callable[..., None]:
    @wraps(initialize)
    def initialize_and_record(self: Any, *arguments: Any, **options: Any) -> None:
        initialize(self, *arguments, **options)
        if self.advice:
            _recorded.append(self)

    return initialize_and_record


def take_violations() -> list[str]:
    """Return the violations in everything that was recorded since the last call."""
    found: list[str] = []
    for advice in dict.fromkeys(map(_advice_of, _recorded[:])):
        if advice in _passed:
            continue
        if broken := [f"{advice.origin}: {violation}" for rule in _RULES for violation in rule(advice)]:
            found += broken
        else:
            _passed.add(advice)
    _recorded.clear()
    return list(dict.fromkeys(found))


@contextmanager
def expect_violations() -> Iterator[list[str]]:
    """Collect the violations of this block in a list, instead of failing the test. For tests of the rules."""
    earlier, found = _recorded[:], list[str]()
    _recorded.clear()
    try:
        yield found
    finally:
        found += take_violations()
        _recorded.extend(earlier)


def _advice_of(source: Any) -> Advice:
    origin = source.code if isinstance(source, Finding) else getattr(source, "procedure", type(source).__name__)
    return Advice(origin, tuple(source.advice), source)
