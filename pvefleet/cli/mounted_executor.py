"""The executor for an operator's own fabfile, which can also contain plain Fabric tasks."""

from __future__ import annotations

from typing import Any

import fabric
from invoke import Task

from pvefleet.cli.error_output import exit_after_error
from pvefleet.cli.executor import FleetExecutor
from pvefleet.cli.operator_task import OperatorTask
from pvefleet.cli.process import set_up_process
from pvefleet.cli.task_definition import TaskDefinition
from pvefleet.core.errors import UsageError


class MountedExecutor(FleetExecutor):
    """Runs pvefleet's tasks and those made with ``api.task``, and leaves plain Fabric tasks to Fabric."""

    def execute(self, *tasks: Any) -> dict[Task[Any], Any]:
        """Run the tasks. The process is only set up as in ``pvefleet`` if none of them is the operator's code."""
        selected = [call.task for call in self.normalize(tasks)]
        plain = [task for task in selected if not isinstance(task, TaskDefinition)]
        if plain and len(plain) == len(selected):
            results: dict[Task[Any], Any] = fabric.Executor(self.collection, self.config, self.core).execute(*tasks)
            return results
        if plain:
            # Fabric runs a task once for each host of -H, without hosts.toml and its pinned host keys.
            message = f"cannot run the Fabric task {plain[0].name} together with pvefleet tasks"
            raise exit_after_error(UsageError(message, hint="use a separate command line for each"))
        if any(isinstance(task, OperatorTask) for task in selected):
            return self._execute(*tasks)
        set_up_process()
        return super().execute(*tasks)
