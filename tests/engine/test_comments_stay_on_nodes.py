"""No comment that exists in the cluster reaches a plan, a report or a run journal, and no undo loses a comment."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from lab.pve.ha import section
from pvefleet.cli.run_lookup import run_details
from pvefleet.core.errors import Refused
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.guests.replicas.jobs import JobSettings
from pvefleet.features.ha.manage_groups import RemoveGroup, SetGroup
from pvefleet.features.ha.manage_resources import RemoveGuests, SetGuests
from pvefleet.features.ha.manage_rules import AddRule, RemoveRule, SetRule
from pvefleet.features.ha.rule_request import RuleRequest
from pvefleet.features.replication.apply import ApplyJobs
from pvefleet.features.replication.declared_jobs import Declaration
from pvefleet.features.replication.update import UpdateJob
from tests.commands.record import Change
from tests.released import clusters
from tests.released.changes import CHANGES
from tests.released.journals import plan_and_run, run_until_killed
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run, undo_finished_run
from tests.support.plans import facts_for
from tests.support.planted_comments import MARKER, plant_comments, stored_traces, traces_in
from tests.support.stage_operator import StageOperator
from tests.support.sweep_sampling import SAMPLING

pytestmark = pytest.mark.slow

TEXT = f"""{MARKER} "Łódź" isn't 100%41"""
ESCAPED = f"""{MARKER} "%C5%81%C3%B3d%C5%BA" isn't 100%2541"""
_JOBS = (Declaration("100,101", ("pve01", "pve02"), JobSettings("*/5", comment="typed"), comments=True),)
COMMENT_CHANGES = {
    "ha.set": Change(SetGuests("100,101", options=(("comment", "typed"),)), clusters.under_ha, "ha.set"),
    "ha.set ''": Change(SetGuests("101", options=(("comment", ""),)), clusters.under_ha, "ha.set"),
    "ha.remove": Change(RemoveGuests("100,101"), clusters.under_ha, "ha.remove"),
    "ha.set-rule": Change(SetRule("web", RuleRequest(comment="typed")), clusters.under_ha, "rule/"),
    "ha.set-rule ''": Change(SetRule("web", RuleRequest(comment="")), clusters.under_ha, "rule/"),
    "ha.remove-rule": Change(RemoveRule("web"), clusters.under_ha, "rule/"),
    "ha.set-group": Change(SetGroup("web", RuleRequest(comment="typed")), clusters.with_groups, "group/"),
    "ha.remove-group": Change(RemoveGroup("web"), clusters.with_groups, "group/"),
    "replication.update": Change(UpdateJob("100-0", comment="typed"), clusters.replicated, "update/"),
    "replication.update ''": Change(UpdateJob("100-0", comment=""), clusters.replicated, "update/"),
    "replication.apply": Change(ApplyJobs(_JOBS), clusters.replicated, "update/"),
}
"""The changes that replace or delete a comment."""
_SAMPLE = 12


def commented_stage(build: Callable[[Path], Stage], directory: Path) -> Stage:
    """Return a cluster in which every HA resource, rule, group and replication job has the comment TEXT."""
    stage = build(directory)
    world, ha = stage.world, stage.world.ha
    plant_comments(world)
    ha.resources, ha.groups = (text and text.replace(MARKER, TEXT) for text in (ha.resources, ha.groups))
    ha.rules, world.cfg = (text and text.replace(MARKER, ESCAPED) for text in (ha.rules, world.cfg))
    return stage


def comments_of(stage: Stage) -> dict[str, str]:
    world = stage.world
    sections = section.parse("\n".join(text or "" for text in (world.ha.resources, world.ha.rules, world.ha.groups)))
    owners = sections | world.replication_jobs
    return {name: owner.options.get("comment", "") for name, owner in owners.items()}


def traces_of_run(stage: Stage, change: Change) -> list[str]:
    """Plan, run, show and undo a change. The screens, JSON and HTML only render the records that are searched."""
    process, other = stage.process("one"), stage.process("two")
    plan = planning.plan(change.procedure, facts_for(change.procedure, process.run_context()), ()).report
    reports: list[object] = [plan, plan_and_run(process, change), process.events, other.events]
    context = other.run_context()
    for known in journal_copies.read_runs(context).runs:
        reports.append(run_details(context, known))
        with suppress(Refused):
            review = runs.review(known, change.procedure, context, RunState.UNDONE)
            reports.append(planning.planned_steps(review.lanes, review.facts))
            holders = [context.nodes[name] for name in known.header.nodes if not stage.world[name].unreachable]
            reports.append(runs.undo(known, change.procedure, context, 2, holders))
    return [*traces_in(repr(reports)), *stored_traces(stage)]


@pytest.mark.sweep
@pytest.mark.parametrize("part", range(_SAMPLE))
def test_no_procedure_shows_or_stores_an_existing_comment(part: int, tmp_path: Path) -> None:
    names = sorted(CHANGES)[part::_SAMPLE]
    for name in names if SAMPLING.complete else SAMPLING.random().sample(names, 2):
        stage = CHANGES[name].stage(tmp_path / name.replace(" ", ""))
        plant_comments(stage.world)

        assert not traces_of_run(stage, CHANGES[name]), name


@pytest.mark.parametrize("name", COMMENT_CHANGES)
def test_undo_restores_a_replaced_or_deleted_comment_that_was_never_shown_or_stored(name: str, tmp_path: Path) -> None:
    stage = commented_stage(COMMENT_CHANGES[name].stage, tmp_path)
    before = comments_of(stage)

    assert not traces_of_run(stage, COMMENT_CHANGES[name])
    assert comments_of(stage) == before
    assert stage.commands(MARKER), "the undo has set the comment"


@pytest.mark.parametrize("name", ["ha.set", "ha.remove", "ha.remove-rule", "replication.update"])
def test_comment_survives_a_kill_a_resume_days_later_and_an_undo_from_other_workstations(
    name: str, tmp_path: Path
) -> None:
    change = COMMENT_CHANGES[name]
    stage = commented_stage(change.stage, tmp_path)
    before = comments_of(stage)
    run_until_killed(stage, change)
    stage.advance_time(3 * 86400)

    resume_open_run(stage.process("two"), type(change.procedure))
    assert comments_of(stage) != before
    report = undo_finished_run(stage.process("three"), type(change.procedure))

    assert report.state is RunState.UNDONE, report.steps
    assert comments_of(stage) == before


def test_recovery_that_removes_a_resource_from_ha_adds_it_with_its_comment(tmp_path: Path) -> None:
    change = replace(CHANGES["ha.recover"], at="recover/")
    stage = commented_stage(change.stage, tmp_path)
    run_until_killed(stage, change)
    assert "100" not in comments_of(stage)

    report = resume_open_run(stage.process("two"), type(change.procedure))

    assert report is not None
    assert report.state is RunState.DONE, report.steps
    assert comments_of(stage)["100"] == TEXT
    assert not list(stored_traces(stage))


@pytest.mark.parametrize(
    ("procedure", "build"),
    [
        (SetGuests("101", options=(("comment", TEXT),)), clusters.under_ha),
        (SetRule("web", RuleRequest(comment=TEXT)), clusters.under_ha),
        (SetGroup("web", RuleRequest(comment=TEXT)), clusters.with_groups),
        (UpdateJob("100-0", comment=TEXT), clusters.replicated),
    ],
)
def test_typing_the_existing_comment_is_no_change(
    procedure: SetGuests | SetRule | SetGroup | UpdateJob, build: Callable[[Path], Stage], tmp_path: Path
) -> None:
    facts = facts_for(procedure, commented_stage(build, tmp_path).process("one").run_context())

    assert planning.plan(procedure, facts, ()).lanes == ()


def test_adding_the_same_rule_with_its_comment_again_is_no_change(tmp_path: Path) -> None:
    procedure = AddRule("apart", RuleRequest("100,101", affinity="negative", comment=TEXT))
    stage = clusters.under_ha(tmp_path)
    plan_and_run(stage.process("one"), Change(procedure, clusters.under_ha, ""))

    assert planning.plan(procedure, facts_for(procedure, stage.process("two").run_context()), ()).lanes == ()


@pytest.mark.parametrize(
    ("build", "listing"),
    [(clusters.under_ha, "ha.rules"), (clusters.with_groups, "ha.groups"), (clusters.replicated, "replication.list")],
)
def test_only_the_listing_of_the_definitions_shows_comments(
    build: Callable[[Path], Stage], listing: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator = StageOperator(commented_stage(build, tmp_path), monkeypatch)
    showing = []
    for task in (listing, "cluster.status", "cluster.check", "ha.status", "replication.status", "guest.list"):
        operator.type(f"pvefleet {task}")
        assert not isinstance(operator.last, Exception)
        showing += [task] if traces_in(repr(operator.last)) else []

    assert showing == [listing]
