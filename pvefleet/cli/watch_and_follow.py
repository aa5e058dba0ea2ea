"""Print a series of reports for ``--watch N`` and ``cluster.logs --follow``, until interrupted or the reader exits."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from enum import IntEnum
from functools import partial
from typing import Any, Protocol

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.output import Output
from pvefleet.cli.views.pipes import is_stdout_pipe_closed
from pvefleet.cli.views.present import can_redraw, present, present_in_place
from pvefleet.core.errors import ExitCode, Undelivered, UsageError
from pvefleet.transport.environment import Environment

_CHECK_INTERVAL = 0.5
"""Seconds between checks of the terminal size and of whether the output still has a reader."""


class _Report(Protocol):
    @property
    def exit_code(self) -> IntEnum: ...


def watch_report(report: Callable[[], _Report], seconds: str, fleet: Fleet, *, output: Output) -> IntEnum:
    """Show a new report every *seconds*, and return the exit code of the last one."""
    try:
        interval = float(seconds)
    except ValueError:
        interval = 0.0
    if not 1 <= interval <= 3600:
        raise UsageError(f"--watch must be between 1 and 3600 seconds, not {seconds!r}")
    in_place = can_redraw(output)
    code: IntEnum = ExitCode.INTERRUPTED
    previous = None
    try:
        while True:
            current = report()
            code = current.exit_code
            if in_place:
                _keep_on_screen(current, previous, interval, fleet.environment, output=output)
                previous = current
            elif not _show(current, fleet, output=output) or _wait(
                interval, fleet.environment, until=is_stdout_pipe_closed
            ):
                return code
    except KeyboardInterrupt:
        return code


def _keep_on_screen(report: Any, previous: Any, seconds: float, environment: Environment, *, output: Output) -> None:
    """Show *report* on the terminal for *seconds*, and redraw it whenever the terminal is resized."""
    deadline = environment.monotonic() + seconds
    resized = True
    while resized:
        size = shutil.get_terminal_size()
        present_in_place(report, view_of, output=output, before=previous)
        resized = _wait(deadline - environment.monotonic(), environment, until=partial(_has_other_size, size))


def _has_other_size(size: os.terminal_size) -> bool:
    return shutil.get_terminal_size() != size


def _wait(seconds: float, environment: Environment, *, until: Callable[[], bool]) -> bool:
    """Wait for *seconds*. Return True early if *until* becomes true."""
    deadline = environment.monotonic() + seconds
    while not until():
        remaining = deadline - environment.monotonic()
        if remaining <= 0:
            return False
        environment.pause(min(remaining, _CHECK_INTERVAL))
    return True


def stream_reports(reports: Iterator[_Report], fleet: Fleet, *, output: Output, run_to_end: bool = False) -> IntEnum:
    """Print each report as it arrives, and return the exit code of the last one, or 0 after an interrupt.

    Set *run_to_end* if producing the reports maintains a state in the cluster. The stream then continues even if the
    output fails or has no reader, and an output failure raises Undelivered at the end.
    """
    code: IntEnum = ExitCode.OK
    output_error: Undelivered | None = None
    try:
        for report in reports:
            has_reader = False
            try:
                has_reader = _show(report, fleet, output=output) and not is_stdout_pipe_closed()
            except Undelivered as error:
                if not run_to_end:
                    raise
                output_error = error
            code = report.exit_code
            if not (has_reader or run_to_end):
                return code
    except KeyboardInterrupt:
        code = ExitCode.OK
    if output_error and not code:
        raise output_error
    return code


def _show(report: Any, fleet: Fleet, *, output: Output) -> bool:
    now = fleet.environment.timestamp()
    return present(report, view_of, output=output, one_line=True, cluster=fleet.cluster, taken_at=now)
