"""The content of ``pvefleet --list`` and of a task's help. Tasks are grouped so that each list fits on a screen."""

from __future__ import annotations

from dataclasses import dataclass
from inspect import getdoc
from types import ModuleType
from typing import Any, NoReturn

from invoke import Collection
from invoke.exceptions import Exit
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, to_flag
from invoke.tasks import Task
from invoke.util import helpline

from pvefleet.cli.error_output import exit_after_error
from pvefleet.cli.task_definition import TaskDefinition, usage_line
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import suggest_similar
from pvefleet.core.program import with_program_name


@dataclass(frozen=True, slots=True)
class TaskListReport:
    """A list of tasks.

    Attributes:
        tasks: each task with its description, the everyday tasks first.
        groups: the further lists: groups with their descriptions, or the subjects of a group with their tasks.
    """

    tasks: tuple[tuple[str, str], ...]
    groups: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class TaskHelpReport:
    """The help of one task.

    Attributes:
        usage: the task's name and positional arguments.
        text: the lines of the task's docstring.
        options: each option with its help text.
    """

    usage: str
    text: tuple[str, ...]
    options: tuple[tuple[str, str], ...]


def collection_of(main: ModuleType, *others: ModuleType) -> Collection:
    """Return the tasks of the modules, in order, as one collection with the name and description of *main*.

    Invoke's own conversion of a module makes a deep copy of every task, which delays each command.
    """
    tasks = [value for module in (main, *others) for value in vars(module).values() if isinstance(value, Task)]
    collection = Collection(main.__name__.rpartition(".")[2], *tasks)
    collection.__doc__ = main.__doc__
    return collection


def task_list(root: Collection, name: str = "") -> TaskListReport:
    """Return the tasks of the group or subject *name*, or the list of groups if *name* is empty.

    Raises:
        UsageError: there is no such group or subject.
    """
    if not name:
        top_level = tuple((task, helpline(definition) or "") for task, definition in root.tasks.items())
        return TaskListReport(
            top_level, tuple((group, helpline(collection) or "") for group, collection in root.collections.items())
        )
    groups = tasks_by_group(root)
    if name not in groups:
        raise UsageError(f"unknown command group {name!r}", hint=suggest_similar(name, groups))
    subjects = tuple(
        (subject, ", ".join(task.removeprefix(f"{name}.") for task in tasks))
        for subject, tasks in groups.items()
        if subject not in root.collections and any(task.startswith(f"{name}.") for task in tasks)
    )
    return TaskListReport(tuple(groups[name].items()), subjects)


def show_list(root: Collection, name: str) -> NoReturn:
    """Print the result of :func:`task_list` and exit."""
    try:
        print_help_page(task_list(root, name))
    except UsageError as error:
        raise exit_after_error(error) from error
    raise Exit


def task_help(task: Task[Any], context: ParserContext) -> TaskHelpReport:
    """Return the help of *task*, with the name that the program was started with in its commands."""
    positional = [str(argument.name).upper() for argument in context.positional_args]
    return TaskHelpReport(
        usage_line(task) if isinstance(task, TaskDefinition) else " ".join([str(context.name), *positional]),
        tuple(with_program_name(getdoc(task) or "").splitlines()),
        tuple((_synopsis(option), with_program_name(option.help or "")) for option in context.args.values()),
    )


def _synopsis(option: Argument) -> str:
    """Return how an option is typed: ``-o, --output VALUE``."""
    if option.kind is bool and option.default is True:
        return f"--[no-]{option.names[0]}"
    flags = ", ".join(to_flag(name) for name in sorted(option.names, key=lambda name: len(name) > 1))
    if option.optional:
        return f"{flags} [VALUE]"
    return f"{flags} VALUE" if option.takes_value else flags


def print_help_page(page: object) -> None:
    """Print a help page."""
    from pvefleet.cli.registry import view_of
    from pvefleet.cli.views.present import present

    present(page, view_of)


def tasks_by_group(root: Collection) -> dict[str, dict[str, str]]:
    """Return the tasks of each group and subject, with their descriptions. ``NOUN_SUBJECT.py`` has its own list."""
    groups: dict[str, dict[str, str]] = {name: {} for name in root.collections}
    for task in root.task_names:
        group, dot, _ = task.rpartition(".")
        if dot:
            subject = root[task].__module__.partition(f"fabfile.{group}_")[2]
            groups.setdefault(subject or group, {})[task] = helpline(root[task]) or ""
    return groups
