"""Tasks: what a function in fabfile/ becomes. Refuses foreign contexts, renders reports, maps errors to exit codes."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from enum import IntEnum
from inspect import Parameter
from pathlib import Path
from typing import Any

from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.tasks import Task

from pvefleet.app.hangup import hangup_interrupts
from pvefleet.app.scope import Targets
from pvefleet.core.errors import ExitCode, PvefleetError, Undelivered, UsageError
from pvefleet.core.program import PROGRAM
from pvefleet.views.ending import task_begins
from pvefleet.views.output import Output

_PASSES = frozenset({ExitCode.OK, ExitCode.WARNING, ExitCode.CRITICAL})
"""After these a further task of the same command line still runs: they speak of the cluster, not of the command."""

_MOST_DIGITS = 1000
_ALONE = "fabfile"
"""The module whose tasks belong to no collection."""

NODE_ARGUMENT = "node"
"""The argument by which a task takes its targets: ``cluster.join pve04 pve05``."""

ACCEPT_HELP = "Accept the risk that a finding reports: CODE[:SUBJECT]=REASON. Repeatable."


class FleetTask(Task[Any]):
    """A task that acts on a fleet and returns a report.

    Args:
        name: what an operator types, where it is not the function's name.
        gone: may it be about nodes that hosts.toml does not list, as they have left the cluster?
        connects: does it use connections to the nodes? One that does not may be about nodes that refuse a login.
        wakes: does it begin by reading every node, as reports and changes do? Then they are being reached while its own
            modules are loaded.
        reads: is it a report of facts alone? Then it can be recorded and replayed.
        as_login: does it run what somebody typed? That is done by the login of hosts.toml, all else by root.
        local: can it run on a node, with that node's view alone?
        changes: does it return a procedure? Then it is planned, asked about and run.
        asks_to_apply: does it only plan unless ``--apply`` is given?
        unattended: is it run by a timer? Then it asks nothing, waits for others, and tells only what went wrong.
        lists: is its report a list of things with a name each? Then ``-o name`` prints these alone.
        pages: can its report be a page? Then ``--html`` prints that.
        json_alone: has its report no other form?
        follows: does it tell events while it runs? Then ``--json`` prints lines, the report last.
        names: arguments that are given by their place, in order; those with a default may be left out. ``node`` names
            the targets as ``-H`` does, where the body has no such argument or a task has to be told them: there it
            comes last by itself.
        also: option name to another name that it has.
    """

    def __init__(
        self,
        body: Callable[..., Any],
        *,
        name: str | None = None,
        targets: Targets = Targets.ANY,
        gone: bool = False,
        connects: bool = True,
        wakes: bool = False,
        reads: bool = False,
        as_login: bool = False,
        local: bool = False,
        changes: bool = False,
        asks_to_apply: bool = False,
        unattended: bool = False,
        lists: bool = False,
        pages: bool = False,
        json_alone: bool = False,
        follows: bool = False,
        names: Sequence[str] = (),
        iterable: Sequence[str] = (),
        also: dict[str, str] | None = None,
        help: dict[str, str] | None = None,
    ) -> None:
        parameters = self.argspec(body).parameters
        told = targets in (Targets.ONE, Targets.NAMED)
        self.places = (*names, NODE_ARGUMENT) if told and NODE_ARGUMENT not in names else tuple(names)
        self._hands_node = NODE_ARGUMENT in parameters
        self.names_node = NODE_ARGUMENT in self.places and (told or not self._hands_node)
        super().__init__(
            body,
            name=name,
            positional=self.places,
            iterable=tuple(iterable),
            auto_shortflags=False,
            help=help or {},
        )
        without_default = [name for name, one in parameters.items() if one.default is Parameter.empty]
        self._needed = [name for name in without_default if name not in (*names, *iterable)]
        self.targets = targets
        self.gone = gone
        self.connects = connects
        self.wakes = wakes or changes or reads
        self.reads = reads
        self.as_login = as_login
        self.local = local
        self.changes = changes
        self.asks_to_apply = asks_to_apply
        self.unattended = unattended
        self.lists = lists
        self.pages = pages
        self.json_alone = json_alone
        self.follows = follows or changes
        self.also = {"plan": "dry-run", **(also or {})}

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        """Return the body's arguments and the common flags."""
        # Invoke takes each text away with the first call.
        texts = dict(self.help)
        arguments = list(super().get_arguments(ignore_unknown_help))
        self.help = texts
        if self.names_node:
            arguments = [one for one in arguments if one.name != NODE_ARGUMENT]
            arguments.insert(self.places.index(NODE_ARGUMENT), self._node_argument())
        if self.reads:
            arguments += [
                Argument(names=("record",), help="Save the nodes' output in this new directory."),
                Argument(names=("replay",), help="Read a directory saved with --record instead of the nodes."),
                Argument(names=("offline",), help="Read a black box or a backup instead of the nodes."),
                Argument(names=("watch",), help="Refresh at this interval in seconds, until interrupted."),
            ]
        if self.changes:
            if self.asks_to_apply:
                arguments.append(_flag("apply", "Make the change. Without this option only the plan is shown."))
            arguments += [
                _flag("plan", "Show the plan and exit: 0 if it can run, 3 if it is refused."),
                _flag("yes", "Answer yes to a y/N question."),
                Argument(names=("confirm",), help="The confirmation text that the plan asks for."),
                Argument(names=("accept",), kind=list, help=ACCEPT_HELP),
            ]
        if self.pages:
            arguments.append(_flag("html", "Print a self-contained HTML page."))
        arguments += [
            _flag("json", "Print JSON: one document, or JSON lines while a change runs."),
            _flag("wide", "Show all table columns."),
            Argument(names=("output", "o"), help=f"Output format: {_either(self.outputs)}."),
        ]
        for argument in arguments:
            argument.names += (self.also[argument.names[0]],) if argument.names[0] in self.also else ()
        return arguments

    def _node_argument(self) -> Argument:
        text = "The nodes to act on; also given as arguments or with -H."
        return Argument(names=(NODE_ARGUMENT,), default="", help=text, positional=True)

    def check(self, typed: Mapping[str, Any]) -> None:
        """Refuse a command line that lacks an option without a default: Invoke demands words alone."""
        for name in self._needed:
            if typed[name] is None:
                hint = f"to list the options: {PROGRAM} {task_path(self)} --help"
                raise UsageError(f"{task_path(self)} requires --{name}", hint=hint)

    @property
    def outputs(self) -> tuple[Output, ...]:
        """What ``-o`` takes."""
        return (Output.JSON, Output.WIDE, *[Output.NAME] * self.lists, *[Output.HTML] * self.pages)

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
        report_error(UsageError(f"invalid output format {word!r}: -o accepts {_either(self.outputs)}"))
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
        if code not in _PASSES or (code and not with_executor):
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


def task_path(task: FleetTask) -> str:
    """Return what an operator types for *task*: ``cluster.status``."""
    module = task.__module__.rpartition(".")[2]
    name = task.name.replace("_", "-")
    return name if module == _ALONE else f"{module}.{name}"


def usage(task: FleetTask) -> str:
    """Return its path and its words, with brackets around those that may be left out: ``cluster.logs [NODE...]``."""
    words = [task_path(task)]
    for place in task.get_arguments()[: len(task.places)]:
        word = str(place.name).upper()
        if place.name == NODE_ARGUMENT and task.names_node:
            word = f"{word}{'' if task.targets is Targets.ONE else '...'}"
            words.append(f"[{word}]" if task.targets is Targets.ANY else word)
        else:
            words.append(word if place.value is None else f"[{word}]")
    return " ".join(words)


def _flag(name: str, text: str) -> Argument:
    return Argument(names=(name,), kind=bool, default=False, help=text)


def _either(words: Sequence[str]) -> str:
    return f"{', '.join(words[:-1])} or {words[-1]}"


def _change(context: Any, procedure: Any, options: dict[str, Any], task: FleetTask) -> Any:
    from pvefleet.app.change import ChangeOptions, change
    from pvefleet.expected_votes.hold_command import KeptVotes, keep

    wanted = ChangeOptions(
        plan=bool(options["plan"]),
        yes=bool(options["yes"]),
        confirm=options["confirm"] or "",
        accept=tuple(options["accept"] or ()),
        as_json=context.as_json,
        unattended=task.unattended,
        asks_to_apply=task.asks_to_apply,
    )
    if isinstance(procedure, KeptVotes):
        return keep(context.fleet, procedure, wanted)
    return change(context.fleet, procedure, wanted)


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
    return Undelivered.exit_code if code in _PASSES else code


def check_typed(arguments: Mapping[str, Any]) -> None:
    """Refuse what can be neither sent nor counted: bytes that are no text, numbers of thousands of digits.

    ``command`` is for a shell, which may have such numbers.
    """
    for name, value in arguments.items():
        for text in value if isinstance(value, list) else [value]:
            if not isinstance(text, str):
                continue
            if name != "command" and len(text) > _MOST_DIGITS and re.search(rf"\d{{{_MOST_DIGITS}}}", text):
                raise UsageError(f"--{name} contains a number with more than {_MOST_DIGITS} digits")
            try:
                text.encode()
            except UnicodeEncodeError as error:
                shown = os.fsencode(text).decode(errors="backslashreplace")
                raise UsageError(f"an argument is not valid UTF-8: {shown}", hint="no command was run") from error


def report_error(error: PvefleetError) -> None:
    """Print an expected error and what to do next on standard error."""
    from pvefleet.views.console import print_error

    print_error(error.message, error.hint)


def fleet(**options: Any) -> Callable[[Callable[..., Any]], FleetTask]:
    """Make a function a task that acts on a fleet; takes the options of :class:`FleetTask`."""
    return lambda body: FleetTask(body, **options)
