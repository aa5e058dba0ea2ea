"""Build the fleet of a task from the inventory and the selected nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.scope import Targets, choose_targets, with_unlisted_nodes
from pvefleet.cli.task_definition import TaskDefinition, usage_line
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import MAX_TIMEOUT_SECONDS, ClusterEntry, NodeEntry
from pvefleet.core.node import Node
from pvefleet.transport.environment import expand_path
from pvefleet.transport.waiting import WaitTracker


@dataclass(frozen=True, slots=True)
class Selection:
    """The nodes that a task acts on, and the connection options that override hosts.toml.

    Attributes:
        hosts: the value of ``-H``, or None.
        nodes: the task's node arguments, comma-separated.
        identity: the value of ``-i``, or None. It overrides hosts.toml, as it overrides ssh_config for ssh.
        connect_seconds: the value of ``--connect-timeout``, or None.
        remainder: the text after ``--``.
    """

    hosts: str | None = None
    nodes: str = ""
    identity: str | None = None
    connect_seconds: int | None = None
    remainder: str = ""


def fleet_for_task(base: Fleet, task: TaskDefinition, selection: Selection) -> Fleet:
    """Return the fleet that *task* acts on. *base* provides the inventory and environment, and has no nodes yet."""
    assert base.inventory is not None
    if task.targets is not Targets.CLUSTERS:
        return _cluster_fleet(base, task, selection)
    if selection.hosts:
        raise UsageError(f"{task.path} always covers all clusters", hint="omit -H")
    selections = (replace(selection, hosts=f"@{cluster.name}", nodes="") for cluster in base.inventory.clusters)
    return replace(base, clusters=tuple(_cluster_fleet(base, task, each) for each in selections))


def _cluster_fleet(base: Fleet, task: TaskDefinition, selection: Selection) -> Fleet:
    """Return the fleet of the one cluster that *selection* refers to."""
    from pvefleet.transport.node_selection import select_nodes

    assert base.inventory is not None
    inventory, hosts = base.inventory, selection.hosts
    unlisted_names: tuple[str, ...] = ()
    named = selection.nodes or hosts
    whole_cluster = next((cluster.name for cluster in inventory.clusters if hosts == f"@{cluster.name}"), "")
    if task.allow_unlisted:
        inventory, unlisted_names = with_unlisted_nodes(inventory, named or "", whole_cluster)
    # A task that requires a node name may be destructive, so no similar name is suggested after a typo.
    by_name = partial(select_nodes, guess=task.targets is Targets.ANY)
    cluster, chosen = choose_targets(inventory, named, task.targets, usage_line(task), by_name)
    # -H @CLUSTER only selects the cluster, if the task also has node arguments.
    hosts = None if whole_cluster == cluster.name else hosts
    if selection.nodes and hosts and set(by_name(inventory, hosts.split(","))) != set(chosen):
        message = f"{task.path}: the node arguments {selection.nodes} conflict with -H {hosts}"
        raise UsageError(message, hint="give the nodes either as arguments or with -H")
    fleet = _connected_fleet(replace(base, inventory=inventory), task, selection, cluster, unlisted_names)
    targets = tuple(next(entry for entry in fleet.entries if entry.name == target.name) for target in chosen)

    def open_cluster(name: str) -> Fleet:
        other = next(listed for listed in inventory.clusters if listed.name == name)
        return _connected_fleet(replace(base, inventory=inventory), task, selection, other, ())

    return replace(fleet, targets=targets, named=bool(named), is_for_report=task.records, _open_cluster=open_cluster)


def _connected_fleet(
    base: Fleet, task: TaskDefinition, selection: Selection, cluster: ClusterEntry, unlisted_names: Sequence[str]
) -> Fleet:
    """Return the fleet that has all nodes of *cluster* as its targets."""
    assert base.inventory is not None
    inventory, cluster = base.inventory, _with_overrides(cluster, selection)
    if any(entry.openssh for entry in cluster.nodes):
        from pvefleet.transport.ssh.user_config import resolve_entries

        cluster = replace(cluster, nodes=resolve_entries(cluster.nodes))
    entries, policy = cluster.nodes, cluster.policy
    clusters = tuple(cluster if other.name == cluster.name else other for other in inventory.clusters)
    inventory = replace(inventory, clusters=clusters)
    listed = tuple(entry for entry in entries if entry.name not in unlisted_names)

    def open_nodes(selected: Sequence[NodeEntry], *, preconnect: bool = False) -> tuple[Node, ...]:
        if base.origin_node:
            from pvefleet.transport.ssh.system_node import SystemSshNode

            timeout = policy.connect_seconds
            return tuple(SystemSshNode(entry, inventory, timeout, sudo=not task.as_login) for entry in selected)
        from pvefleet.transport.ssh.connect import ssh_nodes

        nodes = ssh_nodes(selected, inventory, passphrase=base.passphrase, peers=listed, sudo=not task.as_login)
        for node in nodes[: policy.parallel] if preconnect else ():
            node.connect_in_background()
        return nodes

    nodes = open_nodes(listed, preconnect=task.preconnect) if task.connects else ()
    if base.origin_node:
        from pvefleet.transport.local import LocalNode

        nodes = tuple(LocalNode(node.name) if node.name == base.origin_node else node for node in nodes)
    if unlisted_names:
        from pvefleet.cli.skipped_node import unlisted_node

        nodes += tuple(map(unlisted_node, unlisted_names))

    return replace(
        base,
        cluster=cluster.name,
        targets=entries,
        entries=entries,
        nodes=nodes,
        policy=policy,
        inventory=inventory,
        remainder=selection.remainder,
        waits=WaitTracker([node.name for node in nodes] if task.preconnect else ()),
        _open=open_nodes,
        _others={},
    )


def _with_overrides(cluster: ClusterEntry, selection: Selection) -> ClusterEntry:
    """Return *cluster* with the identity file and the connection timeout of *selection*."""
    if selection.identity is not None:
        identity = expand_path(selection.identity)
        cluster = replace(cluster, nodes=tuple(replace(entry, identity=identity) for entry in cluster.nodes))
    if seconds := selection.connect_seconds:
        if not 0 < seconds <= MAX_TIMEOUT_SECONDS:
            raise UsageError(f"--connect-timeout must be between 1 and {MAX_TIMEOUT_SECONDS} seconds, not {seconds}")
        cluster = replace(cluster, policy=replace(cluster.policy, connect_seconds=float(seconds)))
    return cluster
