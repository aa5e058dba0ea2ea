"""The progress of a running change on standard error: a live line or a bar on a terminal, plain lines elsewhere."""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress

from rich.console import Console
from rich.live import Live
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn
from rich.spinner import Spinner
from rich.text import Text

from pvefleet.cli.views.console import console as console_on
from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.outlet import defer_interrupts, nonblocking_output
from pvefleet.cli.views.present import print_event
from pvefleet.cli.views.run import FAILED, MANY_STEPS, phase_label
from pvefleet.cli.views.untrusted_text import sanitized
from pvefleet.core.formatting import duration, span
from pvefleet.engine.reports.runs import PASSED, RunEvent

EventHandler = Callable[[RunEvent], None]
_SPINNER = 2
"""Columns in front of the live line."""
_BETWEEN_STEPS = Text("checking the cluster", "unseen")
LONG_STEP = 10.0
"""Seconds after which a running step gets a start line, if the output is not a terminal."""
_FINISHED = PASSED | FAILED
_PARTS = 10
"""Without a terminal, one line is printed for each tenth of the steps."""


@contextmanager
def progress(*, as_json: bool, quiet: bool = False) -> Iterator[EventHandler]:
    """Yield a function that displays events as they occur. It never raises; the journal has whatever was not shown.

    With *as_json*, each event is one line of JSON on standard output. Otherwise, *quiet* suppresses all output.
    """
    console = console_on(sys.stderr)
    step_view = _Live if console.is_terminal else _Plain
    view: _Plain | _Live | Bar = step_view(console)

    def show(event: RunEvent) -> None:
        nonlocal view
        if as_json:
            print_event(event)
        elif not quiet:
            if event.event == "begun":
                # A Live that is started again erases as many lines as it had before, so each run gets a new one.
                view.stop()
                view = Bar(console) if event.count > MANY_STEPS else step_view(console)
            view(sanitized(event))

    with ExitStack() as run:

        def tell(event: RunEvent) -> None:
            if event.event == "begun":
                run.enter_context(nonblocking_output())
            with defer_interrupts(), _ignore_errors():
                show(event)

        try:
            yield tell
        finally:
            with _ignore_errors():
                view.stop()


def _ignore_errors() -> AbstractContextManager[None]:
    """Suppress display errors, so that the run continues. rich raises SystemExit on a closed pipe."""
    return suppress(Exception, SystemExit)


class _Plain:
    """One line for the result of each step, and a start line for a step that is still running after some time."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._running: dict[str, RunEvent] = {}
        self._timers: dict[str, threading.Timer] = {}
        self._lock = threading.Lock()

    def __call__(self, event: RunEvent) -> None:
        with self._lock:
            if event.event == "begun":
                _print_begun(event, self._console)
            elif event.event == "step" and event.phase != "intent":
                self._forget(event.step)
                _print_step(event, self._console)
            elif event.event in ("step", "waiting"):
                self._running[event.step] = event
                if event.step not in self._timers:
                    timer = self._timers[event.step] = threading.Timer(LONG_STEP, self._announce, (event.step,))
                    timer.daemon = True
                    timer.start()

    def _announce(self, step: str) -> None:
        with self._lock, _ignore_errors():
            if event := self._running.get(step):
                # A task's last output may be a command as long as a page.
                line = Text(f"{_step_number(event)} running: {event.title}{f': {event.why}' if event.why else ''}")
                line.truncate(self._console.width, overflow="ellipsis")
                self._console.print(line)

    def _forget(self, step: str) -> None:
        self._running.pop(step, None)
        if timer := self._timers.pop(step, None):
            timer.cancel()

    def stop(self) -> None:
        """Announce no more steps."""
        with self._lock:
            for step in list(self._timers):
                self._forget(step)


class _Live:
    """A spinner for the running step, which is replaced by the step's result."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._spinner = Spinner("dots", _BETWEEN_STEPS)
        self._live = Live(self._spinner, console=console, refresh_per_second=12.5, transient=True)
        self._running: dict[str, RunEvent] = {}
        self._lock = threading.Lock()

    def __call__(self, event: RunEvent) -> None:
        with self._lock:
            if event.event == "begun":
                _print_begun(event, self._console)
                self._live.start()
            elif event.event == "step" and event.phase != "intent":
                self._running.pop(event.step, None)
                self._redraw()
                _print_step(event, self._console)
            elif event.event in ("step", "waiting"):
                self._running[event.step] = event
                self._redraw()
            elif event.event == "ended":
                self.stop()

    def _redraw(self) -> None:
        # If rich's thread changed the number of live lines during a print, it would erase a line of the results too.
        self._spinner.update(text=self._text())
        self._live.refresh()

    def _text(self) -> Text:
        oldest = next(iter(self._running.values()), None)
        width = self._console.width - _SPINNER
        return _live_text(oldest, len(self._running) - 1, width) if oldest else _BETWEEN_STEPS

    def stop(self) -> None:
        """Remove the live line."""
        self._live.stop()


class Bar:
    """A progress bar with counts for a run with many steps, and one line for each failed step.

    The remaining time is estimated only after a tenth of the steps, because an earlier estimate would be meaningless.
    """

    def __init__(self, console: Console) -> None:
        self._console = console
        self._progress = Progress(
            TextColumn("{task.description}"),
            BarColumn(),
            MofNCompleteColumn(),
            TextColumn("{task.fields[detail]}"),
            console=console,
            transient=True,
        )
        self._outcomes: Counter[str] = Counter()
        self._working: set[str] = set()
        self._count = self._before = 0

    def __call__(self, event: RunEvent) -> None:
        """Show an event."""
        if event.event == "begun":
            self._count, self._before = event.count, event.over
            _print_begun(event, self._console)
            self._task = self._progress.add_task("steps", total=event.count, completed=event.over, detail="")
            if self._console.is_terminal:
                self._progress.start()
        elif event.event == "step":
            self._step(event)
        elif event.event == "ended":
            self.stop()

    def stop(self) -> None:
        """Remove the bar."""
        if self._console.is_terminal:
            self._progress.stop()

    def _step(self, event: RunEvent) -> None:
        if event.phase not in _FINISHED:
            self._working.add(event.step)
        else:
            self._working.discard(event.step)
            self._outcomes[event.phase] += 1
            if event.phase not in PASSED:
                self._console.print(_result(event))
        finished = self._before + self._outcomes.total()
        failed = sum(self._outcomes[phase] for phase in FAILED)
        remaining = self._time_left(finished)
        parts = (f"{len(self._working)} running or queued", f"{failed} failed" if failed else "", remaining)
        detail = ", ".join(filter(None, parts))
        self._progress.update(self._task, completed=finished, detail=detail)
        next_tenth = finished * _PARTS // self._count > (finished - 1) * _PARTS // self._count
        if not self._console.is_terminal and event.phase in _FINISHED and next_tenth:
            self._console.print(f"{finished} of {self._count} steps, {detail}")

    def _time_left(self, finished: int) -> str:
        """Return the remaining time, estimated from this attempt's rate, or an empty string if it is too early."""
        finished_now = finished - self._before
        if finished_now * _PARTS < self._count or finished >= self._count:
            return ""
        elapsed = self._progress.tasks[self._task].elapsed or 0.0
        seconds = elapsed / finished_now * (self._count - finished)
        return f"about {span(seconds)} left" if seconds >= 1 else ""


def _print_begun(event: RunEvent, console: Console) -> None:
    steps = f" ({event.count} steps)" if event.count > MANY_STEPS else ""
    console.print(Text(f"run {event.run} started{steps}"))


def _live_text(event: RunEvent, others: int, width: int) -> Text:
    """Return the running step. What it waits for goes below the title if both do not fit in *width* columns.

    No line is longer than *width*, because a line that the terminal wraps is not erased at the next redraw.
    """
    title = Text(f"{_step_number(event)} {event.title}")
    limit = f"timeout in {duration(event.left)}" if event.left is not None else ""
    suffix = ", ".join(filter(None, (limit, f"{others} more running" if others else "")))
    suffix = f" ({suffix})" if suffix else ""
    why = f": {event.why}" if event.why else ""
    if title.cell_len + len(why) + len(suffix) <= width:
        return title + Text(f"{why}{suffix}", "unseen")
    title.truncate(width, overflow="ellipsis")
    if not (why or suffix):
        return title
    indent = " " * (_SPINNER + len(_step_number(event)) + 1)
    detail = Text(f"{indent}{event.why or 'running'}{suffix}", "unseen")
    detail.truncate(width, overflow="ellipsis")
    return Text("\n").join((title, detail))


def _step_number(event: RunEvent) -> str:
    return f"[{event.number}/{event.count}]"


def _print_step(event: RunEvent, console: Console) -> None:
    print_labeled(f"{_step_number(event)} ", "", _result(event), console)


def _result(event: RunEvent) -> Text:
    """Return the result of a step. The reason for a failure is left to the summary."""
    word, style = phase_label(event.phase, check_only=event.check_only)
    why = f", {event.why}" if event.why and event.phase not in FAILED else ""
    return Text.assemble((word, style), f": {event.title}{why}")
