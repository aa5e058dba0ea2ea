"""Test that times are displayed in the local time zone, while JSON, native output and commands keep UTC."""

from __future__ import annotations

import io
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from pvefleet.cli.views.local_time import local_time, with_local_times
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.engine.reports.runs import RunState, ShownRun
from tests.support.report_output import present

UTC, LOCAL = "2026-12-26T17:41:20Z", "2026-12-26 18:41:20 CET"


@pytest.fixture(autouse=True)
def _central_european_time() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


def test_local_time_uses_the_utc_offset_and_zone_name_in_effect_on_that_date() -> None:
    assert local_time(UTC) == LOCAL
    assert local_time("2026-07-01T22:30:00Z") == "2026-07-02 00:30:00 CEST"
    assert local_time(0, "%H:%M %Z") == "01:00 CET"


@pytest.mark.parametrize("text", ["", "never", LOCAL, "2026-13-45T17:41:20Z"])
def test_local_time_conversion_leaves_text_that_is_not_a_utc_timestamp_unchanged(text: str) -> None:
    assert local_time(text) == with_local_times(text) == text


@pytest.mark.parametrize("text", ["{}", "started {}.", "failed ({})", "from {0} to {0}, twice"])
def test_utc_timestamps_in_a_sentence_are_converted_to_local_time(text: str) -> None:
    assert with_local_times(text.format(UTC)) == text.format(LOCAL)


@pytest.mark.parametrize("text", ["pbs:backup/vm/100/{}", "fab cluster.logs --since {}", "--since={}", "{}.tar"])
def test_utc_timestamps_in_names_and_options_are_not_converted_to_local_time(text: str) -> None:
    assert with_local_times(text.format(UTC)) == text.format(UTC)


@dataclass(frozen=True)
class Result:
    message: str
    stdout: str
    commands: tuple[str, ...]


def test_utc_timestamps_in_native_output_and_commands_are_not_converted() -> None:
    assert sanitized(Result(UTC, UTC, (f"date {UTC}",))) == Result(LOCAL, UTC, (f"date {UTC}",))


def test_run_report_shows_local_time_as_text_and_utc_as_json() -> None:
    report = ShownRun("r", "lab", "node.drain", RunState.DONE, "me", UTC, ())
    table, document = io.StringIO(), io.StringIO()

    present(report, out=table, width=80)
    present(report, as_json=True, out=document)

    assert f"started by me at {LOCAL}\n" in table.getvalue()
    assert json.loads(document.getvalue())["started"] == UTC
