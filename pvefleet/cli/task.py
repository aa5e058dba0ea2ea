"""Run a task of fabfile/: check its context, print its report, and map errors to exit codes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from enum import IntEnum
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from invoke.exceptions import Exit

from pvefleet.cli.error_output import exit_after_error, report_error
from pvefleet.cli.hangup import hangup_as_interrupt
from pvefleet.cli.read_only import require_allowed
from pvefleet.cli.statements import ask_for_statements, refuse_placeholders
from pvefleet.cli.task_definition import NODE_ARGUMENT, TaskDefinition, join_with_or, validate_arguments
from pvefleet.cli.views.cluster_selection import selected_cluster
from pvefleet.cli.views.ending import restore_sigint_handler
from pvefleet.cli.views.output import Output, inherited_output, plan_format
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import ExitCode, PvefleetError, SourceUnread, Undelivered, UnknownResult, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import DECLARED

if TYPE_CHECKING:
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.cli.fleet import Fleet

NON_FATAL_CODES = frozenset({ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL})
"""Exit codes that describe the cluster rather than the command, so the next task on the command line still runs."""


class FleetTask(TaskDefinition):
    """A task that prints its report and returns an exit code when it is called."""

    def _pop_output_format(self, options: dict[str, Any]) -> Output:
        """Remove the output options from *options* and return the output format."""
        flags = [flag for flag in (Output.JSON, Output.HTML, Output.WIDE) if options.pop(flag, False)]
        value = options.pop("output", None)
        if self.json_alone:
            return Output.JSON
        if value is None:
            return flags[0] if flags else Output.TABLES
        if value in self.outputs:
            return Output(value)
        raise exit_after_error(UsageError(f"invalid output format {value!r}: -o accepts {join_with_or(self.outputs)}"))

    def __call__(self, *args: Any, **kwargs: Any) -> IntEnum:
        """Run the task, print its report and return the exit code. A fatal exit code ends the command line at once."""
        from pvefleet.cli.context import FleetContext
        from pvefleet.cli.name_cache import cache_report_names
        from pvefleet.cli.poll_progress import with_poll_progress

        restore_sigint_handler()
        output = self._pop_output_format(kwargs)
        context, rest = args[0], args[1:]
        node = kwargs.pop(NODE_ARGUMENT, "") if self.takes_node_argument and not self._has_node_parameter else ""
        source_options = {name: kwargs.pop(name, None) for name in ("record", "replay", "offline", "watch")}
        record, seconds = source_options["record"], source_options["watch"]
        anonymize = kwargs.pop("anonymize", False)
        with_executor = isinstance(context, FleetContext)
        if not with_executor:
            context = self._local_context(context, source_options, kwargs, node)
        if record and not anonymize:
            context.fleet = replace(context.fleet, record=Path(record))
        context.as_json = output is Output.JSON
        self._require_statements(kwargs, can_ask=context.fleet.environment.interactive and not self.unattended)
        if self.asks_to_apply:
            kwargs["plan"] = not kwargs.pop("apply", False) or kwargs.get("plan", False)
        options = (
            {name: kwargs.pop(name, None) for name in ("plan", "yes", "confirm", "accept")} if self.changes else None
        )

        plan_only = bool((options or kwargs).get("plan"))
        reports: list[Any] = []

        def body() -> Any:
            require_allowed(self, context.fleet, kwargs, plan=plan_only)
            if self.needs_cluster:
                from pvefleet.cli.standalone import require_cluster

                require_cluster(context.fleet, self.standalone_command)
            try:
                result = self.body(context, *rest, **kwargs)
            except UnknownResult as error:
                if options is not None:
                    raise
                raise SourceUnread(
                    f"the result is unknown: {error.message}", hint=suggest(TaskCall("cluster.status"))
                ) from error
            result = result if options is None else _change_from_options(context, result, options, self, kwargs)
            reports[:] = [result]
            return result

        quiet = self.unattended and not plan_only and not context.as_json
        with_progress = body if quiet or context.as_json else with_poll_progress(body, context.fleet)
        notes: list[str] = []
        if anonymize:
            from pvefleet.cli.registry import call_feature

            recording = call_feature("anonymized_recording", self, context, kwargs, notes)
            with_progress, seconds = partial(recording.run, with_progress, source_options), None
        variables = context.fleet.environment.variables
        with (
            hangup_as_interrupt(),
            plan_format(output),
            inherited_output(variables),
            selected_cluster(_cluster_to_select(context.fleet)),
            _notes_afterwards(notes),
        ):
            code = run_and_print(
                with_progress, context, seconds, output=output, json_lines=self.follows and not plan_only, quiet=quiet
            )
        context.fleet.close()
        if reports and context.fleet.cluster:
            cache_report_names(context.fleet.environment, context.fleet.cluster, reports[0])
        self.times_called += 1
        if code not in NON_FATAL_CODES or (code and not with_executor):
            raise Exit(code=int(code))
        return code

    def _require_statements(self, options: dict[str, Any], *, can_ask: bool) -> None:
        """Exit if a statement in *options* is a placeholder that the operator does not replace at a prompt."""
        try:
            if can_ask:
                ask_for_statements(options)
            refuse_placeholders(options)
        except PvefleetError as error:
            raise exit_after_error(error) from error
        except KeyboardInterrupt as interrupt:
            raise exit_after_error(UsageError("interrupted"), ExitCode.INTERRUPTED) from interrupt

    def _local_context(
        self, context: Any, source_options: Mapping[str, Any], options: Mapping[str, Any], node: str
    ) -> Any:
        """Return a context for the local node, or exit. Native commands must not run on any other local host."""
        from pvefleet.cli.on_node import context_on_node

        try:
            validate_arguments(options)
            self.check_required_options(options)
            return context_on_node(context, self, source_options, node)
        except PvefleetError as error:
            raise exit_after_error(error) from error


@contextmanager
def _notes_afterwards(notes: list[str]) -> Iterator[None]:
    """Print the *notes* that the block collects, even if it raises an exception."""
    try:
        yield
    finally:
        for note in notes:
            from pvefleet.cli.views.present import present_note

            present_note(note)


def _cluster_to_select(fleet: Fleet) -> str:
    """Return the cluster of *fleet*, if a command without ``-H`` would not act on it."""
    clusters = fleet.inventory.clusters if fleet.inventory else ()
    is_default = len(clusters) < 2 or any(cluster.default and cluster.name == fleet.cluster for cluster in clusters)
    return "" if is_default else fleet.cluster


def _change_from_options(
    context: Any, procedure: Any, options: dict[str, Any], task: FleetTask, arguments: Mapping[str, Any]
) -> Any:
    from pvefleet.cli.change import ChangeOptions

    change_options = ChangeOptions(
        plan=bool(options["plan"]),
        yes=bool(options["yes"]),
        confirm=options["confirm"] or "",
        accept=tuple(options["accept"] or ()),
        as_json=context.as_json,
        unattended=task.unattended,
        schedule=arguments.get("label") or "",
        asks_to_apply=task.asks_to_apply,
    )
    return dispatch_change(context.fleet, procedure, change_options)


def dispatch_change(fleet: Fleet, request: Any, options: ChangeOptions) -> Any:
    """Plan or run what a task with ``changes=True`` has returned, and return its report or a stream of reports."""
    from pvefleet.cli.change import RepeatedChange, run_change

    if isinstance(request, RepeatedChange):
        return request.run(fleet, options)
    if options.unattended:
        from pvefleet.cli.unattended_change import change_unattended

        return change_unattended(fleet, request, options)
    return run_change(fleet, request, options)


def run_and_print(
    body: Callable[[], Any],
    context: Any,
    watch_interval: str | None,
    *,
    output: Output = Output.TABLES,
    json_lines: bool = False,
    quiet: bool = False,
) -> IntEnum:
    """Run *body*, print its report and return the exit code. An expected error is printed instead of raised.

    *watch_interval* is the interval of ``--watch``, or None. With *json_lines*, the report is the last of a series of
    JSON lines. With *quiet*, the report is only printed if its exit code is not 0.
    """
    try:
        if watch_interval is not None and output is Output.HTML:
            raise UsageError("--html cannot be combined with --watch", hint="omit one of the two options")
        if watch_interval is not None:
            from pvefleet.cli.watch_and_follow import watch_report

            return watch_report(body, watch_interval, context.fleet, output=output)
        report = body()
        if isinstance(report, Iterator):
            from pvefleet.cli.watch_and_follow import stream_reports

            return stream_reports(report, context.fleet, output=output, run_to_end=json_lines)
        code: IntEnum = report.exit_code
        if code or not quiet:
            return _print_report(report, context.fleet, output=output, json_lines=json_lines)
    except PvefleetError as error:
        report_error(error)
        return error.exit_code
    except KeyboardInterrupt:
        report_error(UsageError("interrupted"), ExitCode.INTERRUPTED)
        return ExitCode.INTERRUPTED
    return code


def _print_report(report: Any, fleet: Any, *, output: Output, json_lines: bool) -> IntEnum:
    """Print a report and return its exit code. If printing fails, return an exit code that indicates a failure.

    A reader that closes the pipe (head, grep -m1) is not a failure: the exit code is then still the task's own.
    """
    from pvefleet.cli.registry import page_of, view_of
    from pvefleet.cli.views.present import present, present_page

    code: IntEnum = report.exit_code
    now = fleet.environment.timestamp()
    try:
        if output is Output.HTML and (page := page_of(report)):
            present_page(report, page)
        else:
            present(report, view_of, output=output, one_line=json_lines, cluster=fleet.cluster, taken_at=now)
    except Undelivered as error:
        message = error.message
    except (Exception, KeyboardInterrupt) as error:
        if not json_lines:
            raise
        # The change has already ended. A traceback or a plain "interrupted" would suggest that it has not.
        interrupted = isinstance(error, KeyboardInterrupt)
        message = f"cannot show the result: {'interrupted' if interrupted else f'internal error: {error!r}'}"
    else:
        return code
    run_id = getattr(report, "id", "")
    report_error(
        Undelivered(
            message,
            hint=pvefleet_step("show the outcome of the run", TaskCall("run.show", run_id)) if run_id else "",
        )
    )
    return Undelivered.exit_code if code in NON_FATAL_CODES else code


def fleet(**options: Any) -> Callable[[Callable[..., Any]], FleetTask]:
    """Return a decorator that makes a function a task. It takes the options of :class:`TaskDefinition`."""

    def declare(body: Callable[..., Any]) -> FleetTask:
        task = FleetTask(body, **options)
        DECLARED.update(dict.fromkeys((task.path, *task.traits.procedures), task.traits))
        return task

    return declare
