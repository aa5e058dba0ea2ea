"""The public Python API. With :mod:`pvefleet.parsers`, it is the only part of the package that is kept stable.

Importing this module changes neither the standard streams, signal handlers, the exit path nor ``sys.path``.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, cast, overload

if sys.platform == "win32":
    raise ImportError("pvefleet does not run on Windows; run it in WSL, which you install with: wsl --install")

from invoke import Collection, Task

import pvefleet.parsers  # noqa: F401 - must come first: the other modules import the package that it loads
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.library import call_task, find_task
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.operator_task import OperatorTask, mount_tasks
from pvefleet.cli.scope import CLUSTER_VARIABLE, default_cluster, with_default_cluster
from pvefleet.core.errors import ExitCode, PvefleetError, Refused, UsageError
from pvefleet.engine.reports.run_list import RunListReport
from pvefleet.engine.reports.runs import PlanReport, RunReport
from pvefleet.features.access.shell.report import ExecReport
from pvefleet.transport.bundled import import_bundled
from pvefleet.transport.environment import current_environment
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.paths import require_hosts_toml

if TYPE_CHECKING:
    from pvefleet.features.guests.report import GuestListReport
    from pvefleet.features.ha.report import HaReport
    from pvefleet.features.replication.report import ReplicationReport
    from pvefleet.features.snapshots.report import SnapshotListReport
    from pvefleet.features.status.check_report import CheckReport
    from pvefleet.features.status.report import StatusReport

__all__ = [
    "Cluster",
    "ExecReport",
    "ExitCode",
    "PlanReport",
    "PvefleetError",
    "Refused",
    "RunReport",
    "UsageError",
    "mount",
    "open_inventory",
    "task",
]

_Nodes = str | Sequence[str] | None


class Cluster:
    """One cluster of an inventory. Get it from :func:`open_inventory`, or as the first argument of a :func:`task`.

    Each method opens its own connections and closes them before it returns. *command* is a command's name, such as
    ``"node.drain"``, and *options* are its arguments and options, with underscores for hyphens. *nodes* takes names and
    ``@groups``, like ``-H``. Expected errors raise :class:`PvefleetError`.

    Attributes:
        name: the cluster's name in hosts.toml.
        nodes: the names of the nodes that ``-H`` selected, or of all nodes.
    """

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self.name: str = fleet.cluster
        self.nodes: tuple[str, ...] = tuple(entry.name for entry in fleet.targets)

    def run(self, shell_command: str, *, nodes: _Nodes = None, timeout: float | None = None) -> ExecReport:
        """Run *shell_command* with /bin/sh on *nodes* (default: :attr:`nodes`) in parallel, like ``cluster.exec``.

        A non-zero exit status or an unreachable node is reported in the result, not raised.
        """
        options = {"command": shell_command, "timeout": "" if timeout is None else timeout}
        selected = self.nodes if nodes is None else nodes
        return cast(ExecReport, call_task(_tasks(), _tasks()["cluster.exec"], self._fleet, selected, options))

    @overload
    def report(self, command: Literal["cluster.status"], /, **options: object) -> StatusReport: ...
    @overload
    def report(self, command: Literal["cluster.check"], /, **options: object) -> CheckReport: ...
    @overload
    def report(self, command: Literal["guest.list"], /, **options: object) -> GuestListReport: ...
    @overload
    def report(self, command: Literal["ha.status"], /, **options: object) -> HaReport: ...
    @overload
    def report(self, command: Literal["replication.status"], /, **options: object) -> ReplicationReport: ...
    @overload
    def report(self, command: Literal["snapshot.list"], /, **options: object) -> SnapshotListReport: ...
    @overload
    def report(self, command: Literal["run.list"], /, **options: object) -> RunListReport: ...
    @overload
    def report(self, command: str, /, **options: object) -> Any: ...
    def report(self, command: str, /, *, nodes: Any = None, **options: object) -> Any:
        """Return the report of a read-only *command*: the frozen dataclass that ``--json`` prints."""
        return call_task(_tasks(), find_task(_tasks(), command, change=False), self._fleet, nodes, options)

    def plan(
        self, command: str, /, *, nodes: _Nodes = None, accept: Sequence[str] = (), **options: object
    ) -> PlanReport:
        """Return the plan of the change *command*, like ``--plan``. A plan that would be refused has ``refusals``."""
        change = ChangeOptions(plan=True, accept=_as_tuple(accept), quiet=True)
        definition = find_task(_tasks(), command, change=True)
        return cast(PlanReport, call_task(_tasks(), definition, self._fleet, nodes, options, change))

    def apply(
        self, command: str, /, *, nodes: _Nodes = None, accept: Sequence[str] = (), confirm: str = "", **options: object
    ) -> RunReport | PlanReport:
        """Plan and run the change *command*, like ``--yes``. Return the empty plan if there is nothing to do.

        A run that stops midway is returned, not raised: check its ``exit_code``.

        Raises:
            Refused: a pre-check failed, or *confirm* is not the plan's confirmation text. Nothing was changed.
        """
        change = ChangeOptions(yes=True, confirm=confirm, accept=_as_tuple(accept), quiet=True)
        definition = find_task(_tasks(), command, change=True)
        return cast(RunReport | PlanReport, call_task(_tasks(), definition, self._fleet, nodes, options, change))


def open_inventory(
    path: str | os.PathLike[str] | None = None, *, cluster: str = "", passphrase: str | None = None
) -> Cluster:
    """Read hosts.toml and return one of its clusters. No node is contacted, and the cluster never prompts.

    Args:
        path: the inventory; by default, the file that the command line would use.
        cluster: the cluster's name; by default ``PVEFLEET_CLUSTER``, or else the inventory's default cluster.
        passphrase: the passphrase of the SSH private key, if the key is not in ssh-agent.
    """
    environment = replace(current_environment(), interactive=False)
    inventory = load_inventory(require_hosts_toml(environment) if path is None else Path(path).absolute())
    if cluster and cluster not in (names := [entry.name for entry in inventory.clusters]):
        raise UsageError(f"no cluster named {cluster} in {inventory.path}", hint=f"known clusters: {', '.join(names)}")
    inventory = with_default_cluster(inventory, cluster or environment.variables.get(CLUSTER_VARIABLE, ""))
    selected = default_cluster(inventory)
    fleet = replace(empty_fleet(environment), inventory=inventory, passphrase=lambda _key: passphrase)
    return Cluster(replace(fleet, cluster=selected.name, targets=selected.nodes))


def task(function: Callable[..., object]) -> Task[Any]:
    """Make *function* a Fabric task that is called once, with a :class:`Cluster` as its first argument.

    The other parameters become the task's arguments and options. If *function* returns an :class:`ExitCode`, Fabric
    exits with it; any other return value is ignored.
    """
    return OperatorTask(function, Cluster)


def mount(*tasks: Task[Any] | Collection) -> Collection:
    """Return a collection of pvefleet's tasks and *tasks*. Assign it to ``ns`` in a fabfile."""
    return mount_tasks(_tasks(), tasks)


def _tasks() -> Collection:
    # The name `fabfile` belongs to the operator's own file.
    return cast(Collection, import_bundled("fabfile", "pvefleet.fabfile").ns)


def _as_tuple(values: Sequence[str]) -> tuple[str, ...]:
    return (values,) if isinstance(values, str) else tuple(values)
