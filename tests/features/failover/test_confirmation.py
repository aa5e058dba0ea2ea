"""The text that confirms a failover, and the data loss that is shown above the prompt."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.consent import confirm_plan
from pvefleet.core.errors import Refused
from pvefleet.core.findings.failover import REPLICA_DATED_AFTER_FAILURE
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import Planned
from pvefleet.features.failover.decide import StartPolicy
from pvefleet.transport.environment import Environment
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.replication import DAY, HOUR
from tests.support.scenarios.failover import FAILOVER, make_failover_stage, plan_failover


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_failover_stage(tmp_path / "stage")


def is_confirmed_by(plan: Planned, text: str) -> bool:
    alternatives = plan.procedure.confirmation(plan.premise).broader
    try:
        confirm_plan(
            plan.report,
            yes=True,
            confirm=text,
            environment=Environment({}, interactive=False),
            alternatives=alternatives,
        )
    except Refused:
        return False
    return True


@pytest.mark.parametrize("age", [4, 208])
def test_the_confirmation_does_not_depend_on_the_age_of_a_recent_replica(tmp_path: Path, age: int) -> None:
    world = make_failover_world()
    world.guest(100, {"pve03": age})

    report = plan_failover(stage_with_dead_node(tmp_path / "stage", world).process("one")).report

    assert report.confirmation == "pve02 is off, accept data loss"


def plan_with_loss(directory: Path, seconds: int, *, rpo: float | None = None, down_for: int = 600) -> Planned:
    """Plan the failover of a VM whose worst-case loss is *seconds*, and whose node left *down_for* seconds ago."""
    world = make_failover_world()
    world.changed_at, world.ha.lrm_ages["pve02"] = int(NOW) - down_for, down_for
    world.guest(100, {"pve03": seconds - down_for})
    failover = replace(FAILOVER, wish=replace(FAILOVER.wish, most_lost=rpo))
    return plan_failover(stage_with_dead_node(directory, world).process("one"), failover)


@pytest.mark.parametrize(
    ("seconds", "rpo", "end"),
    [
        (HOUR, None, ""),
        (HOUR + 1, None, " of up to 2h"),
        (20 * HOUR, None, " of up to 1d"),
        (20 * HOUR, DAY, ""),
        (31 * DAY, None, " of up to 90d"),
        (400 * DAY, None, " of up to 730d"),
    ],
)
def test_the_confirmation_names_a_limit_if_the_loss_exceeds_an_hour_and_the_rpo(
    tmp_path: Path, seconds: int, rpo: float | None, end: str
) -> None:
    assert plan_with_loss(tmp_path, seconds, rpo=rpo).report.confirmation == f"pve02 is off, accept data loss{end}"


@pytest.mark.parametrize("down_for", [600, 3 * HOUR - 60], ids=["old replica", "long isolation"])
def test_a_fixed_confirmation_text_accepts_no_loss_beyond_its_limit(tmp_path: Path, down_for: int) -> None:
    plan = plan_with_loss(tmp_path, 3 * HOUR, down_for=down_for)
    ends = ("", " of up to 2h", " of up to 4h", " of up to 7d")

    accepted = [is_confirmed_by(plan, f"pve02 is off, accept data loss{end}") for end in ends]

    assert accepted == [False, False, True, True]


def test_the_unknown_loss_of_one_guest_does_not_cover_a_large_loss_of_another(stage: Stage) -> None:
    stage.world.guest(103, {"pve03": -40})
    stage.world.guest(104, {"pve03": 5 * HOUR})
    stage.world.ha.lrm_statuses.pop("pve02")

    plan = plan_failover(stage.process("one"), FAILOVER, Accept(REPLICA_DATED_AFTER_FAILURE, "103", "test VM"))

    assert plan.report.confirmation == "pve02 is off, accept unknown data loss and up to 8h"
    assert not is_confirmed_by(plan, "pve02 is off, accept unknown data loss")


def test_the_failover_impact_shows_the_upper_bound_of_the_data_loss(stage: Stage) -> None:
    report = plan_failover(stage.process("one")).report

    assert max(row.lost_at_most or 0 for row in report.guests) == 720
    assert report.impact == (
        "started on another node: VM 100, VM 101",
        "not moved by this run: VM 102",
        "no replica until pve02 is back and has been replicated to: guest 100",
        "fewer replicas until pve02 is back and has been replicated to: guest 101",
        "worst-case data loss: about 12m of writes (VM 100)",
    )


def test_the_failover_impact_names_guests_that_stay_stopped(stage: Stage) -> None:
    failover = replace(FAILOVER, wish=replace(FAILOVER.wish, start=StartPolicy.NONE))

    assert plan_failover(stage.process("one"), failover).report.impact[:2] == (
        "moved but not started (--start none): VM 100, VM 101",
        "to start them afterwards: fab guest.start 100,101",
    )


@pytest.mark.parametrize(
    ("text", "accepted"),
    [
        ("pve02 is off, accept data loss", True),
        ("pve02 is off, lose 120 s or more", False),
        ("pve02 is off, lose 0 s", False),
        ("pve02 is off", False),
        ("pve02, accept data loss", False),
    ],
)
def test_a_confirmation_text_must_state_that_the_node_is_off_and_accept_the_data_loss(
    stage: Stage, text: str, accepted: bool
) -> None:
    assert is_confirmed_by(plan_failover(stage.process("one")), text) is accepted


def test_a_failover_with_unknown_data_loss_needs_its_own_confirmation_text(stage: Stage) -> None:
    stage.world.guest(103, {"pve03": -40})
    stage.world.ha.lrm_statuses.pop("pve02")

    plan = plan_failover(stage.process("one"), FAILOVER, Accept(REPLICA_DATED_AFTER_FAILURE, "103", "test VM"))

    assert plan.report.impact[-1] == "worst-case data loss is unknown: VM 103"
    assert is_confirmed_by(plan, "pve02 is off, accept unknown data loss")
    assert not is_confirmed_by(plan, "pve02 is off, accept data loss")
