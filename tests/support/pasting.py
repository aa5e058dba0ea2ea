"""Paste a command from a fix into an in-memory cluster: the real parser, task and planner say whether it is refused."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import patch

from invoke.config import Config

from fabfile import ns
from pvefleet.app.change import ProcedureWithFacts
from pvefleet.app.child_commands import ChildCommands
from pvefleet.app.consent import parse_accepts
from pvefleet.app.context import FleetContext
from pvefleet.app.fleet_builder import Selection, fleet_for_task
from pvefleet.app.on_node import empty_fleet
from pvefleet.app.task_definition import NODE_ARGUMENT
from pvefleet.core.errors import PvefleetError
from pvefleet.core.inventory import ClusterEntry, Endpoint, Inventory, NodeEntry
from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning
from pvefleet.engine.procedure import Procedure
from pvefleet.evidence.liveness_monitor import LivenessMonitor, Monitored
from pvefleet.facts.held_run import RUNS
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.facts.section import Section
from pvefleet.findings.qdevice import NO_LOGIN_AT_QNETD
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from tests.support.failover_stage import proof
from tests.support.world import NOW, World, _Scripted

_COMMON_OPTIONS = ("plan", "yes", "confirm", "accept", "apply", "json", "html", "wide", "output")


class _Node(_Scripted):
    def connect_in_background(self) -> None:
        pass


class _Environment(Environment):
    def clock(self) -> float:
        return NOW


def refusals(world: World, command: str) -> tuple[str, ...]:
    """Return why *command* would be refused in *world*, apart from risks that the operator can accept.

    Only commands that plan a change are tried. Every offline node counts as confirmed down, and the QNetd server
    that the operator supplies counts as ready.
    """
    program, *tokens = shlex.split(command.replace(" IP ", " 192.0.2.200 "))
    hosts, tokens = (tokens[1], tokens[2:]) if tokens[:1] == ["-H"] else (None, tokens)
    if program != PROGRAM or tokens[0].startswith(("run.", "runbook.")) or not ns[tokens[0]].changes:
        return ()
    options = dict(ChildCommands(ns).parse(tokens))
    try:
        procedure, fleet = _procedure(world, ns[tokens[0]], hosts, options)
        if not isinstance(procedure, Procedure):
            return ()
        facts = fleet.facts(*(item for item in procedure.reads if isinstance(item, Section)))
        if EVIDENCE in procedure.reads:
            offline = (node.name for node in facts.nodes if not node.responded)
            facts = replace(facts, proofs=tuple(map(proof, offline)))
        report = planning.plan(procedure, facts, parse_accepts(options["accept"] or ())).report
    except PvefleetError as error:
        return (error.message,)
    if not options["plan"] and any(node.held_run and node.held_run.value for node in world.facts(RUNS).nodes):
        return ("another run holds the lease",)
    blocking = report.blocking_findings
    final = [
        f"{finding.code}: {finding.message}"
        for finding in blocking
        if not finding.acceptable and finding.code != NO_LOGIN_AT_QNETD
    ]
    return (*final, *report.reasons[len(blocking) :])


def _procedure(world: World, task: Any, hosts: str | None, options: dict[str, Any]) -> tuple[object, Fleet]:
    entries = tuple(NodeEntry(name, name, world.name, Endpoint("", 0)) for name in world.listed)
    inventory = Inventory(Path("hosts.toml"), (ClusterEntry(world.name, True, entries),), (), (), Path("known_hosts"))
    arguments = {name: value for name, value in options.items() if name not in _COMMON_OPTIONS}
    selection = Selection(hosts, arguments[NODE_ARGUMENT] if task.takes_node_argument else "")
    if task.takes_node_argument and not task._has_node_parameter:
        del arguments[NODE_ARGUMENT]

    def connect(selected: Any, *_: Any, **__: Any) -> tuple[_Node, ...]:
        return tuple(_Node(world, entry.name) for entry in selected)

    with patch("pvefleet.fleet.ssh.connect.ssh_nodes", connect), patch.object(LivenessMonitor, "begin"):
        task.check_required_options(options)
        base = replace(empty_fleet(_Environment({}, False)), inventory=inventory)
        fleet = fleet_for_task(base, task, selection)
        request = task.body(FleetContext(Config(lazy=True), fleet), **arguments)
    return request.procedure if isinstance(request, Monitored | ProcedureWithFacts) else request, fleet
