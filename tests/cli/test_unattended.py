"""Tests that an unattended run reports a finding once, and again when it changes, to avoid repeated mail."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.change import report_once
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.engine.reports.runs import PlanReport


def report(*lines: str) -> PlanReport:
    findings = (
        (kind_by_code("SNT-W-0032").finding("lab", "no snapshot can be taken of guests", lines),) if lines else ()
    )
    return PlanReport("lab", "snapshot.apply", (), findings, (), (), "")


def test_unattended_run_reports_only_the_finding_details_that_are_new(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    reported = []
    for lines in (["100: a"], ["100: a"], ["100: a", "101: b"], [], ["100: a"]):
        report_once(tmp_path / "told", "daily", report(*lines))
        reported.append(capsys.readouterr().err.rpartition("reported only once): ")[2].strip())

    assert reported == ["100: a", "", "101: b", "", "100: a"]
    assert [path.name for path in (tmp_path / "told").iterdir()] == ["lab-snapshot.apply-daily"]


def test_unattended_run_repeats_a_finding_if_its_state_file_cannot_be_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "told").write_text("in the way")

    for _ in range(2):
        report_once(tmp_path / "told", "daily", report("100: a"))
        assert "100: a" in capsys.readouterr().err
