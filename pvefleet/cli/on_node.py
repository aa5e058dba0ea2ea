"""Fleets that need no SSH library: the local node alone, a recording, or no nodes at all.

Every command imports this module before it connects, so facts and parsers are imported only where they are used.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.scope import LOCAL_SETTING, Targets
from pvefleet.cli.task_definition import TaskDefinition
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Unreachable, UnreachableReason, UsageError
from pvefleet.core.formatting import span
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import Node
from pvefleet.core.node_name import node_name, same_host
from pvefleet.core.program import NAME, PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.environment import Environment, current_environment, expand_path, with_node_state

if TYPE_CHECKING:
    from pvefleet.facts.replay.recording import RecordedOptions

_WORKSTATION_PROGRAM = "fab" if PROGRAM in ("fab", "inv", "invoke", "python3 -m invoke") else NAME
"""The program that connects over SSH, for an operator who started the one that runs tasks locally."""


def context_on_node(
    context: Any, task: TaskDefinition, source_options: Mapping[str, Any], node: str = ""
) -> FleetContext:
    """Return the context of a task that ``inv`` started on a node. Refuse if it would run on the wrong host.

    *node* is the target named on the command line. For *source_options*, see :func:`recorded_fleet`.
    """
    if not context.config.get(LOCAL_SETTING, False):
        raise UsageError(
            f"cannot run {task.name}: Fabric did not load pvefleet's executor, so commands would run on the wrong host",
            hint="start Fabric in the directory that contains fabric.yaml, or pass -r DIRECTORY",
        )
    environment = current_environment()
    if recorded := recorded_fleet(environment, source_options):
        return FleetContext(context.config, recorded)
    if task.targets is Targets.NONE:
        return FleetContext(context.config, empty_fleet(environment))
    return FleetContext(context.config, local_node_fleet(environment, task, node))


def node_environment(environment: Environment, task: TaskDefinition) -> Environment:
    """Return *environment* with a node's state directory. Raise UsageError if this host is not a Proxmox VE node."""
    if not environment.has_program("pvecm"):
        raise UsageError(
            "cannot run the command locally: this host is not a Proxmox VE node (pvecm was not found)",
            hint=f"to connect to the nodes over SSH: {_WORKSTATION_PROGRAM} {task.path}",
        )
    return with_node_state(environment)


def local_node_fleet(environment: Environment, task: TaskDefinition, named: str = "") -> Fleet:
    """Return the fleet of the local node. *named* holds the targets named on the command line.

    Raises:
        UsageError: this host is not a node, the target is another node, or *task* needs more than one node's view.
    """
    environment = node_environment(environment, task)
    path = task.path
    if not (task.local or task.single_node):
        hint = f"run it from a workstation: {_WORKSTATION_PROGRAM} -H NODE {path}"
        raise UsageError(f"{path} requires SSH access to the nodes", hint=hint)
    from pvefleet.transport.local import LocalNode

    name = node_name(environment.hostname())
    if any(not same_host(node.strip(), name) for node in named.split(",") if named):
        hint = f"run it from a workstation: {_WORKSTATION_PROGRAM} {path}"
        raise UsageError(f"cannot act on {named}: this command only uses the local node, {name}", hint=hint)
    if task.targets in (Targets.ONE, Targets.NAMED) and not named:
        raise UsageError(
            f"{path} requires a node name",
            hint=pvefleet_step("", TaskCall(path, name), condition="for example"),
        )
    node = LocalNode(name)
    if task.single_node:
        # A guest selector refers only to the local node's guests.
        fleet = single_node_fleet(environment, node, named=bool(named) or "guests" in task.positional_names)
        return replace(fleet, is_for_report=task.records)
    entry = NodeEntry(name=name, pve_name=name, cluster="", endpoint=Endpoint("localhost", 0))
    return Fleet(environment, "", (entry,), (entry,), (node,), Policy(), here=name, is_for_report=task.records)


def recorded_fleet(environment: Environment, options: Mapping[str, Any]) -> Fleet | None:
    """Return the fleet for ``--replay`` or ``--offline`` in a task's *options*, or None if neither is given."""
    if not options.get("offline"):
        return replay_fleet(environment, Path(options["replay"])) if options.get("replay") else None
    if other := next((name for name in ("replay", "record", "watch") if options.get(name)), ""):
        raise UsageError(f"--offline cannot be combined with --{other}", hint=f"omit --{other}")
    from pvefleet.cli.views.present import present_note
    from pvefleet.facts.replay import offline

    path = expand_path(options["offline"])
    raw_facts, request, description = offline.load(path)
    if raw_facts.is_config_only:
        saved_copy = replace(raw_facts.saved_copy, path=str(path), has_inventory=_knows_nodes(environment))
        raw_facts = replace(raw_facts, saved_copy=saved_copy)
    age = environment.clock() - datetime.fromisoformat(raw_facts.taken_at).timestamp()
    present_note(f"offline: showing the {description}, {span(max(0.0, age))} old; no node is contacted")
    return replace(fleet_as_recorded(environment, request, path), offline=raw_facts)


def _knows_nodes(environment: Environment) -> bool:
    """Check that a live command would find its nodes, in hosts.toml or because this host is a node."""
    from pvefleet.transport.paths import hosts_toml_in_use

    try:
        file = hosts_toml_in_use(environment)
        return file.exists() if file else environment.has_program("pvecm")
    except (UsageError, OSError):
        return True  # The live command explains why it cannot use the file.


def replay_fleet(environment: Environment, directory: Path) -> Fleet:
    """Return a fleet without connections that reads a recording, with the targets and inventory recorded in it."""
    from pvefleet.facts.replay.recording import recorded_options

    return fleet_as_recorded(environment, recorded_options(directory), directory)


def fleet_as_recorded(environment: Environment, request: RecordedOptions, directory: Path) -> Fleet:
    """Return a fleet that reads the recording in *directory*, with the settings of *request*."""
    entries = tuple(NodeEntry(name, pve_name, "", Endpoint("", 0)) for name, pve_name in request.nodes)
    targets = tuple(entry for entry in entries if not request.named or entry.name in request.named)
    policy = Policy(rpo_seconds=request.rpo_seconds, **asdict(request.objectives))
    return Fleet(environment, "", targets, entries, (), policy, named=bool(request.named), replay=directory)


def empty_fleet(environment: Environment) -> Fleet:
    """Return a fleet without nodes, for a task that needs none."""
    return Fleet(environment, "", (), (), (), Policy())


def single_node_fleet(environment: Environment, node: Node, *, named: bool) -> Fleet:
    """Return a fleet of *node* and the other nodes in its corosync.conf.

    The other nodes count as unreachable, so a gate that depends on them is not met. The target is *node* alone if
    *named* is true, otherwise the whole cluster.
    """
    from pvefleet.cli.node_inventory import read_local_cluster

    local_cluster = read_local_cluster(node)
    cluster, entries = local_cluster.name, sorted(local_cluster.nodes, key=lambda entry: entry.name != node.name)
    connections = {entry.name: _uncontacted_node(entry.name, node.name) for entry in entries[1:]} | {node.name: node}

    def open_nodes(selected: Sequence[NodeEntry]) -> tuple[Node, ...]:
        return tuple(connections[entry.name] for entry in selected)

    return Fleet(
        environment,
        cluster,
        targets=tuple(entries[:1] if named else entries),
        entries=tuple(entries),
        nodes=open_nodes(entries),
        policy=Policy(),
        named=named,
        _open=open_nodes,
    )


def _uncontacted_node(name: str, local_name: str) -> Node:
    from pvefleet.cli.skipped_node import SkippedNode

    message = f"{name} was not contacted: this command only uses the local node, {local_name}"
    return SkippedNode(name, Unreachable(name, message, reason=UnreachableReason.NOT_TRIED))
