"""Tests for the stages that the cluster wizard derives from a preflight report and the operator's answers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.features.membership.preflight_records import PreflightReport, PreflightRow
from pvefleet.features.wizards import cluster_plan as wizard
from pvefleet.features.wizards.cluster_report import Answers, StageKind, Topic
from pvefleet.model.nodes.standing import Standing


def row(name: str, standing: Standing = Standing.ALONE, guests: int | None = 0) -> PreflightRow:
    return PreflightRow(name, standing, standing is Standing.ALONE, "9.2.11", 0.0, (), guests)


NEW = PreflightReport(
    cluster="prod",
    taken_at="",
    here="",
    nodes_total=3,
    nodes_read=3,
    findings=(),
    exit_code=ExitCode.OK,
    founder="pve01",
    nodes=(row("pve01"), row("pve02", guests=2), row("pve03")),
    pairs=(),
    suite=(),
)
GROWING = replace(NEW, founder="", nodes=(row("pve01", Standing.MEMBER), row("pve02"), row("pve03")))


def kinds(answers: Answers, report: PreflightReport) -> list[tuple[StageKind, tuple[str, ...]]]:
    return [(stage.kind, stage.nodes) for stage in wizard.stages(answers, report)]


def test_the_cluster_wizard_suggests_the_node_with_guests_as_the_first_node() -> None:
    assert wizard.suggested_first_node(NEW) == "pve02"
    assert wizard.suggested_first_node(replace(NEW, nodes=(row("pve01"), row("pve03")))) == "pve01"


def test_the_cluster_wizard_plans_create_then_join_then_qdevice_for_a_new_cluster() -> None:
    answers = Answers(("pve01", "pve02"), "pve02", "192.0.2.9")

    assert kinds(answers, NEW) == [
        (StageKind.CREATE, ("pve02",)),
        (StageKind.JOIN, ("pve01",)),
        (StageKind.QDEVICE, ()),
    ]
    assert wizard.stages(answers, NEW)[0].command == "fab -H pve02 cluster.create prod"


def test_the_cluster_wizard_plans_only_the_remaining_joins_when_run_again() -> None:
    assert kinds(Answers(("pve01", "pve02", "pve03"), "pve01"), GROWING) == [(StageKind.JOIN, ("pve02", "pve03"))]
    assert kinds(Answers(("pve01",)), GROWING) == []


@pytest.mark.parametrize(("nodes", "wanted"), [(("pve02",), True), (("pve02", "pve03"), False)])
def test_the_cluster_wizard_suggests_a_qdevice_for_an_even_number_of_nodes(
    nodes: tuple[str, ...], wanted: bool
) -> None:
    assert wizard.wants_qdevice(Answers(nodes), GROWING) is wanted


def test_the_cluster_wizard_joins_with_redo_qdevice_and_does_not_ask_for_an_existing_qdevice() -> None:
    with_qdevice = replace(GROWING, findings=(kind_by_code("PFL-E-0021").finding("prod", "prod has a QDevice"),))

    (join,) = wizard.stages(Answers(("pve02",)), with_qdevice)

    assert join.command == "fab -H pve02 cluster.join --redo-qdevice"
    assert not wizard.blocking_findings(with_qdevice.findings)
    assert not wizard.wants_qdevice(Answers(("pve02",)), with_qdevice)


@pytest.mark.parametrize(
    ("answers", "message"),
    [
        (Answers(("pve09",), "pve09"), "pve09 is not a member of cluster prod"),
        (Answers(()), "no nodes were specified"),
        (Answers(("pve01",), "pve02"), "cannot create the cluster on pve02"),
        (Answers(("pve01",)), "no node was chosen to create it on"),
    ],
)
def test_the_cluster_wizard_rejects_answers_with_unknown_or_missing_nodes(answers: Answers, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        wizard.validate_answers(answers, NEW)


def test_the_cluster_wizard_checklist_fails_only_the_topic_that_has_a_finding() -> None:
    points = {
        point.topic: point.well
        for point in wizard.checklist([kind_by_code("PFL-W-0018").finding("pve02", "clocks differ")])
    }
    assert points == {topic: topic is not Topic.CLOCKS for topic in Topic}
