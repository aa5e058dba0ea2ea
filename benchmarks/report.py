"""The results of the benchmarks, and their formatting for benchmarks/results.md."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.sampling import Sample

MARKER = "<!-- `inv bench` replaces everything below this line. -->"


@dataclass(frozen=True, slots=True)
class Row:
    """One measured case in a table.

    Attributes:
        what: the name of the case.
        sample: the measured values.
        command: the command that reproduces the case manually.
    """

    what: str
    sample: Sample
    command: str


@dataclass(frozen=True, slots=True)
class Goal:
    """A performance goal and its outcome.

    Attributes:
        text: the description of the goal, including its limit.
        value: the measured value with its unit, or an empty string if it could not be measured.
        met: whether the goal was met.
        figure: the label under which results.md shows the value; empty if a table already has it.
    """

    text: str
    value: str
    met: bool
    figure: str = ""


@dataclass(frozen=True, slots=True)
class Table:
    """A table of related cases.

    Attributes:
        title: the heading.
        rows: the measured cases.
        base: the name of the row with which all rows are compared. If it is empty, absolute values are shown.
        unit: the unit of the absolute values.
        remark: a sentence below the heading.
    """

    title: str
    rows: Sequence[Row]
    base: str = ""
    unit: str = "s"
    remark: str = ""


@dataclass(frozen=True, slots=True)
class Findings:
    """The tables and goals that one benchmark produced."""

    tables: tuple[Table, ...]
    goals: tuple[Goal, ...]


def at_most(text: str, value: float | None, limit: float, unit: str = "", *, figure: str = "") -> Goal:
    """Return the goal that *value* is at most *limit*. A *value* of None means that it could not be measured."""
    if value is None:
        return Goal(text, "", met=False, figure=figure)
    return Goal(text, f"{value:.3g}{unit}", met=value <= limit, figure=figure)


def at_least(text: str, value: float | None, limit: float, unit: str = "") -> Goal:
    """Return the goal that *value* is at least *limit*. A *value* of None means that it could not be measured."""
    if value is None:
        return Goal(text, "", met=False)
    return Goal(text, f"{value:.3g}{unit}", met=value >= limit)


def ratio(over: Sample, under: Sample) -> float | None:
    """Return the median of *over* divided by the median of *under*, or None if either sample is empty."""
    return over.median / under.median if over.values and under.values else None


def document(head: str, results: Sequence[Findings], problems: Sequence[str]) -> str:
    """Return the generated part of results.md: the environment, what could not be measured, and the figures."""
    parts = [head]
    if problems:
        parts.append("## Not measured\n\n" + "".join(f"- {problem}\n" for problem in problems))
    parts += [_section(table) for result in results for table in result.tables]
    figures = [
        (goal.figure, goal.value or "not measured") for result in results for goal in result.goals if goal.figure
    ]
    if figures:
        parts.append("## Resource use\n\n" + _grid(("figure", "measured"), figures))
    return "\n".join(parts)


def with_results(page: str, results: str) -> str:
    """Return *page* with its generated part replaced by *results*, keeping the description of the method."""
    return f"{page.partition(MARKER)[0]}{MARKER}\n\n{results}"


def _section(table: Table) -> str:
    remark = f"{table.remark}\n\n" if table.remark else ""
    return f"## {table.title}\n\n{remark}" + (_ratios(table) if table.base else _figures(table))


def _ratios(table: Table) -> str:
    base = next(row.sample for row in table.rows if row.what == table.base)
    base_median = base.median if base.values else 0.0
    rows = []
    for row in table.rows:
        sample = row.sample
        if not sample.values or not base_median:
            rows.append((row.what, "not run", sample.failure or "nothing to compare with", "0", _code(row.command)))
            continue
        spread = f"{sample.low / base_median:.2f} to {sample.high / base_median:.2f}"
        rows.append(
            (row.what, f"{sample.median / base_median:.2f}", spread, str(len(sample.values)), _code(row.command))
        )
    return _grid(("case", f"ratio to {table.base}", "lowest to highest", "runs", "command"), rows)


def _figures(table: Table) -> str:
    rows = []
    for row in table.rows:
        sample = row.sample
        if not sample.values:
            rows.append((row.what, "not run", sample.failure, "0", _code(row.command)))
            continue
        spread = f"{sample.low:.3g} to {sample.high:.3g}"
        rows.append((row.what, f"{sample.median:.3g}", spread, str(len(sample.values)), _code(row.command)))
    return _grid(("case", f"median, {table.unit}", "lowest to highest", "runs", "command"), rows)


def _grid(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(_cell(cell) for cell in line) + " |\n" for line in lines)


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


def _code(text: str) -> str:
    return f"`{text}`" if text else ""
