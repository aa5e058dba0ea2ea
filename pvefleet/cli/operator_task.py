"""Tasks in an operator's own fabfile, and the collection that holds them together with pvefleet's tasks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from inspect import Parameter
from typing import Any

from invoke import Collection, Context, Task
from invoke.exceptions import Exit
from invoke.parser.argument import Argument

from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.hangup import hangup_as_interrupt
from pvefleet.cli.parser_hooks import hook_stock_program
from pvefleet.cli.process import running_program
from pvefleet.cli.task import NON_FATAL_CODES
from pvefleet.cli.task_definition import TaskDefinition
from pvefleet.core.errors import ExitCode, UsageError


class OperatorTask(TaskDefinition):
    """A task that the operator wrote. It has no output options, and its result is not printed.

    The first argument of *body* is the result of *wrap* for the fleet that ``-H`` selects.
    """

    def __init__(self, body: Callable[..., Any], wrap: Callable[[Fleet], object]) -> None:
        parameters = self.argspec(body).parameters
        required = [name for name, parameter in parameters.items() if parameter.default is Parameter.empty]
        super().__init__(body, connects=False, positional=required)
        self._wrap = wrap

    @property
    def path(self) -> str:
        return str(self.name).replace("_", "-")

    def get_arguments(self, ignore_unknown_help: bool | None = None) -> list[Argument]:
        return Task.get_arguments(self, ignore_unknown_help)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Call the function. The first argument is Fabric's context, or a cluster if another task is the caller."""
        first, *rest = args
        if isinstance(first, FleetContext):
            first = self._wrap(first.fleet)
        elif isinstance(first, Context):
            hint = f"list the task in the fabfile: ns = api.mount({self.name})"
            raise UsageError(f"cannot run {self.path}: the task is not mounted", hint=hint)
        with hangup_as_interrupt():
            result = self.body(first, *rest, **kwargs)
        self.times_called += 1
        if isinstance(result, ExitCode) and result not in NON_FATAL_CODES and isinstance(args[0], FleetContext):
            raise Exit(code=int(result))  # Do not run the next task of the command line.
        return result


def mount_tasks(builtin: Collection, tasks: Sequence[Task[Any] | Collection]) -> Collection:
    """Return one collection of *builtin* and *tasks*. Under stock Fabric, install our executor and parser."""
    collection = Collection(*builtin.collections.values(), *builtin.tasks.values(), *tasks)
    if program := running_program("fabric.main"):
        program.config.tasks.executor_class = "pvefleet.cli.mounted_executor.MountedExecutor"
        hook_stock_program("fabric.main", collection)
    return collection
