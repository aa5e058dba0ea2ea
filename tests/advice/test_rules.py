"""The rules of tests/support/advice_rules hold for the whole catalog, and each rule detects a violation."""

from __future__ import annotations

import io
from collections.abc import Callable
from dataclasses import replace

import pytest

from pvefleet.cli.error_output import report_error
from pvefleet.cli.help.emergency_and_explain import explain_code
from pvefleet.cli.views import finding_groups
from pvefleet.core import advice
from pvefleet.core.advice import NextStepKind, manual_step, native_step, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.findings.failover import DATA_LOSS_EXCEEDS_RPO
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.model.advice.last_line import last_line
from tests.support.advice_rules import plugin
from tests.support.advice_rules.recorder import check_last_line, expect_violations
from tests.support.report_output import present

ACCEPTS = "fab replication.enable 100-0 --accept JOB-E-0005:100-0=REASON"
CONFIRMS = TaskCall("guest.stop 100 --confirm", "cut power to 100")
PLAN = PlanReport("lab", "guest.stop", (), (), (), (), "cut power to 100")
RUN = RunReport("r", "lab", "guest.stop", RunState.STOPPED, "me", "", ())


def test_every_kind_of_finding_has_a_safe_next_step_and_only_refused_placeholders() -> None:
    with expect_violations() as violations:
        findings = [kind.finding(subject, "a message") for kind in CATALOGUE for subject in ("pve01", "pve02")]

    assert violations == []
    assert [finding.code for finding in findings if not last_line([finding])[-1].command] == []


def test_explanation_of_a_risk_never_ends_with_its_acceptance() -> None:
    risks = [kind for kind in CATALOGUE if any(step.accepted_codes for step in kind.generic_fix)]

    with expect_violations() as violations:
        for kind in risks:
            present(explain_code(kind.code), out=io.StringIO())

    assert DATA_LOSS_EXCEEDS_RPO in risks
    assert violations == []


def test_no_step_of_the_catalog_mixes_an_acceptance_with_a_safe_command() -> None:
    """The next line leaves out a step that accepts a risk, and would lose the command."""
    steps = [step for kind in CATALOGUE for step in kind.generic_fix if step.kind is not NextStepKind.MANUAL]

    assert [step for step in steps if "--accept" in step.text] == []


def test_next_line_drops_the_acceptance_of_another_finding_from_the_advised_command() -> None:
    unlock = suggest(TaskCall("guest.unlock 100 --accept", "SNT-W-0013=will repeat the rollback", "--yes"))

    assert last_line([NODE_DOWN.finding("pve02", "", fix=(unlock,))]) == (suggest(TaskCall("guest.unlock 100 --yes")),)


@pytest.mark.parametrize(
    ("produce", "violation"),
    [
        (lambda: Refused(f"blocked; run {ACCEPTS}"), "Refused: the last line accepts a risk"),
        (lambda: replace(PLAN, next_command=ACCEPTS), "guest.stop: the last line accepts a risk"),
        (lambda: replace(RUN, next_command=ACCEPTS), "guest.stop: the last line accepts a risk"),
        (lambda: check_last_line("lab", f"hint: {ACCEPTS}\n\n"), "lab: the last line accepts a risk"),
        (lambda: replace(RUN, next_command=CONFIRMS), "guest.stop: the last line confirms a state that was not shown"),
        (lambda: NODE_DOWN.finding("pve02", "", fix=(suggest(CONFIRMS),)), "NOD-E-0001: the last line confirms"),
        (lambda: report_error(Refused("no", hint=suggest(CONFIRMS))), "printed error: the last line confirms"),
        (lambda: Refused("no", hint=manual_step("add --off pve02='what you saw'")), "Refused: the placeholder"),
        (lambda: Refused("no", hint=manual_step("add --accept JOB-E-0005=TEXT")), "Refused: the placeholder"),
        (lambda: Refused("no", hint=native_step("", "cat -v a.key", node="pve01")), "Refused: a command prints a file"),
    ],
)
def test_rules_detect_unsafe_advice(produce: Callable[[], object], violation: str) -> None:
    with expect_violations() as violations:
        produce()

    assert [found for found in violations if found.startswith(violation)], violations


def test_rules_allow_the_confirmation_text_of_a_plan_that_was_printed() -> None:
    with expect_violations() as violations:
        present(PLAN, out=io.StringIO())
        report_error(Refused("no terminal", hint=suggest(CONFIRMS)))

    assert violations == []


def test_rules_detect_a_finding_whose_acceptance_reaches_the_last_line(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(advice.NextStep, "accepted_codes", ())

    with expect_violations() as violations:
        DATA_LOSS_EXCEEDS_RPO.finding("100", "too old", lost="pve02")
        present(explain_code(DATA_LOSS_EXCEEDS_RPO.code), out=io.StringIO())

    (undeclared,) = (found for found in violations if "does not declare the risk" in found)
    violations.remove(undeclared)
    assert sorted(found.partition(": the last line accepts a risk")[0] for found in violations) == [
        "ExplainReport",
        "FOV-W-0010",
    ]


def test_rules_detect_merged_findings_that_share_a_different_fix(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(finding_groups, "_masked_fix", lambda _finding: ())

    with expect_violations() as violations:
        for node, task in (("pve01", "node.evidence"), ("pve02", "node.why")):
            NODE_DOWN.finding(node, f"{node} is down", fix=(pvefleet_step("Check", TaskCall(task, node)),))

    assert [found.partition(",")[0] for found in violations] == ["NOD-E-0001: pve02 is given the fix of pve01"]


def test_plugin_fails_a_test_that_produces_unsafe_advice() -> None:
    hook = plugin.pytest_runtest_call()
    next(hook)
    Refused(f"blocked; run {ACCEPTS}")

    with pytest.raises(pytest.fail.Exception, match="the last line accepts a risk"):
        next(hook)
