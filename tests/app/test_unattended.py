"""What stays as it is comes by mail once, and again when it has changed."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.app.change import report_once
from pvefleet.cluster.run import PlanReport
from pvefleet.findings.catalogue import kind_by_code


def report(*lines: str) -> PlanReport:
    found = (kind_by_code("SNT-W-0032").finding("lab", "no snapshot can be taken of guests", lines),) if lines else ()
    return PlanReport("lab", "snapshot.apply", (), found, (), (), "")


def test_a_finding_is_told_when_it_is_new_and_then_no_more(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    told = []
    for lines in (["100: a"], ["100: a"], ["100: a", "101: b"], [], ["100: a"]):
        report_once(tmp_path / "told", "daily", report(*lines))
        told.append(capsys.readouterr().err.rpartition("reported only once): ")[2].strip())

    assert told == ["100: a", "", "101: b", "", "100: a"]
    assert [path.name for path in (tmp_path / "told").iterdir()] == ["lab-snapshot.apply-daily"]


def test_what_cannot_be_remembered_is_told_each_time(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "told").write_text("in the way")

    for _ in range(2):
        report_once(tmp_path / "told", "daily", report("100: a"))
        assert "100: a" in capsys.readouterr().err
