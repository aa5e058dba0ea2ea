"""Print the messages of several nodes, each with its time, node and program."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import cycle, islice

from rich.console import Console
from rich.segment import Segment, Segments
from rich.text import Text

from pvefleet.cli.views.console import print_message
from pvefleet.cli.views.local_time import local_time
from pvefleet.core.formatting import count, one_line
from pvefleet.features.diagnosis.logs.report import LogLine, LogSource, LogsReport

_STYLE: dict[int | None, str] = {0: "bad", 1: "bad", 2: "bad", 3: "bad", 4: "warn"}
"""The style for each message priority."""
_NODE_COLORS = ("cyan", "magenta", "green", "bright_blue", "bright_magenta", "bright_cyan")
"""Node colors, assigned in the order of the nodes. Red and yellow are reserved for errors and warnings."""
_BATCH_SIZE = 1000
_TAIL_LINES = 50
"""The number of messages that a terminal shows unless the operator specifies how much to show."""


def print_logs(report: LogsReport, console: Console) -> Iterator[None]:
    """Print one unwrapped line per message, then notes about missing nodes and omitted messages."""
    width = max((len(source.node) for source in report.nodes), default=0)
    colours = {source.node: colour for source, colour in zip(report.nodes, cycle(_NODE_COLORS), strict=False)}
    # Ask the file itself: rich treats a pipe as a terminal if FORCE_COLOR is set.
    brief = console.file.isatty() and not report.chosen
    older = max(0, sum(source.lines for source in report.nodes) - _TAIL_LINES) if brief else 0
    lines = iter(report.lines)
    errors = sum(1 for line in islice(lines, older) if _STYLE.get(line.priority) == "bad")
    while batch := tuple(islice(lines, _BATCH_SIZE)):
        # Use segments, because creating a rich Text for each message would take a minute.
        console.print(Segments(_segments(batch, width, colours, console)), soft_wrap=True)
        yield
    for source in report.nodes:
        if source.error and not source.told:
            print_message("", "", Text(source.error, "bad"), console)
        elif source.cut and not older:
            text = f"{source.node}: showing only the newest {count(source.lines, 'message')}; use --lines to see more"
            print_message("", "", Text(text, "warn"), console)
    if older:
        console.print(Text(_not_shown(report.nodes, older, errors), "hint"), soft_wrap=True)
    if not any(source.lines or source.error or source.told for source in report.nodes):
        console.print(Text(f"no log messages found for {', '.join(report.units)}", "unseen"))


def _not_shown(nodes: Sequence[LogSource], older: int, errors: int) -> str:
    max_lines = max(source.lines for source in nodes)
    including = f", including {count(errors, 'error')}" if errors else ""
    if any(source.cut for source in nodes):
        return (
            f"more than {count(older, 'older message')} not shown{including}; use --lines {10 * max_lines} to see more"
        )
    return f"{count(older, 'older message')} not shown{including}; use --lines {max_lines} to see all"


def _timestamp(seconds: float) -> str:
    """Return the time of a message in the operator's time zone, with milliseconds."""
    time, _, zone = local_time(seconds, "%Y-%m-%d %H:%M:%S.%f %Z").rpartition(" ")
    return f"{time[:-3]} {zone}" if time else zone


def _segments(lines: Sequence[LogLine], width: int, colours: Mapping[str, str], console: Console) -> Iterator[Segment]:
    plain = console.color_system is None
    styles = {name: console.get_style(name) for name in ("unseen", *_NODE_COLORS, *_STYLE.values())}
    for line in lines:
        when = _timestamp(line.when)
        node, program = f" {line.node:<{width}}", f" {one_line(line.program)}: "
        text = one_line(line.message).strip()
        if plain:
            yield Segment(f"{when}{node}{program}{text}\n")
            continue
        yield Segment(when, styles["unseen"])
        yield Segment(node, styles[colours[line.node]])
        yield Segment(program)
        yield Segment(text, styles.get(_STYLE.get(line.priority, "")))
        yield Segment.line()
