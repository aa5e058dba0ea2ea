"""The tasks as ``pvefleet --list`` shows them: by group and subject, no list longer than a screen."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from inspect import getdoc
from types import ModuleType
from typing import Any, NoReturn

from invoke import Collection
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag
from invoke.tasks import Task
from invoke.util import helpline

from pvefleet.app.error_output import report_error
from pvefleet.app.task_definition import TaskDefinition, usage
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.program import with_program_name

SUBJECTS = {
    "cluster": {
        "members": "wizard preflight create join remove reset trust compare",
        "corosync": "corosync restart-corosync set-totem refresh-node add-link change-link remove-link test-link",
        "qdevice": "qdevice-status qdevice-setup qdevice-remove",
        "certificates": "certs renew-certs cert-set cert-delete acme-status acme-register acme-plugin acme-order",
    },
    "ha": {"rules": "rules groups add-rule set-rule remove-rule add-group set-group remove-group"},
}
"""Tasks of a group that are not for every day, by what they are about."""


@dataclass(frozen=True, slots=True)
class TaskListReport:
    """Tasks that there are.

    Attributes:
        tasks: each with what it does, those for every day first.
        groups: what else has a list: groups with what they are about, or a group's subjects with their tasks.
        program: what an operator types before them.
        exit_code: 0.
    """

    tasks: tuple[tuple[str, str], ...]
    groups: tuple[tuple[str, str], ...]
    program: str = "pvefleet"
    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class TaskHelpReport:
    """One task.

    Attributes:
        usage: what to type.
        text: its docstring.
        options: each with what it is for.
        exit_code: 0.
    """

    usage: str
    text: tuple[str, ...]
    options: tuple[tuple[str, str], ...]
    exit_code: ExitCode = ExitCode.OK


def merged_collection(main: ModuleType, modules: Sequence[ModuleType]) -> Collection:
    """Return the tasks of *modules*, in that order, as one collection with the name and description of *main*."""
    tasks = [value for module in modules for value in vars(module).values() if isinstance(value, Task)]
    collection = Collection(main.__name__.rpartition(".")[2], *tasks)
    collection.__doc__ = main.__doc__
    return collection


def task_list(every: Collection, name: str = "") -> TaskListReport:
    """Return the groups, or what is in the group or the subject called so.

    Raises:
        UsageError: there is none.
    """
    if not name:
        own = tuple((task, helpline(one) or "") for task, one in every.tasks.items())
        return TaskListReport(own, tuple((group, helpline(one) or "") for group, one in every.collections.items()))
    found = lists(every)
    if name not in found:
        near = get_close_matches(name, found, 1)
        raise UsageError(f"unknown command group {name!r}", hint=f"did you mean {near[0]}?" if near else "")
    beside = SUBJECTS.get(name, {}).items()
    return TaskListReport(tuple(found[name].items()), tuple((one, tasks.replace(" ", ", ")) for one, tasks in beside))


def show_list(every: Collection, name: str, program: str) -> NoReturn:
    """Print what is in the group or the subject called so, or the groups where *name* is empty, and end."""
    try:
        show(replace(task_list(every, name), program=program))
    except UsageError as error:
        report_error(error)
        raise Exit(code=int(error.exit_code)) from error
    raise Exit


def task_help(task: Task[Any], context: ParserContext) -> TaskHelpReport:
    """Return the help of *task*, with the name that the program was started with in its commands."""
    places = [str(argument.name).upper() for argument in context.positional_args]
    return TaskHelpReport(
        usage(task) if isinstance(task, TaskDefinition) else " ".join([str(context.name), *places]),
        tuple(with_program_name(getdoc(task) or "").splitlines()),
        tuple((_synopsis(option), with_program_name(option.help or "")) for option in context.args.values()),
    )


def _synopsis(option: Argument) -> str:
    """Return how an option is typed: ``-o, --output VALUE``."""
    if option.kind is bool and option.default is True:
        return f"--[no-]{option.names[0]}"
    flags = ", ".join(to_flag(name) for name in sorted(option.names, key=lambda name: len(name) > 1))
    return f"{flags} VALUE" if option.takes_value else flags


def show(page: object) -> None:
    """Print a help page."""
    from pvefleet.app.registry import view_of
    from pvefleet.views.present import present

    present(page, view_of)


def lists(every: Collection) -> dict[str, dict[str, str]]:
    """Return the tasks of each group and subject, with what they do."""
    subjects = {
        f"{group}.{task}": subject
        for group, about in SUBJECTS.items()
        for subject, tasks in about.items()
        for task in tasks.split()
    }
    found: dict[str, dict[str, str]] = {name: {} for name in (*every.collections, *subjects.values())}
    for task in every.task_names:
        group, dot, _ = task.rpartition(".")
        if dot:
            found[subjects.get(task, group)][task] = helpline(every[task]) or ""
    return found
