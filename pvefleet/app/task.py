"""Run a task of fabfile/: check its context, print its report, and map errors to exit codes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from enum import IntEnum
from pathlib import Path
from typing import TYPE_CHECKING, Any

from invoke.exceptions import Exit

from pvefleet.app.error_output import report_error
from pvefleet.app.hangup import hangup_interrupts
from pvefleet.app.task_definition import NODE_ARGUMENT, TaskDefinition, check_typed, join_with_or
from pvefleet.core.errors import ExitCode, PvefleetError, Undelivered, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.views.ending import task_begins
from pvefleet.views.output import Output

if TYPE_CHECKING:
    from pvefleet.app.change import ChangeOptions
    from pvefleet.fleet.fleet import Fleet

NON_FATAL_CODES = frozenset({ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL})
"""Exit codes that describe the cluster rather than the command, so the next task on the command line still runs."""


class FleetTask(TaskDefinition):
    """A task that prints its report and returns an exit code when it is called."""

    def _output(self, typed: dict[str, Any]) -> Output:
        """Take out of the options what says how the report is printed."""
        flags = [one for one in (Output.JSON, Output.HTML, Output.WIDE) if typed.pop(one, False)]
        word = typed.pop("output", None)
        if self.json_alone:
            return Output.JSON
        if word is None:
            return flags[0] if flags else Output.TABLES
        if word in self.outputs:
            return Output(word)
        report_error(UsageError(f"invalid output format {word!r}: -o accepts {join_with_or(self.outputs)}"))
        raise Exit(code=int(ExitCode.USAGE))

    def __call__(self, *args: Any, **kwargs: Any) -> IntEnum:
        """Run the body, render what it returns, and return its exit code; some end the command line at once."""
        from pvefleet.app.context import FleetContext
        from pvefleet.app.known_names import remember
        from pvefleet.app.poll_progress import shown_meanwhile

        task_begins()
        output = self._output(kwargs)
        context, rest = args[0], args[1:]
        node = kwargs.pop(NODE_ARGUMENT, "") if self.names_node and not self._hands_node else ""
        files = {name: kwargs.pop(name, None) for name in ("record", "replay", "offline", "watch")}
        record, seconds = files["record"], files["watch"]
        with_executor = isinstance(context, FleetContext)
        if not with_executor:
            context = self._on_this_node(context, files, kwargs, node)
        if record:
            context.fleet = replace(context.fleet, record=Path(record))
        context.as_json = output is Output.JSON
        if self.asks_to_apply:
            kwargs["plan"] = not kwargs.pop("apply", False) or kwargs.get("plan", False)
        options = (
            {name: kwargs.pop(name, None) for name in ("plan", "yes", "confirm", "accept")} if self.changes else None
        )

        reports: list[Any] = []

        def body() -> Any:
            made = self.body(context, *rest, **kwargs)
            made = made if options is None else _change(context, made, options, self)
            reports[:] = [made]
            return made

        plans = bool(options and options["plan"])
        quiet = self.unattended and not plans and not context.as_json
        shown = body if quiet or context.as_json else shown_meanwhile(body, context.fleet)
        with hangup_interrupts():
            code = run(shown, context, seconds, output=output, lines=self.follows and not plans, quiet=quiet)
        context.fleet.close()
        if reports and context.fleet.cluster:
            remember(context.fleet.environment, context.fleet.cluster, reports[0])
        self.times_called += 1
        if code not in NON_FATAL_CODES or (code and not with_executor):
            raise Exit(code=int(code))
        return code

    def _on_this_node(self, context: Any, files: Mapping[str, Any], typed: Mapping[str, Any], node: str) -> Any:
        """Return a context for the node we stand on, or refuse: nothing else may run a native command here."""
        from pvefleet.app.on_node import context_on_node

        try:
            check_typed(typed)
            self.check(typed)
            return context_on_node(context, self, files, node)
        except PvefleetError as error:
            report_error(error)
            raise Exit(code=int(error.exit_code)) from error


def _change(context: Any, procedure: Any, options: dict[str, Any], task: FleetTask) -> Any:
    from pvefleet.app.change import ChangeOptions

    wanted = ChangeOptions(
        plan=bool(options["plan"]),
        yes=bool(options["yes"]),
        confirm=options["confirm"] or "",
        accept=tuple(options["accept"] or ()),
        as_json=context.as_json,
        unattended=task.unattended,
        asks_to_apply=task.asks_to_apply,
    )
    return dispatch_change(context.fleet, procedure, wanted)


def dispatch_change(fleet: Fleet, request: Any, options: ChangeOptions) -> Any:
    """Plan or run what a task with ``changes=True`` has returned, and return its report or a stream of reports."""
    from pvefleet.app.change import RepeatedChange, change

    if isinstance(request, RepeatedChange):
        return request.run(fleet, options)
    if options.unattended:
        from pvefleet.app.unattended_change import change_unattended

        return change_unattended(fleet, request, options)
    return change(fleet, request, options)


def run(
    body: Callable[[], Any],
    context: Any,
    seconds: str | None,
    *,
    output: Output = Output.TABLES,
    lines: bool = False,
    quiet: bool = False,
) -> IntEnum:
    """Run *body*, render what it returns, and return the exit code; an expected error is told, not raised.

    With *lines* the report is the last of a series of JSON lines; with *quiet* it is printed only where something is
    wrong.
    """
    try:
        if seconds is not None and output is Output.HTML:
            raise UsageError("--html cannot be combined with --watch", hint="omit one of the two options")
        if seconds is not None:
            from pvefleet.app.repeat import watch

            return watch(body, seconds, context.fleet, output=output)
        report = body()
        if isinstance(report, Iterator):
            from pvefleet.app.repeat import stream

            return stream(report, context.fleet, output=output, to_its_end=lines)
        code: IntEnum = report.exit_code
        if code or not quiet:
            return _deliver(report, context.fleet, output=output, lines=lines)
    except PvefleetError as error:
        report_error(error)
        return error.exit_code
    except KeyboardInterrupt:
        report_error(UsageError("interrupted"))
        return ExitCode.INTERRUPTED
    return code


def _deliver(report: Any, fleet: Any, *, output: Output, lines: bool) -> IntEnum:
    """Print a report, and return its exit code; where it could not be printed, one that does not say that all is well.

    Whoever closes the pipe (head, grep -m1) has what they wanted: then the code says what became of the task, and of
    nothing else.
    """
    from pvefleet.app.registry import page_of, view_of
    from pvefleet.views.present import present, present_page

    code: IntEnum = report.exit_code
    now = fleet.environment.timestamp()
    try:
        if output is Output.HTML and (page := page_of(report)):
            present_page(report, page)
        else:
            present(report, view_of, output=output, one_line=lines, cluster=fleet.cluster, taken_at=now)
    except Undelivered as error:
        why = error.message
    except (Exception, KeyboardInterrupt) as error:
        if not lines:
            raise
        # A change is over by now: neither a traceback nor "interrupted" may look as if it was not.
        interrupted = isinstance(error, KeyboardInterrupt)
        why = f"cannot show the result: {'interrupted' if interrupted else f'internal error: {error!r}'}"
    else:
        return code
    name = getattr(report, "id", "")
    report_error(Undelivered(why, hint=f"show the outcome of the run: {PROGRAM} run.show {name}" if name else ""))
    return Undelivered.exit_code if code in NON_FATAL_CODES else code


def fleet(**options: Any) -> Callable[[Callable[..., Any]], FleetTask]:
    """Make a function a task that acts on a fleet; takes the options of :class:`TaskDefinition`."""
    return lambda body: FleetTask(body, **options)
