"""Fleets that need no SSH library: the local node alone, a recording, or no nodes at all."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pvefleet.app.context import FleetContext
from pvefleet.app.scope import LOCAL, Targets
from pvefleet.app.task_definition import TaskDefinition
from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import span
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node_name import node_name, same_host
from pvefleet.core.program import NAME, PROGRAM
from pvefleet.fleet.environment import Environment, current, with_node_state
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.places import typed_path

if TYPE_CHECKING:
    from pvefleet.facts.recording import Asked

_WORKSTATION_PROGRAM = "fab" if PROGRAM in ("fab", "inv", "invoke", "python3 -m invoke") else NAME
"""The program that connects over SSH, for an operator who started the one that runs tasks locally."""

ACTS_ALONE = frozenset(
    {
        "cluster.expected",
        "cluster.reset",
        "guest.failover",
        "run.clean",
        "run.list",
        "run.pause",
        "run.resume",
        "run.show",
        "run.undo",
        "snapshot.create",
        "snapshot.delete",
        "snapshot.prune",
        "snapshot.rollback",
        "snapshot.unlock",
    }
)
"""The changes that one node may start by itself. The gates still decide: facts that were not read never meet a gate."""


def context_on_node(context: Any, task: TaskDefinition, files: Mapping[str, Any], node: str = "") -> FleetContext:
    """Return the context of a task that ``inv`` started on a node. Refuse if it would run on the wrong host.

    *node* is the target named on the command line. For *files*, see :func:`from_files`.
    """
    if not context.config.get(LOCAL, False):
        raise UsageError(
            f"cannot run {task.name}: Fabric did not load pvefleet's executor, so commands would run on the wrong host",
            hint="start Fabric in the directory that contains fabric.yaml, or pass -r DIRECTORY",
        )
    environment = current()
    if recorded := from_files(environment, files):
        return FleetContext(context.config, recorded)
    if task.targets is Targets.NONE:
        return FleetContext(context.config, without_nodes(environment))
    return FleetContext(context.config, this_node(environment, task, node))


def of_a_node(environment: Environment, task: TaskDefinition) -> Environment:
    """Return *environment* with a node's state directory. Raise UsageError if this host is not a Proxmox VE node."""
    if not environment.executable("pvecm"):
        raise UsageError(
            "cannot run the command locally: this host is not a Proxmox VE node (pvecm was not found)",
            hint=f"to connect to the nodes over SSH: {_WORKSTATION_PROGRAM} {task.path}",
        )
    return with_node_state(environment)


def this_node(environment: Environment, task: TaskDefinition, named: str = "") -> Fleet:
    """Return the fleet of the local node. *named* holds the targets named on the command line.

    Raises:
        UsageError: this host is not a node, the target is another node, or *task* needs more than one node's view.
    """
    environment = of_a_node(environment, task)
    path = task.path
    if not task.local and path not in ACTS_ALONE:
        hint = f"run it from a workstation: {_WORKSTATION_PROGRAM} -H NODE {path}"
        raise UsageError(f"{path} requires SSH access to the nodes", hint=hint)
    from pvefleet.fleet.local import LocalNode

    name = node_name(environment.hostname())
    if any(not same_host(node.strip(), name) for node in named.split(",") if named):
        hint = f"run it from a workstation: {_WORKSTATION_PROGRAM} {path}"
        raise UsageError(f"cannot act on {named}: this command only uses the local node, {name}", hint=hint)
    if task.targets in (Targets.ONE, Targets.NAMED) and not named:
        raise UsageError(f"{path} requires a node name", hint=f"for example: {PROGRAM} {path} {name}")
    node = LocalNode(name)
    if path in ACTS_ALONE:
        from pvefleet.app.acting_alone import acting_alone

        # A guest selector refers only to the local node's guests.
        return acting_alone(environment, node, named=bool(named) or "guests" in task.places)
    entry = NodeEntry(name=name, pve_name=name, cluster="", endpoint=Endpoint("localhost", 0))
    return Fleet(environment, "", (entry,), (entry,), (node,), Policy(), here=name)


def from_files(environment: Environment, options: Mapping[str, Any]) -> Fleet | None:
    """Return the fleet for ``--replay`` or ``--offline`` in a task's *options*, or None if neither is given."""
    if not options.get("offline"):
        return replayed(environment, Path(options["replay"])) if options.get("replay") else None
    if other := next((name for name in ("replay", "record", "watch") if options.get(name)), ""):
        raise UsageError(f"--offline cannot be combined with --{other}", hint=f"omit --{other}")
    from pvefleet.facts import offline
    from pvefleet.views.present import present_aside

    path = typed_path(options["offline"])
    raw_facts, request, description = offline.load(path)
    age = environment.clock() - datetime.fromisoformat(raw_facts.taken_at).timestamp()
    present_aside(f"offline: showing the {description}, {span(max(0.0, age))} old; no node is contacted")
    return replace(_as_then(environment, request, path), offline=raw_facts)


def replayed(environment: Environment, folder: Path) -> Fleet:
    """Return a fleet without connections that reads a recording, with the targets and inventory recorded in it."""
    from pvefleet.facts.recording import asked

    return _as_then(environment, asked(folder), folder)


def _as_then(environment: Environment, then: Asked, folder: Path) -> Fleet:
    entries = tuple(NodeEntry(name, pve_name, "", Endpoint("", 0)) for name, pve_name in then.nodes)
    targets = tuple(entry for entry in entries if not then.named or entry.name in then.named)
    policy = Policy(rpo_seconds=then.rpo_seconds)
    return Fleet(environment, "", targets, entries, (), policy, named=bool(then.named), replay=folder)


def without_nodes(environment: Environment) -> Fleet:
    """Return a fleet without nodes, for a task that needs none."""
    return Fleet(environment, "", (), (), (), Policy())
