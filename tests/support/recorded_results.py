"""A pytest plugin that writes every plan, report, error and screen of each test to a file, to compare two revisions.

With ``--record-results DIR``, the file of a test has the same content in each run with the same ``--sample-seed``.
"""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Callable, Generator, Iterator
from functools import wraps
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.views import json_output, present
from pvefleet.core.advice import fix_text
from pvefleet.core.errors import PvefleetError
from pvefleet.engine.reports.runs import PlanReport, RunReport

_TODAY = time.strftime("%Y-?%m-?%d", time.gmtime())
_VARYING = re.compile(
    rf"/pytest-\d+(/popen-gw\d+)?/[^/\s]+|\d{{8}}-\d{{6}}-[0-9a-f]{{4}}|{_TODAY}[T ]?[\d:]{{6,8}}"
    r'|(?<="seconds": )[\d.e-]+'
)
"""A test's directory, a run's ID, a time from the real clock, and a measured duration."""
_MAX_CHARACTERS = 2_000_000
"""The rest of a test's results is stored as a digest, because some tests print thousands of guests."""

_document = json_output.document
_results: list[Any] = []


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-results", metavar="DIR", type=Path, help="write the results of each test to a file")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("record_results") is None:
        return
    patch = pytest.MonkeyPatch()
    for kind in (PlanReport, RunReport, PvefleetError):
        patch.setattr(kind, "__init__", _recording_object(kind.__init__))
    patch.setattr(present, "_text", _recording_text(present._text))
    patch.setattr(json_output, "document", _recording_text(json_output.document))
    config.add_cleanup(patch.undo)


# As the innermost wrapper, this does not record the screens that the rules for advice print afterwards.
@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    _results.clear()
    try:
        return (yield)
    finally:
        # Hypothesis draws other examples in each run.
        if _results and not item.get_closest_marker("hypothesis"):
            _write(item.config.getoption("record_results"), item.nodeid, list(_results))


def _recording_object(initialize: Callable[..., None]) -> Callable[..., None]:
    @wraps(initialize)
    def initialize_and_record(self: Any, *arguments: Any, **options: Any) -> None:
        initialize(self, *arguments, **options)
        _results.append(self)

    return initialize_and_record


def _recording_text(render: Callable[..., Iterator[str]]) -> Callable[..., Iterator[str]]:
    @wraps(render)
    def render_and_record(*arguments: Any, **options: Any) -> Iterator[str]:
        parts = []
        for part in render(*arguments, **options):
            parts.append(part)
            yield part
        _results.append("".join(parts))

    return render_and_record


def _as_text(result: Any) -> str:
    if isinstance(result, PvefleetError):
        return f"error {result.exit_code}: {result.message}\n{fix_text(result.advice)}\n"
    return result if isinstance(result, str) else "".join(_document(result))


def _write(directory: Path, test: str, results: list[Any]) -> None:
    text = "\n".join(dict.fromkeys(_VARYING.sub("*", _as_text(result)) for result in results))
    if len(text) > _MAX_CHARACTERS:
        text = f"{text[:_MAX_CHARACTERS]}\n{_digest(text)}\n"
    # Only the file's name counts, so that a test can move to another directory.
    name = test.partition("::")[2]
    file = directory / Path(test.partition("::")[0]).stem / f"{name.partition('[')[0][:200]}-{_digest(name)}.txt"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"{name}\n\n{text}", errors="backslashreplace")


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()[:8]
