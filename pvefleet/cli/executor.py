"""The executor: it calls each task once, however many nodes ``-H`` selects.

A task gets pvefleet's own connections, with strict host key checks, or runs on the local node. Stock ``fab`` finds this
class through fabric.yaml. It extends Invoke's executor, not Fabric's, so that a node needs no SSH library.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import Any

from invoke.exceptions import Exit
from invoke.executor import Executor
from invoke.tasks import Call, Task

from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.error_output import exit_after_error
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.fleet_builder import Selection, fleet_for_task
from pvefleet.cli.on_node import empty_fleet, local_node_fleet, node_environment, recorded_fleet
from pvefleet.cli.scope import CLUSTER_VARIABLE, LOCAL_SETTING, Targets, with_default_cluster
from pvefleet.cli.task_definition import NODE_ARGUMENT, TaskDefinition, validate_arguments
from pvefleet.cli.views.ending import set_exit_code
from pvefleet.core.advice import suggest
from pvefleet.core.errors import ExitCode, PvefleetError, UsageError, worst_exit
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.environment import Environment, current_environment, expand_path
from pvefleet.transport.local_failure import resource_failure
from pvefleet.transport.paths import require_hosts_toml


class FleetCall(Call):
    """A call of a pvefleet task, with the fleet that it acts on."""

    fleet: Fleet
    commands: ChildCommands

    def make_context(self, config: Any, **_more: Any) -> FleetContext:
        """Return the task's context. The additional arguments of newer Invoke versions are not needed."""
        return FleetContext(config, self.fleet, self.commands)


def _takes_command(call: Call) -> bool:
    """Return whether the task runs the command that follows ``--``."""
    return call.task.as_login if isinstance(call.task, TaskDefinition) else call.called_as == "lab.exec"


class FleetExecutor(Executor):
    """Resolves ``-H`` through hosts.toml before any connection is made, and combines the exit codes."""

    core: Any

    def execute(self, *tasks: Any) -> dict[Task[Any], Any]:
        """Run the tasks in order and exit with the worst of their exit codes."""
        try:
            results = self._execute(*tasks)
        except Exit as ended:
            set_exit_code(int(ended.code))
            raise
        except KeyboardInterrupt:
            set_exit_code(ExitCode.INTERRUPTED)
            raise
        set_exit_code(ExitCode.OK)
        return results

    def _execute(self, *tasks: Any) -> dict[Task[Any], Any]:
        try:
            results: dict[Task[Any], Any] = super().execute(*tasks)
        except PvefleetError as error:
            raise exit_after_error(error) from error
        except (OSError, MemoryError, RuntimeError) as error:
            if (failure := resource_failure(error)) is None:
                raise
            raise exit_after_error(failure) from error
        code = worst_exit([result for result in results.values() if isinstance(result, ExitCode)])
        if code:
            raise Exit(code=int(code))
        return results

    def expand_calls(self, calls: list[Any]) -> list[Call]:
        """Return one call per task. A plain Invoke task runs locally and does not accept ``-H``."""
        hosts = self.core[0].args.hosts.value
        if self.config.run.dry:
            raise UsageError("--dry is not supported", hint="to preview a change, use --plan or --dry-run")
        command = self.core.remainder
        if command and not any(map(_takes_command, calls)):
            remote_command = sys.argv[sys.argv.index("--") + 1 :] if "--" in sys.argv else [command]
            task = TaskCall("cluster.exec").on(hosts) if hosts else TaskCall("cluster.exec NODE")
            raise UsageError("a command after -- requires cluster.exec", hint=suggest(task.plus("--", *remote_command)))
        expanded = []
        for call in calls:
            validate_arguments({**call.kwargs, "hosts": hosts, "command": call.kwargs.get("command") or command})
            if not isinstance(call.task, TaskDefinition):
                if hosts:
                    raise UsageError(f"{call.task.name} runs locally and does not accept -H")
                expanded.append(call)
                continue
            fleet_call = call.clone(into=FleetCall)
            fleet_call.commands = self._child_commands()
            call.task.check_required_options(call.kwargs)
            replay = next((name for name in ("replay", "offline") if call.task.records and call.kwargs.get(name)), "")
            if call.task.targets is Targets.NONE:
                if hosts:
                    raise UsageError(f"{call.task.path} does not act on nodes", hint="omit -H")
                fleet_call.fleet = empty_fleet(current_environment())
            else:
                nodes = call.kwargs[NODE_ARGUMENT] if call.task.takes_node_argument else ""
                if call.task.as_login and "command" in call.kwargs and not (command or call.kwargs["command"]):
                    hint = suggest(self._with_separator(call.task, hosts, nodes.split(",")))
                    raise UsageError("the command to run on the nodes must follow --", hint=hint)
                if replay and (hosts or nodes):
                    message = f"cannot select nodes with --{replay}: the recording determines which nodes are shown"
                    raise UsageError(message, hint=f"omit {'-H' if hosts else nodes}")
                fleet_call.fleet = (replay and recorded_fleet(current_environment(), call.kwargs)) or self._build_fleet(
                    call.task, hosts, nodes
                )
            expanded.append(fleet_call)
        return expanded

    def _with_separator(self, task: TaskDefinition, hosts: str | None, arguments: list[str]) -> TaskCall:
        """Return the command line with ``--`` in front of the first argument that is no node."""
        nodes = list(takewhile(lambda name: self._is_node(task, name), arguments))
        command = arguments[len(nodes) :] or ["COMMAND"]
        return TaskCall(task.path, *(nodes or [hosts or "NODE"]), "--", *command)

    def _is_node(self, task: TaskDefinition, name: str) -> bool:
        try:
            self._build_fleet(task, None, name).close()
        except UsageError:
            return False
        return bool(name)

    def dedupe(self, calls: list[Call]) -> list[Call]:
        """Keep every call: a task that is named twice runs twice."""
        return calls

    def _child_commands(self) -> ChildCommands:
        """Return the runner for child commands, with the connection options of this command line."""
        arguments, on_node = self.core[0].args, self.config.get(LOCAL_SETTING, False)
        options = [f"--identity={expand_path(path).absolute()}" for path in arguments.identity.value or ()]
        options += [f"--connect-timeout={seconds}"] if (seconds := arguments["connect-timeout"].value) else []
        return ChildCommands(self.collection, tuple(options), on_node=on_node)

    def _build_fleet(self, task: TaskDefinition, hosts: str | None, nodes: str) -> Fleet:
        environment, stands_on = current_environment(), ""
        arguments = self.core[0].args
        if not self.config.get(LOCAL_SETTING, False):
            from pvefleet.transport.inventory import load_inventory

            inventory = load_inventory(require_hosts_toml(environment))
        elif arguments.alone.value:
            return local_node_fleet(environment, task, nodes or hosts or "")
        else:
            from pvefleet.cli.node_inventory import node_inventory

            environment = node_environment(environment, task)
            inventory, stands_on = node_inventory(environment)
        inventory = with_default_cluster(inventory, environment.variables.get(CLUSTER_VARIABLE, ""))
        passphrase = cache(_passphrase_provider(self.config, environment))
        base = replace(empty_fleet(environment), inventory=inventory, origin_node=stands_on, passphrase=passphrase)
        selection = Selection(
            hosts=hosts,
            nodes=nodes,
            identity=arguments.identity.value[0] if arguments.identity.value else None,
            connect_seconds=arguments["connect-timeout"].value,
            remainder=self.core.remainder,
        )
        return fleet_for_task(base, task, selection)


def _passphrase_provider(config: Any, environment: Environment) -> Callable[[Path], str | None]:
    """Return a function that provides a private key's passphrase, from Fabric's settings or from a prompt."""

    def passphrase(path: Path) -> str | None:
        from pvefleet.cli.views.prompt import ask_passphrase

        given = config.connect_kwargs.get("passphrase")
        return ask_passphrase(path, is_interactive=environment.interactive) if given is None else str(given)

    return passphrase
