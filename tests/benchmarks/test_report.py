"""The benchmark report: ratios to a base row, goals, and cases that could not be run."""

from __future__ import annotations

from benchmarks.report import MARKER, Findings, Row, Table, at_least, at_most, document, ratio, with_results
from benchmarks.sampling import Sample

OURS = Row("ours", Sample((2.0, 1.0, 4.0)), "fab x")
THEIRS = Row("theirs", Sample((6.0, 5.0, 7.0)), "other | x")
BROKEN = Row("broken", Sample((), "it ended with 2"), "nothing")


def report_lines(*rows: Row, base: str = "ours") -> list[str]:
    found = Findings((Table("A title", rows, base=base),), ())
    return document("# Head\n", [found], []).splitlines()


def test_benchmark_report_shows_ratios_of_medians_with_their_range() -> None:
    assert "| ours | 1.00 | 0.50 to 2.00 | 3 | `fab x` |" in report_lines(OURS, THEIRS)
    assert "| theirs | 3.00 | 2.50 to 3.50 | 3 | `other \\| x` |" in report_lines(OURS, THEIRS)


def test_benchmark_report_shows_absolute_values_if_a_table_has_no_base_row() -> None:
    assert "| ours | 2 | 1 to 4 | 3 | `fab x` |" in report_lines(OURS, base="")


def test_benchmark_report_shows_why_a_case_failed_and_keeps_the_other_rows() -> None:
    lines = report_lines(OURS, BROKEN)
    assert "| broken | not run | it ended with 2 | 0 | `nothing` |" in lines
    assert "| ours | 1.00 | 0.50 to 2.00 | 3 | `fab x` |" in lines


def test_benchmark_report_shows_no_ratio_if_the_base_case_failed() -> None:
    assert "| ours | not run | nothing to compare with | 0 | `fab x` |" in report_lines(OURS, BROKEN, base="broken")


def test_benchmark_goal_is_met_at_its_limit_and_missed_beyond_it() -> None:
    assert at_most("g", 1.2, 1.2).met
    assert not at_most("g", 1.21, 1.2).met
    assert at_least("g", 3.0, 3.0).met
    assert not at_least("g", 2.9, 3.0).met


def test_benchmark_goal_is_not_met_if_its_value_was_not_measured() -> None:
    missing = ratio(OURS.sample, BROKEN.sample)
    assert not at_most("g", missing, 9.0).met
    assert not at_least("g", missing, 0.0).met
    found = Findings((), (at_most("g", missing, 9.0, figure="memory"),))
    assert "| memory | not measured |" in document("# Head\n", [found], []).splitlines()


def test_benchmark_report_shows_labeled_figures_but_no_goals() -> None:
    goals = (at_most("goal one", 2.0, 1.0, " MiB", figure="memory"), at_most("goal two", 3.0, 1.0))
    page = document("# Head\n", [Findings((), goals)], [])
    assert "| memory | 2 MiB |" in page.splitlines()
    assert "goal" not in page


def test_updating_the_benchmark_results_keeps_the_description_of_the_method() -> None:
    assert with_results(f"method\n\n{MARKER}\n\nold\n", "new\n") == f"method\n\n{MARKER}\n\nnew\n"


def test_benchmark_report_lists_the_problems_of_the_run() -> None:
    assert "- 32 nodes: no lab" in document("# Head\n", [], ["32 nodes: no lab"]).splitlines()
