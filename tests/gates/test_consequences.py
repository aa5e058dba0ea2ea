"""Every step that changes HA or can give a node quorum declares that, so that the engine checks what follows."""

from __future__ import annotations

import re

import pytest

from pvefleet.engine.lanes import steps_and_undo_steps
from pvefleet.engine.steps import Step, actions_in
from tests.gates.scenarios import SCENARIOS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

CHANGES_HA = re.compile(
    r"ha-manager (?:set|add|rules|group(?:add|set|remove)|crm-command (?!stop|disarm-ha))|put back the HA"
)
RELEASES_A_GUEST = re.compile(r"ha-manager set \S+ --state (?:ignored|disabled)[^;]*")
"""HA moves no guest because of these commands."""
GIVES_QUORUM = re.compile(
    r"corosync-(quorumtool -e|cfgtool -R)|pvecm (add|delnode|expected|qdevice)|pmxcfs -l|pvefleet-write"
    r"""|restart pve-cluster|systemctl['", ]+(re)?start\b[^;|&\n]*\b(corosync|pve-cluster)"""
)
"""Matches a command line, a script or a Python program that can make /etc/pve writable."""

PlannedSteps = list[tuple[str, Step]]


@pytest.fixture(scope="module")
def steps(tmp_path_factory: pytest.TempPathFactory) -> PlannedSteps:
    """Every step and undo step of every scenario, with the name of its procedure."""
    found = []
    for scenario in SCENARIOS.values():
        plan = scenario.plan(scenario.make_stage(tmp_path_factory.mktemp("plan")))
        found += [(scenario.procedure.name, step) for step in actions_in(steps_and_undo_steps(plan.lanes))]
    return found


def test_every_step_that_changes_ha_declares_its_consequences(steps: PlannedSteps) -> None:
    changing = [
        (name, step)
        for name, step in steps
        if any(CHANGES_HA.search(RELEASES_A_GUEST.sub("", command.shown)) for command in step.act)
    ]

    assert len({name for name, _ in changing}) > 15
    assert sorted({(name, step.id) for name, step in changing if not step.consequences}) == []


def can_give_quorum(step: Step) -> bool:
    # Staging only copies a script to the node.
    commands = () if step.id.partition("/")[0] == "stage" else step.act
    texts = (" ".join((*command.argv, command.note, command.stdin.decode("latin-1"))) for command in commands)
    return any(map(GIVES_QUORUM.search, texts))


def test_every_step_that_can_give_a_node_quorum_declares_the_starts_that_follow(steps: PlannedSteps) -> None:
    giving = [(name, step) for name, step in steps if can_give_quorum(step)]

    assert {"cluster.reset", "cluster.expected", "node.repair-db", "node.restore"} <= {name for name, _ in giving}
    undeclared = sorted({f"{name} {step.id}" for name, step in giving if step.gives_quorum is None})
    assert not undeclared, f"set gives_quorum of these steps: {', '.join(undeclared)}"
