"""Every step that changes HA declares its consequences, so that the engine can protect unreplicated data."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.gates.scenarios import SCENARIOS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

CHANGES_HA = re.compile(
    r"ha-manager (?:set|add|rules|group(?:add|set|remove)|crm-command (?!stop|disarm-ha))|put back the HA"
)
RELEASES_A_GUEST = re.compile(r"ha-manager set \S+ --state (?:ignored|disabled)[^;]*")
"""HA moves no guest because of these commands."""


def test_every_step_that_changes_ha_declares_its_consequences(tmp_path: Path) -> None:
    declared, undeclared = set(), set()
    for number, scenario in enumerate(SCENARIOS.values()):
        plan = scenario.plan(scenario.make_stage(tmp_path / str(number)))
        steps = [step for lane in plan.lanes for step in lane.steps]
        for step in (*steps, *(step.undo for step in steps if step.undo)):
            if any(CHANGES_HA.search(RELEASES_A_GUEST.sub("", command.shown)) for command in step.act):
                (declared if step.consequences else undeclared).add((scenario.procedure.name, step.id))

    assert len({name for name, _ in declared}) > 15
    assert sorted(undeclared) == []
