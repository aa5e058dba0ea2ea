"""The benchmark report: the summary, ratios to a base row, and cases that could not be run."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from benchmarks import run
from benchmarks.commands import BenchError
from benchmarks.report import (
    METHOD_END,
    METHOD_START,
    SUMMARY_START,
    Comparison,
    Growth,
    Results,
    Row,
    Table,
    format_details,
    format_summary,
    peak_memory,
    updated_page,
)
from benchmarks.sampling import Sample

PVEFLEET = Row("pvefleet", Sample((2.0, 1.0, 4.0)), "fab x")
NATIVE = Row("native", Sample((6.0, 5.0, 7.0)), "other | x")
BROKEN = Row("broken", Sample((), "exited with 2"), "nothing")
DRAIN = Results((Table("Drain", (NATIVE, PVEFLEET)),), (Comparison("drain", PVEFLEET.sample, NATIVE),))


def report_lines(*rows: Row, base: str = "pvefleet") -> list[str]:
    results = Results((Table("A title", rows, base=base),))
    return format_details("# Head\n", [results]).splitlines()


def test_benchmark_report_shows_ratios_of_medians_with_their_range() -> None:
    assert "| pvefleet | 1.00 | 0.50 to 2.00 | 3 | `fab x` |" in report_lines(PVEFLEET, NATIVE)
    assert "| native | 3.00 | 2.50 to 3.50 | 3 | `other \\| x` |" in report_lines(PVEFLEET, NATIVE)


def test_benchmark_report_shows_absolute_values_if_a_table_has_no_base_row() -> None:
    assert "| pvefleet | 2 | 1 to 4 | 3 | `fab x` |" in report_lines(PVEFLEET, base="")


def test_benchmark_report_shows_why_a_case_failed_and_keeps_the_other_rows() -> None:
    lines = report_lines(PVEFLEET, BROKEN)
    assert "| broken | not run | exited with 2 | 0 | `nothing` |" in lines
    assert "| pvefleet | 1.00 | 0.50 to 2.00 | 3 | `fab x` |" in lines


def test_benchmark_report_shows_no_ratio_if_the_base_case_failed() -> None:
    assert "| pvefleet | not run | nothing to compare with | 0 | `fab x` |" in report_lines(
        PVEFLEET, BROKEN, base="broken"
    )


def test_benchmark_summary_divides_the_median_of_pvefleet_by_that_of_the_baseline() -> None:
    assert "| drain | native | 0.33 | 2 | 6 | 3 |" in format_summary([DRAIN]).splitlines()


def test_benchmark_summary_shows_no_ratio_if_either_side_failed() -> None:
    comparisons = (Comparison("drain", PVEFLEET.sample, BROKEN), Comparison("start", BROKEN.sample, NATIVE))
    lines = format_summary([Results((), comparisons)]).splitlines()
    assert "| drain | broken | not measured | 2 | not run | 0 |" in lines
    assert "| start | native | not measured | not run | 6 | 0 |" in lines


def test_benchmark_summary_lists_failed_benchmarks_and_failed_cases() -> None:
    lines = format_summary([Results((Table("Drain", (BROKEN,)),))], ["32 nodes: no lab"]).splitlines()
    assert {"- 32 nodes: no lab", "- Drain, broken: exited with 2"} <= set(lines)
    assert "No benchmark failed." in format_summary([DRAIN])


def test_benchmark_summary_calls_a_single_run_a_single_run() -> None:
    summary = format_summary([Results((), (Comparison("drain", Sample((3.0,)), NATIVE),))])
    assert "| drain | native | 0.50 | 3 | 6 | single run |" in summary.splitlines()


def test_benchmark_summary_names_the_worst_growth_of_time_and_of_memory() -> None:
    small = Sample((1.0,), peak_mib=1)
    slow = Growth("guest.list", "normal", small, Sample((40.0,), peak_mib=10))
    large = Growth("ha.status", "normal", small, Sample((10.0,), peak_mib=20))
    lines = format_summary([Results((), growth=(slow, large))]).splitlines()
    assert {"- Processor time: 40.0 times, for `guest.list`.", "- Memory: 20.0 times, for `ha.status`."} <= set(lines)


def test_benchmark_report_lists_the_resource_use() -> None:
    figures = {"status": peak_memory(Sample((1.0,), peak_mib=61.84)), "logs": peak_memory(BROKEN.sample)}
    details = format_details("# Head\n", [Results((), resource_use=figures)])
    assert details.endswith("| status | 61.8 MiB |\n| logs | not measured |\n")


def test_updating_the_benchmark_page_keeps_only_the_hand_written_parts() -> None:
    method = f"{METHOD_START}\n\nmethod\n\n{METHOD_END}\n\n"
    page = updated_page(f"real results\n\n{SUMMARY_START}\n\nold\n\n{method}old details\n", "summary\n\n", "details\n")
    assert page == f"real results\n\nsummary\n\n{method}details\n"


@pytest.fixture
def page(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return a copy of results.md, which `inv bench` updates from one benchmark with made-up rows."""
    copy = tmp_path / "results.md"
    copy.write_bytes(run.RESULTS.read_bytes())
    for name in ("signal", "_compile", "install"):
        monkeypatch.setattr(run, name, Mock())
    monkeypatch.setattr(run, "_environment_section", lambda _command: "## Environment\n")
    monkeypatch.setattr(run, "ROOT", tmp_path)
    monkeypatch.setattr(run, "RESULTS", copy)
    monkeypatch.setattr(run, "WITHOUT_LAB", {"drain": lambda _plan: DRAIN})
    monkeypatch.setattr(run, "IN_LAB", {})
    monkeypatch.setattr(run, "WITH_OWN_LABS", {})
    return copy


def test_full_benchmark_run_writes_the_summary_before_the_method_and_the_details(page: Path) -> None:
    run.main()
    text = page.read_text()
    headings = [line.lstrip("# ") for line in text.splitlines() if line.startswith("#")]
    assert headings[1:] == [
        "Summary",
        "On real programs",
        "On the emulation",
        "Running the benchmarks",
        "Method",
        "Real programs",
        "Where the time goes",
        "Manual measurements",
        "Environment",
        "Drain",
    ]
    assert "goal" not in text.lower()


@pytest.mark.parametrize(("only", "brief"), [("drain", False), ("", True)])
def test_partial_benchmark_run_prints_its_summary_and_leaves_the_page_unchanged(
    page: Path, capsys: pytest.CaptureFixture[str], only: str, brief: bool
) -> None:
    before = page.read_text()
    run.main(only, brief=brief)
    assert capsys.readouterr().out.startswith(format_summary([DRAIN]))
    assert page.read_text() == before


@pytest.mark.parametrize("error", [BenchError, ValueError])
def test_benchmark_run_saves_the_other_results_if_one_benchmark_fails(
    page: Path, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    monkeypatch.setattr(run, "WITH_OWN_LABS", {"membership": Mock(side_effect=error("no lab"))})
    with pytest.raises(BenchError, match="membership: no lab"):
        run.main()
    assert {"| drain | native | 0.33 | 2 | 6 | 3 |", "- membership: no lab"} <= set(page.read_text().splitlines())
