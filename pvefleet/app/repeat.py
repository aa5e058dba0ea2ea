"""Reports again and again: ``--watch N`` and ``cluster.logs --follow``, until interrupted or nobody reads any more."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from enum import IntEnum
from functools import partial
from typing import Any

from pvefleet.app.registry import view_of
from pvefleet.core.errors import ExitCode, Undelivered, UsageError
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.views.output import Output
from pvefleet.views.pipes import nobody_reads
from pvefleet.views.present import has_a_screen, present_in_place, present_next

_GLANCE = 0.5
"""Seconds between two looks at the terminal's size, and at whether anybody reads."""


def watch(report: Callable[[], Any], seconds: str, fleet: Fleet, *, output: Output) -> IntEnum:
    """Show a new report every *seconds*, and return the exit code of the last one."""
    try:
        pause = float(seconds)
    except ValueError:
        pause = 0.0
    if not 1 <= pause <= 3600:
        raise UsageError(f"--watch must be between 1 and 3600 seconds, not {seconds!r}")
    in_place = has_a_screen(output)
    code: IntEnum = ExitCode.INTERRUPTED
    before = None
    try:
        while True:
            shown = report()
            code = shown.exit_code
            if in_place:
                _keep_on_screen(shown, before, pause, fleet.environment, output=output)
                before = shown
            elif not _show(shown, fleet, output=output) or _wait(pause, fleet.environment, until=nobody_reads):
                return code
    except KeyboardInterrupt:
        return code


def _keep_on_screen(report: Any, before: Any, seconds: float, environment: Environment, *, output: Output) -> None:
    """Show a report on a terminal for so long, anew whenever that gets another size."""
    end = environment.monotonic() + seconds
    resized = True
    while resized:
        size = shutil.get_terminal_size()
        present_in_place(report, view_of, output=output, before=before)
        resized = _wait(end - environment.monotonic(), environment, until=partial(_has_other_size, size))


def _has_other_size(size: os.terminal_size) -> bool:
    return shutil.get_terminal_size() != size


def _wait(seconds: float, environment: Environment, *, until: Callable[[], bool]) -> bool:
    """Wait so long, and return whether something has cut that short."""
    end = environment.monotonic() + seconds
    while not until():
        left = end - environment.monotonic()
        if left <= 0:
            return False
        environment.pause(min(left, _GLANCE))
    return True


def stream(reports: Iterator[Any], fleet: Fleet, *, output: Output, to_its_end: bool = False) -> IntEnum:
    """Show report after report as they come, and return the exit code of the last one; 0 once the operator interrupts.

    With *to_its_end* making them holds something in the cluster: it goes on where they cannot be shown, or nobody reads
    them, and raises Undelivered at the end.
    """
    code: IntEnum = ExitCode.OK
    lost: Undelivered | None = None
    try:
        for report in reports:
            read = False
            try:
                read = _show(report, fleet, output=output) and not nobody_reads()
            except Undelivered as error:
                if not to_its_end:
                    raise
                lost = error
            code = report.exit_code
            if not (read or to_its_end):
                return code
    except KeyboardInterrupt:
        code = ExitCode.OK
    if lost and not code:
        raise lost
    return code


def _show(report: Any, fleet: Fleet, *, output: Output) -> bool:
    now = fleet.environment.timestamp()
    return present_next(report, view_of, output=output, cluster=fleet.cluster, taken_at=now)
