"""A plan shows what the operator must decide on. The remaining details need ``-o wide``."""

from __future__ import annotations

import re

import pytest

from pvefleet.app.registry import view_of
from pvefleet.cluster.runs.report import PlannedStep, PlanReport
from pvefleet.core.advice import fix_text
from pvefleet.core.finding import Severity
from pvefleet.findings.catalogue import CATALOGUE, kind_by_code
from pvefleet.views.output import Output, plan_format
from pvefleet.views.present import present_plan


@pytest.mark.parametrize("output", [Output.TABLES, Output.WIDE])
def test_only_a_wide_plan_has_timeouts_routine_notes_and_every_command(
    output: Output, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = tuple(PlannedStep(str(vmid), "roll back", (f"pve01: qm rollback {vmid}",), 14400, 0) for vmid in range(30))
    notes = tuple(kind_by_code(code).finding("100", "a note") for code in ("SNT-I-0015", "SNT-I-0019"))

    with plan_format(output):
        present_plan(PlanReport("lab", "snapshot.rollback", steps, notes, (), (), ""), view_of)

    text = capsys.readouterr().err
    assert "SNT-I-0015" in text
    for detail in ("(timeout 4h)", "SNT-I-0019", "qm rollback 29"):
        assert (detail in text) is (output is Output.WIDE)


def test_the_routine_findings_are_the_notes_whose_fix_asks_for_no_action() -> None:
    notes = (kind for kind in CATALOGUE if kind.severity is Severity.INFO)
    without_action = {kind for kind in notes if re.search("No (other )?action|Nothing needs", fix_text(kind.fix))}

    assert {kind for kind in CATALOGUE if kind.routine} == without_action
