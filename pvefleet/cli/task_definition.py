"""The command-line interface of a task: its arguments, common options and traits. ``task.py`` runs the task."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from inspect import Parameter
from typing import Any

from invoke.parser.argument import Argument
from invoke.tasks import Task

from pvefleet.cli.option_help import ACCEPT_HELP
from pvefleet.cli.scope import Targets
from pvefleet.cli.views.output import Output
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.core.task_traits import TaskTraits

_NODE_HELP = "The nodes to act on; also given as arguments or with -H."
_RECORD_HELP = "Save a support bundle for a bug report: the nodes' output, in this new directory."
_ANONYMIZE_HELP = "With --record: replace names, addresses and free text with pseudonyms."
_NO_ANONYMIZE_HELP = "Not supported by this command, which records journal messages."
_MAX_DIGITS = 1000
_TOP_LEVEL_MODULE = "fabfile"
"""The module whose tasks belong to no collection."""

NODE_ARGUMENT = "node"
"""The argument that selects a task's targets: ``cluster.join pve04 pve05``."""


class TaskDefinition(Task[Any]):
    """The declaration of a task that acts on a fleet and returns a report or a procedure.

    Args:
        name: the name that the operator types, if it differs from the function's name.
        targets: how many nodes the task acts on.
        allow_unlisted: accept nodes that hosts.toml does not list, because they have left the cluster.
        connects: the task uses connections to the nodes. If false, it can act on nodes that refuse a login.
        preconnect: connect to the nodes while the task's modules are still loading. For tasks that start by reading
            every node; *reads* and *changes* imply it.
        reads: the report is built from facts alone, so it can be recorded and replayed.
        read_only: the task changes nothing, so the Python API offers its report. *reads* implies it.
        is_harmless: whether a call with these arguments changes no node or BMC, although the task is not a report.
            Read-only mode allows such a call.
        records: the task takes ``--record`` and ``--replay``, but not ``--offline`` or ``--watch``. *reads* implies it.
        records_journals: the recording has its own format, with journal messages, so ``--anonymize`` is refused.
        as_login: the task runs a command that the operator typed, as the SSH user in hosts.toml. All other tasks run
            their commands as root.
        local: the task can run on a node, with only that node's view.
        single_node: one node may run the task by itself. The other nodes then count as unreachable, also in gates.
        changes: the task returns a procedure, which is planned, confirmed and run. *procedure* implies it.
        procedure: the procedure that has the task's name, as ``module:Class`` below ``features``, for ``run.resume``.
        other_procedures: the procedures that an option selects or that the task runs itself, by their name in journals.
        needs_cluster: the task is refused on a standalone host.
        standalone_command: the command that this refusal suggests instead. ``{node}`` stands for the host.
        asks_to_apply: only show the plan unless ``--apply`` is given.
        unattended: the task is run by a timer. It never prompts, waits for other runs, and reports only problems.
            Its option ``label`` names the schedule.
        lists: the report is a list of named items, so ``-o name`` can print the names.
        pages: the report has an HTML form, which ``--html`` prints.
        json_alone: the report has no form other than JSON.
        follows: the task emits events while it runs, so ``--json`` prints JSON lines, with the report last.
        positional: the positional arguments, in order; those with a default are optional. ``node`` selects the
            targets like ``-H`` if the function has no such parameter, or if *targets* is ONE or NAMED. In the
            latter case, ``node`` is appended automatically.
        iterable: the options that can be repeated.
        optional: the options whose value may be omitted. The task then receives ``-``.
        narrowing: the options that limit what the task deletes or overwrites. An empty value, as from an unset shell
            variable, is a usage error instead of meaning that the option was omitted.
        aliases: a second name for an option, by option name.
        help: the help text of each option.
        traits: the other fields of :class:`TaskTraits`.
    """

    def __init__(
        self,
        body: Callable[..., Any],
        *,
        name: str | None = None,
        targets: Targets = Targets.ANY,
        allow_unlisted: bool = False,
        connects: bool = True,
        preconnect: bool = False,
        reads: bool = False,
        read_only: bool = False,
        is_harmless: Callable[[Mapping[str, Any]], bool] = lambda _arguments: False,
        records: bool = False,
        records_journals: bool = False,
        as_login: bool = False,
        local: bool = False,
        single_node: bool = False,
        changes: bool = False,
        procedure: str = "",
        other_procedures: dict[str, str] | None = None,
        needs_cluster: bool = False,
        standalone_command: str = "",
        asks_to_apply: bool = False,
        unattended: bool = False,
        lists: bool = False,
        pages: bool = False,
        json_alone: bool = False,
        follows: bool = False,
        positional: Sequence[str] = (),
        iterable: Sequence[str] = (),
        optional: Sequence[str] = (),
        narrowing: Sequence[str] = (),
        aliases: dict[str, str] | None = None,
        help: dict[str, str] | None = None,
        **traits: Any,
    ) -> None:
        parameters = self.argspec(body).parameters
        needs_node = targets in (Targets.ONE, Targets.NAMED)
        self.positional_names = (
            (*positional, NODE_ARGUMENT) if needs_node and NODE_ARGUMENT not in positional else tuple(positional)
        )
        self._has_node_parameter = NODE_ARGUMENT in parameters
        self.takes_node_argument = NODE_ARGUMENT in self.positional_names and (
            needs_node or not self._has_node_parameter
        )
        super().__init__(
            body,
            name=name,
            positional=self.positional_names,
            iterable=tuple(iterable),
            optional=tuple(optional),
            auto_shortflags=False,
            help=help or {},
        )
        self.needs_cluster, self.standalone_command = needs_cluster, standalone_command
        without_default = [name for name, parameter in parameters.items() if parameter.default is Parameter.empty]
        self._required_options = [name for name in without_default if name not in (*positional, *iterable)]
        self.targets = targets
        self.allow_unlisted = allow_unlisted
        self.connects = connects
        self.changes = changes or bool(procedure)
        self.preconnect = preconnect or self.changes or reads
        self.read_only = read_only or reads
        self.is_harmless = is_harmless
        self.reads = reads
        self.records = records or reads
        self.records_journals = records_journals
        self.as_login = as_login
        self.local = local
        self.single_node = single_node
        self.asks_to_apply = asks_to_apply
        self.unattended = unattended
        self.lists = lists
        self.pages = pages
        self.json_alone = json_alone
        self.follows = follows or self.changes
        self.narrowing = tuple(narrowing)
        self.option_aliases = {"plan": "dry-run", **(aliases or {})}
        procedures = ({self.path: procedure} if procedure else {}) | (other_procedures or {})
        uses_default_cluster = self.targets is Targets.ANY or self.allow_unlisted
        self.traits = TaskTraits(procedures, uses_default_cluster=uses_default_cluster, **traits)

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        """Return the function's arguments and the common options."""
        # Invoke removes each help text when it uses it, so restore them for the next call.
        texts = dict(self.help)
        arguments = list(super().get_arguments(ignore_unknown_help))
        self.help = texts
        if self.takes_node_argument:
            arguments = [option for option in arguments if option.name != NODE_ARGUMENT]
            node = Argument(names=(NODE_ARGUMENT,), default="", help=_NODE_HELP, positional=True)
            arguments.insert(self.positional_names.index(NODE_ARGUMENT), node)
        if self.records:
            arguments += [
                Argument(names=("record",), help=_RECORD_HELP),
                _flag("anonymize", _NO_ANONYMIZE_HELP if self.records_journals else _ANONYMIZE_HELP),
                Argument(names=("replay",), help="Read a directory saved with --record instead of the nodes."),
            ]
        if self.reads:
            arguments += [
                Argument(names=("offline",), help="Read a copy of /etc/pve, a config.db, a black box or a backup."),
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
            _flag("wide", "Show all table columns and plan details."),
            Argument(names=("output", "o"), help=f"Output format: {join_with_or(self.outputs)}."),
        ]
        for argument in arguments:
            if alias := self.option_aliases.get(argument.names[0]):
                argument.names += (alias,)
        return arguments

    def check_required_options(self, options: Mapping[str, Any]) -> None:
        """Raise UsageError if a required option is missing. Invoke only enforces positional arguments."""
        for name in self._required_options:
            if options[name] is None:
                hint = pvefleet_step("", TaskCall(self.path, "--help"), condition="to list the options")
                raise UsageError(f"{self.path} requires --{name}", hint=hint)

    def reject_empty_options(self, given: Mapping[str, Any]) -> None:
        """Raise UsageError if a narrowing option is empty. *given* has only the options that the caller has passed."""
        for name in self.narrowing:
            if name in given and not given[name].strip():
                option = f"--{name.rstrip('_').replace('_', '-')}"
                raise UsageError(
                    f"{self.path}: {option} is empty, but it limits what is deleted or overwritten",
                    hint=f"pass a value, or omit {option}",
                )

    @property
    def path(self) -> str:
        """The name that the operator types, such as ``cluster.status``.

        The noun is the module's name up to the first underscore: ``cluster_corosync`` contains ``cluster`` tasks.
        """
        noun = self.__module__.rpartition(".")[2].partition("_")[0]
        name = self.name.replace("_", "-")
        return name if noun == _TOP_LEVEL_MODULE else f"{noun}.{name}"

    @property
    def outputs(self) -> tuple[Output, ...]:
        """The values that ``-o`` accepts."""
        return (Output.JSON, Output.WIDE, *[Output.NAME] * self.lists, *[Output.HTML] * self.pages)


def usage_line(task: TaskDefinition) -> str:
    """Return the task's name and positional arguments, with optional ones in brackets: ``cluster.logs [NODE...]``."""
    parts = [task.path]
    for argument in task.get_arguments()[: len(task.positional_names)]:
        label = str(argument.name).upper()
        if argument.name == NODE_ARGUMENT and task.takes_node_argument:
            label = f"{label}{'' if task.targets is Targets.ONE else '...'}"
            parts.append(f"[{label}]" if task.targets is Targets.ANY else label)
        else:
            parts.append(label if argument.value is None else f"[{label}]")
    return " ".join(parts)


def _flag(name: str, text: str) -> Argument:
    return Argument(names=(name,), kind=bool, default=False, help=text)


def join_with_or(items: Sequence[str]) -> str:
    """Return two or more *items* as ``a, b or c``."""
    return f"{', '.join(items[:-1])} or {items[-1]}"


def validate_arguments(arguments: Mapping[str, Any]) -> None:
    """Reject arguments that are not valid UTF-8, or that contain a number too long to convert.

    ``command`` is passed to a shell, so it may contain such numbers.
    """
    for name, value in arguments.items():
        for text in value if isinstance(value, list) else [value]:
            if not isinstance(text, str):
                continue
            if name != "command" and len(text) > _MAX_DIGITS and re.search(rf"\d{{{_MAX_DIGITS}}}", text):
                raise UsageError(f"--{name} contains a number with more than {_MAX_DIGITS} digits")
            try:
                text.encode()
            except UnicodeEncodeError as error:
                shown = os.fsencode(text).decode(errors="backslashreplace")
                raise UsageError(f"an argument is not valid UTF-8: {shown}", hint="no command was run") from error
