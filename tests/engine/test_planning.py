"""Tests that planning waits a few seconds for a transient problem to clear before it refuses a change."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning
from pvefleet.engine.poller import Poller
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.recovery.node_restore.procedure import RestoreNode
from tests.support.certificate_stage import make_certificate_stage
from tests.support.drain_stage import make_drain_stage
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.node_restore_stage import NODE, stage_with_held_guest


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    stage = Stage(tmp_path / "stage", World(3))
    stage.world.cut.add(("pve03", 1))
    return stage


def plan(stage: Stage) -> planning.Planned:
    procedure, poller = RestartCorosync(), Poller(stage.process("one").run_context())
    return planning.plan_with_retry(procedure, poller.poll(planning.plan_reads(procedure)), (), poller)


def test_planning_does_not_refuse_for_a_link_failure_that_clears_within_seconds(stage: Stage) -> None:
    stage.call_later(2.0, lambda: stage.world.cut.discard(("pve03", 1)))

    assert plan(stage).report.refusals == ()


def test_planning_refuses_for_a_persistent_link_failure_within_ten_seconds(stage: Stage) -> None:
    started = stage.now

    assert len(plan(stage).report.refusals) == 1
    assert stage.now - started < 10.0


def test_planning_refuses_an_unaccepted_risk_without_waiting(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(2))
    started = stage.now

    assert plan(stage).report.refusals
    assert stage.now == started


@pytest.mark.parametrize("recovers", [True, False])
def test_planning_polls_again_if_a_timeout_has_prevented_the_premise(tmp_path: Path, recovers: bool) -> None:
    stage, procedure = make_certificate_stage(tmp_path / "stage"), RenewCertificates(("pve01",))
    poller = Poller(stage.process("one").run_context())
    stage.world["pve01"].overrides["certificates"] = (124, "", "")
    first = poller.poll(planning.plan_reads(procedure))
    if recovers:
        stage.world["pve01"].overrides.clear()

    refusals = planning.plan_with_retry(procedure, first, (), poller).report.refusals

    assert refusals == (() if recovers else ("openssl x509 on pve01 could not be read: timed out",))


@pytest.mark.parametrize("source", ["room-machinery", "room-storages"])
@pytest.mark.parametrize(("exit_code", "is_refused"), [(124, False), (1, True)])
def test_planning_polls_a_target_again_after_a_timeout(
    tmp_path: Path, source: str, exit_code: int, is_refused: bool
) -> None:
    stage, procedure = make_drain_stage(tmp_path / "stage"), Drain("pve02")
    poller, targets = Poller(stage.process("one").run_context()), (stage.world["pve01"], stage.world["pve03"])
    answers = [dict(node.overrides) for node in targets]
    for node in targets:
        node.overrides[source] = (exit_code, "", "")
    first = poller.poll(planning.plan_reads(procedure))
    for node, overrides in zip(targets, answers, strict=True):
        node.overrides = overrides

    assert any("FOV-W-0026" in refusal for refusal in planning.plan(procedure, first, ()).report.refusals)
    assert bool(planning.plan_with_retry(procedure, first, (), poller).report.refusals) is is_refused


def plan_with_unread_state(stage: Stage, exit_code: int) -> planning.Planned:
    """Plan a procedure whose pre-checks raise Refused if its source is unread."""
    stage.world[NODE].overrides["restore-state"] = (exit_code, "", "")
    procedure, poller = RestoreNode(NODE), Poller(stage.process("one").run_context())
    return planning.plan_with_retry(procedure, poller.poll(planning.plan_reads(procedure)), (), poller)


def test_planning_polls_again_if_a_timeout_has_prevented_the_pre_checks(tmp_path: Path) -> None:
    stage = stage_with_held_guest(tmp_path / "stage")
    stage.call_later(1.0, stage.world[NODE].overrides.clear)

    report = plan_with_unread_state(stage, 124).report

    assert report.steps
    assert report.refusals == ()


@pytest.mark.parametrize(("exit_code", "seconds"), [(124, 4), (1, 0)], ids=["timeout", "error"])
def test_planning_refuses_if_the_pre_checks_stay_impossible(tmp_path: Path, exit_code: int, seconds: int) -> None:
    stage = stage_with_held_guest(tmp_path / "stage")
    started = stage.now

    with pytest.raises(Refused, match="could not be read"):
        plan_with_unread_state(stage, exit_code)

    assert stage.now - started == pytest.approx(seconds, abs=0.1)
