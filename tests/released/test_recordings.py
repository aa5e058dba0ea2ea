"""Check that each release's recordings, black box and user runbook still open with the same content."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.engine.journal import read_entries, read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.runbooks.execution import RunbookExecutor
from pvefleet.features.runbooks.run_report import journaled_runbook, run_report
from tests.released.files import LAST_RELEASE, RELEASE_DIRECTORIES, releases_with
from tests.released.reports import OWN_RUNBOOK, Result, recorded_reports, replay, unpack
from tests.support.scenarios.json_differences import removed_or_changed_values
from tests.support.scenarios.runbook_environment import FakeRunbookEnvironment

RECORDED = [
    (release, name) for release in RELEASE_DIRECTORIES for name in recorded_reports(release) if name != OWN_RUNBOOK
]
SHIPPED_RUNBOOKS = ("runbook.list", "runbook.print", "runbook.show")
"""These reports contain the shipped runbooks, whose steps may change."""
VERDICT_KEYS = ("findings", "exit_code", "status")
CHANGED_RESULTS = {
    "replication.status": r"\.jobs\[\d+\]\.comment was '\w+', is 'gone'",
    "runbook.drill": r"\.guests\[\d+\]\.start was False, is True",
}
"""The differences that the changelog announces: a status has no comments, and a failover starts what was running."""


def without_prose(value: Any) -> Any:
    """Drop the sentences from a document, because wording may change."""
    if isinstance(value, dict):
        return {key: without_prose(item) for key, item in value.items() if not is_prose(item)}
    return [without_prose(item) for item in value if not is_prose(item)] if isinstance(value, list) else value


def is_prose(value: Any) -> bool:
    return isinstance(value, str) and (not value or " " in value)


def assert_same_content(before: Result, now: Result) -> None:
    """Assert that all facts and finding codes of *before* remain. A later version may add keys and findings."""
    facts = {key: value for key, value in without_prose(before.document).items() if key not in VERDICT_KEYS}
    differences = removed_or_changed_values(facts, without_prose(now.document))
    announced = CHANGED_RESULTS.get(before.argv[0], "")
    assert [difference for difference in differences if not re.fullmatch(announced, difference)] == []
    codes_before, codes_now = (
        {finding["code"] for finding in result.document.get("findings", ())} for result in (before, now)
    )
    assert codes_before <= codes_now
    assert now.exit_code == before.exit_code or (codes_now > codes_before and now.exit_code == ExitCode.WARNING)


def test_every_recordable_task_of_the_last_release_has_a_stored_recording() -> None:
    tasks = (LAST_RELEASE / "tasks.txt").read_text().splitlines()

    assert {line.split()[0] for line in tasks if " --record:" in line} <= set(recorded_reports(LAST_RELEASE))


@pytest.mark.slow
@pytest.mark.parametrize(("release", "name"), RECORDED, ids=lambda value: getattr(value, "name", value))
def test_recording_from_an_earlier_release_replays_with_the_same_content(
    release: Path, name: str, tmp_path: Path
) -> None:
    before = unpack(release, name, tmp_path)

    now = replay(before.argv, "--replay", tmp_path / name)

    if name in SHIPPED_RUNBOOKS:
        assert (now.exit_code, now.document["kind"]) == (before.exit_code, before.document["kind"])
    else:
        assert_same_content(before, now)


@pytest.mark.slow
@releases_with(f"{OWN_RUNBOOK}.md")
def test_every_runbook_template_value_renders_as_it_did_in_earlier_releases(release: Path, tmp_path: Path) -> None:
    before = unpack(release, OWN_RUNBOOK, tmp_path)

    now = replay(before.argv, "--replay", tmp_path / OWN_RUNBOOK)

    assert now.exit_code == ExitCode.OK
    assert now.document["runbook"]["intro"] == before.document["runbook"]["intro"]
    assert (
        list(
            removed_or_changed_values(without_prose(before.document["runbook"]), without_prose(now.document["runbook"]))
        )
        == []
    )
    assert native_commands(now) == native_commands(before) != []


@pytest.mark.slow
@releases_with("slow-web.fr.md")
def test_prose_translation_from_an_earlier_release_keeps_the_commands_of_its_original(
    release: Path, tmp_path: Path
) -> None:
    unpack(release, OWN_RUNBOOK, tmp_path)
    argv = ["runbook.show", str(release / "slow-web.md"), "--set", "node=pve01", "--language"]

    english, french = (replay([*argv, language], "--replay", tmp_path / OWN_RUNBOOK) for language in ("en", "fr"))

    assert french.document["runbook"]["steps"][0]["title"] == "Lire les journaux"
    assert native_commands(french) == native_commands(english) != []


def native_commands(result: Result) -> list[str]:
    return [command["line"] for step in result.document["runbook"]["steps"] for command in step["native"]]


@pytest.mark.slow
@releases_with("black-box")
def test_black_box_from_an_earlier_release_opens_with_the_same_content(release: Path) -> None:
    before = Result(**json.loads((release / "black-box.json").read_text()))

    assert_same_content(before, replay(before.argv, "--offline", release / "black-box/blackbox.zip"))


@releases_with("runbook-run")
def test_runbook_paused_by_an_earlier_release_resumes_after_its_completed_steps(release: Path) -> None:
    header = read_header((release / "runbook-run/header").read_text())
    entries = read_entries((release / "runbook-run/journal").read_text())
    (confirmation,) = (step.awaits for step in run_report(KnownRun(header, tuple(entries))).steps if step.awaits)
    environment = FakeRunbookEnvironment(person=False)

    state = RunbookExecutor(journaled_runbook(header).steps, entries, environment, confirmation).execute()

    assert (confirmation, state) == ("4 done", RunState.DONE)
    assert environment.given == ["uptime", "uptime"]
