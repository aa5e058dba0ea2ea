"""Call a task from Python instead of from a command line. :mod:`pvefleet.api` is the public interface to this."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from inspect import Parameter
from typing import Any

from invoke import Collection, Config

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.fleet_builder import Selection, fleet_for_task
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.parse_errors import unknown_command_error
from pvefleet.cli.read_only import require_allowed
from pvefleet.cli.scope import Targets, with_default_cluster
from pvefleet.cli.statements import refuse_placeholders
from pvefleet.cli.task import dispatch_change
from pvefleet.cli.task_definition import TaskDefinition, validate_arguments
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import UsageError
from pvefleet.core.task_call import TaskCall

_ENDLESS_OPTIONS = ("follow", "hold")
"""Options that make a task run until it is interrupted."""


def find_task(tasks: Collection, name: str, *, change: bool) -> TaskDefinition:
    """Return the task *name*, which must return a procedure if *change* is true, and be read-only otherwise."""
    if name not in tasks.task_names:
        raise unknown_command_error([name], tasks)
    task: TaskDefinition = tasks[name]
    if task.changes if change else task.read_only:
        return task
    if task.changes:
        raise UsageError(f"{name} changes the cluster", hint="use plan() or apply()")
    if task.read_only:
        raise UsageError(f"{name} is a report, not a change", hint="use report()")
    raise UsageError(f"{name} is not available from Python", hint=pvefleet_step("use the command line", TaskCall(name)))


def call_task(
    tasks: Collection,
    task: TaskDefinition,
    cluster: Fleet,
    nodes: str | Sequence[str] | None,
    options: Mapping[str, object],
    change: ChangeOptions | None = None,
) -> Any:
    """Return the report of *task* without printing it. With *change*, plan or run the procedure that it returns.

    *cluster* provides the inventory and the cluster's name, and also the targets if ``-H`` selected them and *nodes*
    is None. The task gets new connections, which are closed afterwards.
    """
    arguments = _arguments(task, options)
    refuse_placeholders(arguments | ({"accept": change.accept} if change else {}))
    fleet = _fleet(task, cluster, nodes)
    try:
        require_allowed(task, fleet, arguments, plan=change is not None and change.plan)
        result = task.body(FleetContext(Config(lazy=True), fleet, ChildCommands(tasks)), **arguments)
        if change is not None:
            change = replace(change, unattended=task.unattended, schedule=arguments.get("label") or "")
            result = dispatch_change(fleet, result, change)
        assert not isinstance(result, Iterator)
        return result
    finally:
        fleet.close()


def _fleet(task: TaskDefinition, cluster: Fleet, nodes: str | Sequence[str] | None) -> Fleet:
    assert cluster.inventory is not None
    if nodes is None and cluster.named and task.targets not in (Targets.NONE, Targets.CLUSTERS):
        nodes = [entry.name for entry in cluster.targets]
    hosts = nodes if nodes is None or isinstance(nodes, str) else ",".join(nodes)
    base = empty_fleet(cluster.environment)
    if task.targets is Targets.NONE:
        if hosts is not None:
            raise UsageError(f"{task.path} does not act on nodes", hint="omit nodes")
        return base
    base = replace(
        base, inventory=with_default_cluster(cluster.inventory, cluster.cluster), passphrase=cluster.passphrase
    )
    fleet = fleet_for_task(base, task, Selection(hosts=hosts))
    if fleet.cluster not in ("", cluster.cluster):
        fleet.close()
        raise UsageError(f"the selected nodes belong to cluster {fleet.cluster}, not {cluster.cluster}")
    return fleet


def _arguments(task: TaskDefinition, options: Mapping[str, object]) -> dict[str, Any]:
    """Return the keyword arguments of the task's function, with the types that the command line would pass."""
    parameters = task.argspec(task.body).parameters
    name = task.path
    arguments: dict[str, Any] = {option: [] for option in task.iterable}
    for option, value in options.items():
        if option not in parameters:
            raise UsageError(f"{name} has no option {option!r}", hint=f"its options: {', '.join(parameters) or 'none'}")
        if option in _ENDLESS_OPTIONS and value:
            raise UsageError(f"{name}: the option {option!r} is only available on the command line")
        if value is None:
            continue
        is_flag = isinstance(parameters[option].default, bool)
        if is_flag != isinstance(value, bool):
            raise UsageError(f"{name}: {option} must be {'True or False' if is_flag else 'text'}, not {value!r}")
        texts = [str(item) for item in (value if isinstance(value, list | tuple) else [value])]
        arguments[option] = value if is_flag else texts if option in task.iterable else ",".join(texts)
    required = [option for option, parameter in parameters.items() if parameter.default is Parameter.empty]
    if missing := [option for option in required if option not in arguments]:
        raise UsageError(f"{name} requires {' and '.join(missing)}")
    task.reject_empty_options(arguments)
    validate_arguments(arguments)
    return arguments
