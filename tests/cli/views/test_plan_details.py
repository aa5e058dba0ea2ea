"""A plan shows what the operator must decide on. The remaining details need ``-o wide``."""

from __future__ import annotations

import io
import re
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.registry import view_of
from pvefleet.cli.views.console import console
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.output import Output, plan_format
from pvefleet.cli.views.present import present_plan
from pvefleet.core.advice import fix_text
from pvefleet.core.finding import Severity
from pvefleet.core.findings.agent import BLACK_BOX_GUEST_STATES
from pvefleet.core.findings.catalogue import CATALOGUE, kind_by_code
from pvefleet.engine.reports.runs import PlannedStep, PlanReport
from tests.gates.scenarios import SCENARIOS
from tests.support.report_output import present


@pytest.mark.parametrize("output", [Output.TABLES, Output.WIDE])
def test_only_a_wide_plan_has_timeouts_routine_notes_and_every_command(
    output: Output, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = tuple(
        PlannedStep(str(vmid), "roll back", (), 14400, 0, actions=(("pve01", f"qm rollback {vmid}"),))
        for vmid in range(30)
    )
    notes = tuple(kind_by_code(code).finding("100", "a note") for code in ("SNT-I-0015", "SNT-I-0019"))

    with plan_format(output):
        present_plan(PlanReport("lab", "snapshot.rollback", steps, notes, (), (), ""), view_of)

    text = capsys.readouterr().err
    assert "SNT-I-0015" in text
    for detail in ("(timeout 4h)", "SNT-I-0019", "qm rollback 29"):
        assert (detail in text) is (output is Output.WIDE)


@pytest.mark.parametrize("wide", [False, True])
def test_only_a_wide_report_has_the_fix_of_a_routine_note(*, wide: bool) -> None:
    out = io.StringIO()

    print_findings(
        [BLACK_BOX_GUEST_STATES.finding("pve02", "a note", ["100: running"])], console(out, wide=wide), if_none=""
    )

    assert "100: running" in out.getvalue()
    assert ("--offline" in out.getvalue()) is wide


def test_the_routine_findings_are_the_notes_whose_fix_asks_for_no_action() -> None:
    notes = (kind for kind in CATALOGUE if kind.severity is Severity.INFO)
    without_action = {kind for kind in notes if re.search("No (other )?action|Nothing needs", fix_text(kind.fix))}

    assert {kind for kind in CATALOGUE if kind.routine} == without_action


def plan_of(name: str, directory: Path) -> PlanReport:
    return SCENARIOS[name].plan(SCENARIOS[name].make_stage(directory)).report


def test_plan_of_a_restore_test_shows_the_commands_of_one_guest(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = plan_of("guest.restore --test", tmp_path)
    plan = replace(plan, steps=tuple(replace(step, lane=lane) for lane in range(3) for step in plan.steps[:2]))

    present_plan(plan, view_of)
    present(plan, as_json=True)

    document, text = capsys.readouterr()
    assert (text.count("arm the cleanup timer"), text.count("MARKER"), document.count("MARKER")) == (3, 1, 3)
    assert "similar_lanes" not in document


@pytest.mark.parametrize("name", ["guest.shutdown --hold-for", "guest.restore --from, held guest"])
def test_step_that_records_a_time_does_not_show_the_action_of_the_hold(tmp_path: Path, name: str) -> None:
    steps = [step for step in plan_of(name, tmp_path).steps if step.id.startswith(("stopped/", "renew/"))]

    assert {step.commands[0].partition(": ")[2] for step in steps} == {"write the time to the record of held guests"}


@pytest.mark.parametrize("name", ["guest.failover", "node.drain"])
def test_native_commands_of_a_plan_stay_whole(tmp_path: Path, name: str, capsys: pytest.CaptureFixture[str]) -> None:
    plan = plan_of(name, tmp_path)

    present(plan, width=40)

    lines = {line.strip() for line in capsys.readouterr().out.splitlines()}
    # "update FILE" describes an action, and is wrapped like a sentence.
    assert {command for step in plan.steps for command in step.commands if ": update /" not in command} <= lines
