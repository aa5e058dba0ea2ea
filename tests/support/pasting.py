"""Paste a pvefleet command into an in-memory cluster: the real parser, task and planner decide whether it is refused.

Changes are only planned, so the cluster stays as it is. Nothing here opens a connection.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

from invoke.config import Config

from fabfile import ns
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.context import FleetContext
from pvefleet.cli.evidence.liveness_monitor import LivenessMonitor
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.fleet_builder import Selection, fleet_for_task
from pvefleet.cli.on_node import empty_fleet
from pvefleet.cli.scope import Targets
from pvefleet.cli.task import dispatch_change
from pvefleet.cli.task_definition import NODE_ARGUMENT, validate_arguments
from pvefleet.core.errors import PvefleetError
from pvefleet.core.evidence import Proof
from pvefleet.core.finding import Finding
from pvefleet.core.inventory import ClusterEntry, Inventory, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.core.program import PROGRAM
from pvefleet.engine.guard import SET_ENVIRONMENT, list_runs_script
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum.qnetd import QnetdFacts, QnetdServer, QnetdSide
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.features.corosync.links_command import _PROBE as ADDRESS_PROBE
from pvefleet.features.runbooks.report import RunbookReport
from pvefleet.model.quorum.expected_votes import offline_nodes
from tests.support.entry_conditions import evaluate_condition
from tests.support.failover_stage import make_proof
from tests.support.fleets import NetworkedNode, WorldEnvironment, fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

WORKSTATION = "office"
_OPERATOR_VALUES = {"IP": "192.0.2.100", "MAIL": "ops@example.com", "TIME": "03:10"}
"""What the operator types for the placeholders that only the operator can fill in."""
_COMMON_OPTIONS = ("json", "html", "wide", "output", "record", "anonymize", "replay", "offline", "watch")
_CHANGE_OPTIONS = ("plan", "yes", "confirm", "accept", "apply")
_PLAN_THEMSELVES = frozenset({"cluster.start", "ha.recover", "runbook.run"})
"""Tasks that change the cluster and implement ``--plan`` in their own body."""
_OTHER_REPORTS = frozenset({"cluster.preflight", "explain", "replication.explain-schedule"})
"""Read-only tasks that a cluster model can answer, although they do not support recordings."""


class Depth(StrEnum):
    """How far a command can be tried in memory."""

    PLANNED = "planned"
    """The command is a change, and its plan is built."""
    READ = "read"
    """The command is read-only, and its report is built."""
    PARSED = "parsed"
    """The command needs real nodes, BMCs or run journals. Only its options and node names are checked."""


@dataclass(frozen=True, slots=True)
class Pasted:
    """The outcome of a pasted command.

    Attributes:
        refusals: why the command is refused, apart from risks that the operator can accept.
        findings: the findings of its plan or report.
    """

    depth: Depth
    refusals: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()


def refusals_for_command(world: World, command: str) -> tuple[str, ...]:
    """Return why *command* would be refused in *world*. A native command is never refused."""
    return paste(world, command).refusals if command.startswith(f"{PROGRAM} ") else ()


def depth_of(command: str) -> Depth:
    """Return how far the pvefleet *command* can be tried in memory."""
    name = _split(command)[1][0]
    if ns[name].changes or name in _PLAN_THEMSELVES:
        return Depth.PLANNED
    return Depth.READ if ns[name].reads or name in _OTHER_REPORTS else Depth.PARSED


def paste(world: World, command: str) -> Pasted:
    """Plan or run the pvefleet *command* in *world*.

    A node counts as confirmed down if it is unreachable and its corosync is not running. The QNetd server is ready.
    A test can set these attributes on the world:

    - ``policy``: the cluster's policy in hosts.toml.
    - ``inventory``: for each node name, the fields that differ in its hosts.toml entry.
    - ``qnetd_side``: the fields that differ in each node's view of the QNetd server.

    A :class:`tests.support.standby.SiteWorld` adds its other cluster to hosts.toml.
    """
    depth, tokens = depth_of(command), _split(command)[1]
    try:
        report = run_pasted_command(world, command)
    except PvefleetError as error:
        return Pasted(depth, (error.message,))
    reasons = _refusals_in(report)
    needs_lease = ns[tokens[0]].changes and "--plan" not in tokens
    if needs_lease and any(node[RUNS].or_none for node in world.facts(RUNS).nodes):
        reasons += ("another run holds the lease",)
    return Pasted(depth, reasons, tuple(getattr(report, "findings", ())))


def run_pasted_command(world: World, command: str) -> Any:
    """Return the plan or report of the pvefleet *command*, or raise its error. See :func:`paste`."""
    with task_result(world, command) as (fleet, result, accept):
        if not ns[_split(command)[1][0]].changes:
            return result
        return dispatch_change(fleet, result, ChangeOptions(plan=True, accept=accept, quiet=True))


@contextmanager
def task_result(world: World, command: str) -> Iterator[tuple[Fleet, Any, tuple[str, ...]]]:
    """Yield the command's fleet, the report or procedure that its task returns, and the values of ``--accept``."""
    hosts, tokens = _split(command)
    options = dict(ChildCommands(ns).parse(tokens))
    with in_memory_fleet(selected_world(world, command)) as base:
        fleet, result = _run_task(base, tokens[0], hosts, options, depth_of(command))
        yield fleet, result, tuple(options.get("accept") or ())


def selected_world(world: World, command: str) -> World:
    """Return the cluster on which *command* acts: *world*, unless ``-H`` names its other cluster."""
    other = getattr(world, "other", None)
    return other if other and _split(command)[0] == f"@{other.name}" else world


def _split(command: str) -> tuple[str | None, list[str]]:
    """Return the value of ``-H`` and the task's command line."""
    tokens = [_OPERATOR_VALUES.get(token, token) for token in shlex.split(command)[1:]]
    return (tokens[1], tokens[2:]) if tokens[0] == "-H" else (None, tokens)


def _refusals_in(report: object) -> tuple[str, ...]:
    if isinstance(report, RunbookReport):
        return (report.refusal,) if report.refusal else ()
    if not isinstance(report, PlanReport):
        return ()
    blocking = report.blocking_findings
    final = (f"{finding.code}: {finding.message}" for finding in blocking if not finding.acceptable)
    return (*final, *report.reasons[len(blocking) :])


def _run_task(base: Fleet, name: str, hosts: str | None, options: dict[str, Any], depth: Depth) -> tuple[Fleet, Any]:
    task = ns[name]
    validate_arguments(options)
    task.check_required_options(options)
    selection = Selection(hosts, options[NODE_ARGUMENT] if task.takes_node_argument else "")
    fleet = base if task.targets is Targets.NONE else fleet_for_task(base, task, selection)
    if depth is Depth.PARSED:
        return fleet, None
    consumed = {*_COMMON_OPTIONS, *(_CHANGE_OPTIONS if task.changes else ())}
    if task.takes_node_argument and not task._has_node_parameter:
        consumed.add(NODE_ARGUMENT)
    arguments = {option: value for option, value in options.items() if option not in consumed}
    if name in _PLAN_THEMSELVES:
        arguments["plan"] = True
    return fleet, task.body(FleetContext(Config(lazy=True), fleet, ChildCommands(ns)), **arguments)


def _entries(world: World) -> tuple[NodeEntry, ...]:
    """Return the nodes in hosts.toml."""
    overrides = getattr(world, "inventory", {})
    return tuple(replace(entry, **overrides.get(entry.name, {})) for entry in fleet_of(world).entries)


class _Node(NetworkedNode):
    def connect_in_background(self) -> None:
        pass

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        if self.world[self.name].unreachable is not None:
            # Only the facts script fails on an unreachable node.
            argv = ("sh",)
        elif argv[:2] == ("/bin/sh", "-c"):
            return evaluate_condition(self.world, self.name, stdin.decode().removeprefix(SET_ENVIRONMENT))
        elif stdin == ADDRESS_PROBE.encode():
            return self._probe_addresses(argv[3:])
        elif stdin == list_runs_script().encode():
            return CommandResult(0, f"\n@{argv[3]} end\n".encode(), b"")
        return super().run(argv, timeout=timeout, stdin=stdin)

    def _probe_addresses(self, addresses: Sequence[str]) -> CommandResult:
        """Answer as a node that has its addresses from hosts.toml and can ping all others."""
        entry = next(entry for entry in _entries(self.world) if entry.name == self.name)
        lines = (*(f"has {own}" for _, own in entry.links), *(f"reaches {address}" for address in addresses))
        return CommandResult(0, "\n".join(("corosync 3.1.9", *lines)).encode(), b"")


@dataclass
class _OtherNode:
    """A node of the other cluster. Both clusters have the same host names, so hosts.toml calls it CLUSTER-NODE."""

    name: str
    node: _Node
    via: str = ""

    def connect_in_background(self) -> None:
        pass

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        return self.node.run(argv, timeout=timeout, stdin=stdin)

    def close(self) -> None:
        pass


def _clusters(world: World) -> Iterator[ClusterEntry]:
    """Yield the clusters in hosts.toml."""
    policy = getattr(world, "policy", Policy())
    yield ClusterEntry(world.name, True, _entries(world), policy, getattr(world, "standby", ()))
    if other := getattr(world, "other", None):
        entries = tuple(replace(entry, name=f"{other.name}-{entry.name}") for entry in _entries(other))
        yield ClusterEntry(other.name, False, entries, standby=other.standby)


class _Workstation(WorldEnvironment):
    """A workstation on which every pause outlasts the timeouts, because waiting never changes a cluster model."""

    _elapsed = 0.0

    def hostname(self) -> str:
        return WORKSTATION

    def timestamp(self) -> str:
        """Return the time at which ``World.facts`` reads the cluster."""
        return "2026-11-21T03:21:04Z"

    def monotonic(self) -> float:
        return NOW + self._elapsed

    def pause(self, seconds: float) -> None:
        object.__setattr__(self, "_elapsed", self._elapsed + seconds + 3600)


@contextmanager
def in_memory_fleet(world: World) -> Iterator[Fleet]:
    """Replace SSH, the liveness probes and the QNetd server. Yield the fleet from which a task's fleet is built."""

    other: Any = getattr(world, "other", None)

    def connect(selected: Sequence[NodeEntry], *_: object, **__: object) -> tuple[_Node | _OtherNode, ...]:
        return tuple(
            _OtherNode(entry.name, _Node(other, entry.pve_name))
            if other and entry.cluster == other.name
            else _Node(world, entry.name)
            for entry in selected
        )

    def observations(_monitor: LivenessMonitor, entries: Sequence[NodeEntry], _facts: ClusterFacts) -> object:
        return {entry.name: other.observations(entry.pve_name) for entry in entries}

    def proofs(_fleet: Fleet, facts: ClusterFacts, *_: object) -> tuple[Proof, ...]:
        nodes = (world[name] for name in offline_nodes(facts) if name in world.listed)
        return tuple(
            make_proof(node.name, suffices=bool(node.unreachable) and node.corosync != "running") for node in nodes
        )

    def probe_qnetd(address: str, _fan_out: object) -> QnetdFacts:
        server = QnetdServer("witness", installed=True, runs=True)
        ready = QnetdSide("", installed=True, runs=world.device is not None, can_connect=True, server=server)
        side = replace(ready, is_server=address in world.running_links().get(0, {}).values())
        side = replace(side, **getattr(world, "qnetd_side", {}))
        reachable = (name for name in world.listed if world[name].unreachable is None)
        return QnetdFacts(address, tuple(replace(side, node=name) for name in reachable))

    # A module that a task loads here would keep a replacement that it imports by name, so patch no such name.
    with (
        TemporaryDirectory() as directory,
        patch("pvefleet.transport.ssh.connect.ssh_nodes", connect),
        patch("pvefleet.cli.polling._proofs", proofs),
        patch("pvefleet.facts.quorum.qnetd.probe_qnetd", probe_qnetd),
        patch.object(LivenessMonitor, "begin"),
        patch.object(LivenessMonitor, "seconds_until_ready", return_value=0.0),
        patch.object(LivenessMonitor, "observations", observations) if other else nullcontext(),
    ):
        clusters = tuple(_clusters(world))
        groups = tuple((cluster.name, tuple(node.name for node in cluster.nodes)) for cluster in clusters)
        inventory = Inventory(Path(directory, "hosts.toml"), clusters, groups, (), Path(directory, "known_hosts"))
        yield replace(empty_fleet(_Workstation({"PVEFLEET_STATE": directory}, False)), inventory=inventory)
