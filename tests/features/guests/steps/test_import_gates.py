"""No command starts a guest, or renames or creates its volume, while an import into that name is pending."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.features.ha.manage_resources import AddGuests
from pvefleet.model.guests.ownership import unanimous_owners
from tests.released.changes import CHANGES
from tests.support.fixes import fix_problem
from tests.support.in_memory.stage import Stage
from tests.support.pending_imports import add_import
from tests.support.plans import facts_for
from tests.support.scenarios import ha_manage_guests

CASES = {
    **CHANGES,
    "ha.add": replace(
        CHANGES["ha.add"], procedure=AddGuests("101", "started"), stage=ha_manage_guests.make_ha_guests_stage
    ),
}
GATED = (
    *("guest.start", "guest.reboot", "guest.restore", "guest.salvage", "snapshot.rollback"),
    *("guest.migrate", "guest.switchover", "guest.failback"),
    *("ha.add", "ha.enable", "ha.recover", "ha.migrate", "ha.relocate"),
)


def add_imports_everywhere(stage: Stage) -> None:
    vmids = {100, *unanimous_owners(stage.world.facts()).or_else(())}
    for node in stage.world.nodes.values():
        for vmid in vmids:
            add_import(node, vmid)


def plan(stage: Stage, command: str) -> planning.Planned:
    procedure = CASES[command].procedure
    accepts = [Accept("SNT-W-0016", "100", "not needed")] if command == "snapshot.rollback" else []
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context(), accepts), accepts)


@pytest.mark.parametrize("command", [*GATED, "node.drain", "node.undrain", "node.reboot", "cluster.start"])
def test_a_plan_is_refused_with_a_fix_command_while_a_storage_import_is_pending(tmp_path: Path, command: str) -> None:
    stage = CASES[command].stage(tmp_path)
    add_imports_everywhere(stage)

    planned = plan(stage, command)

    report = planned.report
    assert planned.refusal_is_transient, "a healthy replication may have ended during the poll"
    assert any(IMPORT_PENDING in refusal for refusal in report.refusals)
    assert {fix_problem(finding) for finding in report.findings if finding.code == IMPORT_PENDING} == {""}


@pytest.mark.slow
@pytest.mark.parametrize("command", GATED)
def test_the_gate_refuses_a_storage_import_that_appears_after_planning(tmp_path: Path, command: str) -> None:
    stage = CASES[command].stage(tmp_path)
    process = stage.process("run")

    def import_after_start(_kill_point: int) -> None:
        if any(event.event == "begun" for event in process.events) and not stage.world["pve01"].processes:
            add_imports_everywhere(stage)

    process.on_kill_point = import_after_start
    report = runs.start(plan(stage, command), process.run_context(), "20261121-032104-0009")

    assert any(step.phase == "refused" and "pkill -9" in step.why for step in report.steps), report.steps
