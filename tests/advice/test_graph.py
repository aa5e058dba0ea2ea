"""In every known faulty state, the last lines pass their plans, add something, and never lead in a circle."""

from __future__ import annotations

import pytest

from pvefleet.core.advice import suggest
from pvefleet.core.finding import Severity
from pvefleet.core.task_call import TaskCall
from pvefleet.features.status.check import checked_sections
from pvefleet.model.advice.last_line import last_line
from tests.advice.graph import faults_after_report, faults_on_path
from tests.core.findings.cases.table import CASES
from tests.core.findings.change_cases.table import CHANGE_CASES
from tests.support.drain_stage import make_drain_world

REPORTS = ("fab cluster.status", "fab cluster.check")
SOURCES = sorted({source.name for section in checked_sections() for source in section.sources})
LEFT_OUT = {
    "OUT-W-0003": "the report is about a saved file, and its last line opens the live cluster",
    "QNT-E-0010": "only the setup of a QDevice reads the addresses that make it fail",
}
DAMAGE = {
    "absent": lambda text: (1, "", "No such file or directory"),
    "empty": lambda text: (0, "", ""),
    "truncated": lambda text: (0, text[: len(text) // 2], ""),
    "late": lambda text: (124, "", ""),
}


def faults_after_reports(world):
    return [fault for command in REPORTS for fault in faults_after_report(world, command)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", [case for case in (*CASES, *CHANGE_CASES) if case.code not in LEFT_OUT], ids=lambda case: case.code
)
def test_last_lines_lead_on_from_the_state_that_causes_a_finding(case):
    world = case.build()
    case.fault(world)
    problems = [finding for finding in case.report(world) if finding.severity is not Severity.INFO]
    steps = last_line(problems, is_refusal=case in CHANGE_CASES)

    faults = [*faults_on_path(world, steps, problems), *faults_after_reports(world)]
    assert not faults, "\n".join(faults)


@pytest.mark.slow
@pytest.mark.parametrize("source", SOURCES)
def test_last_lines_lead_on_if_an_object_is_absent_empty_truncated_or_late(source):
    faults = []
    for name, damage in DAMAGE.items():
        world = make_drain_world()
        world.job("120-0", "pve02")
        world["pve02"].overrides[source] = damage(world.answer("pve02", source)[1])
        faults += (f"{name}: {fault}" for fault in faults_after_reports(world))

    assert not faults, "\n".join(faults)


@pytest.mark.parametrize(
    ("command", "fault"),
    [("guest.list", "adds nothing"), ("guest.start 999", "is refused"), ("cluster.status", "returns to a visited")],
)
def test_the_graph_detects_each_kind_of_fault(command, fault):
    (found,) = faults_on_path(make_drain_world(), (suggest(TaskCall(command)),), (), ("fab cluster.status",))

    assert fault in found
