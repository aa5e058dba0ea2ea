"""The results of the benchmarks, and their formatting for benchmarks/results.md."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from benchmarks.sampling import Sample

SUMMARY_START = "### On the emulation"
METHOD_START = "<!-- `inv bench` replaces the section above this line. -->"
METHOD_END = "<!-- `inv bench` replaces everything below this line. -->"
_SUMMARY = (
    "Each ratio is pvefleet's median time divided by that of the baseline, so 1.00 means no overhead. "
    "These times are from the lab, which emulates Proxmox's programs."
)


@dataclass(frozen=True, slots=True)
class Row:
    """One measured case in a table.

    Attributes:
        name: the name of the case.
        sample: the measured values.
        command: the command that reproduces the case manually.
    """

    name: str
    sample: Sample
    command: str


@dataclass(frozen=True, slots=True)
class Comparison:
    """One row of the summary.

    Attributes:
        operation: the name of the operation.
        sample: the seconds that pvefleet took.
        baseline: the case with which pvefleet is compared.
    """

    operation: str
    sample: Sample
    baseline: Row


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
class Growth:
    """The processor seconds and the peak memory of one command line, with 500 and with 5,000 guests."""

    command: str
    situation: str
    small: Sample
    large: Sample

    @property
    def time_ratio(self) -> float:
        """The ratio of the fastest runs. Other load on the host can only add time."""
        return self.large.low / self.small.low

    @property
    def memory_ratio(self) -> float:
        """The ratio of the peak memory."""
        return self.large.peak_mib / self.small.peak_mib


@dataclass(frozen=True, slots=True)
class Results:
    """The results of one benchmark.

    Attributes:
        tables: the measured cases.
        summary: the rows for the summary at the top of the page.
        resource_use: the figures for the section "Resource use", by label.
        growth: the rows for the section "Growth".
    """

    tables: Sequence[Table]
    summary: Sequence[Comparison] = ()
    resource_use: Mapping[str, str] = field(default_factory=dict)
    growth: Sequence[Growth] = ()


def peak_memory(sample: Sample) -> str:
    """Return the peak memory of *sample* with its unit."""
    return f"{sample.peak_mib:.3g} MiB" if sample.values else "not measured"


def format_summary(results: Sequence[Results], problems: Sequence[str] = ()) -> str:
    """Return the summary: the comparisons, the worst growth, and every failure."""
    parts = []
    if rows := [_summary_row(comparison) for result in results for comparison in result.summary]:
        head = ("operation", "baseline", "ratio", "pvefleet, s", "baseline, s", "runs")
        parts += [_grid(head, rows), f"{_SUMMARY}\n"]
    if growth := [row for result in results for row in result.growth]:
        time, memory = max(growth, key=lambda row: row.time_ratio), max(growth, key=lambda row: row.memory_ratio)
        parts.append(
            f"The worst [growth](#growth) of {len(growth)} command lines with ten times the guests:\n\n"
            f"- Processor time: {time.time_ratio:.1f} times, for `{time.command}`.\n"
            f"- Memory: {memory.memory_ratio:.1f} times, for `{memory.command}`.\n"
        )
    cases = ((table, row) for result in results for table in result.tables for row in table.rows)
    failed_cases = (f"{table.title}, {row.name}: {row.sample.failure}" for table, row in cases if row.sample.failure)
    failures = "".join(f"- {failure}\n" for failure in (*problems, *failed_cases))
    parts.append(f"These benchmarks failed:\n\n{failures}" if failures else "No benchmark failed.\n")
    return f"{SUMMARY_START}\n\n" + "".join(f"{part}\n" for part in parts)


def format_details(environment: str, results: Sequence[Results]) -> str:
    """Return the sections that follow the method: the environment and all figures."""
    parts = [environment, *(_section(table) for result in results for table in result.tables)]
    if growth := [_growth_row(row) for result in results for row in result.growth]:
        head = ("command", "cluster", "time ratio", "memory ratio", "5,000 guests, s", "5,000 guests, MiB", "runs")
        parts.append("## Growth\n\n" + _grid(head, growth))
    if figures := [figure for result in results for figure in result.resource_use.items()]:
        parts.append("## Resource use\n\n" + _grid(("figure", "measured"), figures))
    return "\n".join(parts)


def updated_page(page: str, summary: str, details: str) -> str:
    """Return a new results page, which keeps only the hand-written parts of *page*."""
    on_real_programs = page.partition(SUMMARY_START)[0]
    method = page.split(METHOD_START)[-1].partition(METHOD_END)[0]
    return f"{on_real_programs}{summary}{METHOD_START}{method}{METHOD_END}\n\n{details}"


def _summary_row(comparison: Comparison) -> tuple[str, ...]:
    measured, baseline = comparison.sample, comparison.baseline.sample
    ratio = f"{measured.median / baseline.median:.2f}" if measured.values and baseline.values else "not measured"
    seconds = (f"{sample.median:.3g}" if sample.values else "not run" for sample in (measured, baseline))
    runs = min(len(measured.values), len(baseline.values))
    return (comparison.operation, comparison.baseline.name, ratio, *seconds, "single run" if runs == 1 else str(runs))


def _growth_row(row: Growth) -> tuple[str, ...]:
    figures = (row.time_ratio, row.memory_ratio, row.large.low, row.large.peak_mib)
    return (_code(row.command), row.situation, *(f"{figure:.1f}" for figure in figures), str(len(row.large.values)))


def _section(table: Table) -> str:
    remark = f"{table.remark}\n\n" if table.remark else ""
    return f"## {table.title}\n\n{remark}" + (_ratios(table) if table.base else _figures(table))


def _ratios(table: Table) -> str:
    base = next(row.sample for row in table.rows if row.name == table.base)
    base_median = base.median if base.values else 0.0
    rows = []
    for row in table.rows:
        sample = row.sample
        if not sample.values or not base_median:
            rows.append((row.name, "not run", sample.failure or "nothing to compare with", "0", _code(row.command)))
            continue
        spread = _spread(sample, f"{sample.low / base_median:.2f} to {sample.high / base_median:.2f}")
        rows.append(
            (row.name, f"{sample.median / base_median:.2f}", spread, str(len(sample.values)), _code(row.command))
        )
    return _grid(("case", f"ratio to {table.base}", "lowest to highest", "runs", "command"), rows)


def _figures(table: Table) -> str:
    rows = []
    for row in table.rows:
        sample = row.sample
        if not sample.values:
            rows.append((row.name, "not run", sample.failure, "0", _code(row.command)))
            continue
        spread = _spread(sample, f"{sample.low:.3g} to {sample.high:.3g}")
        rows.append((row.name, f"{sample.median:.3g}", spread, str(len(sample.values)), _code(row.command)))
    return _grid(("case", f"median, {table.unit}", "lowest to highest", "runs", "command"), rows)


def _spread(sample: Sample, text: str) -> str:
    return text if len(sample.values) > 1 else "single run"


def _grid(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(_cell(cell) for cell in line) + " |\n" for line in lines)


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


def _code(text: str) -> str:
    return f"`{text}`" if text else ""
