"""HA disarmed for the time of a rolling restart, in memory: armed again at the end, by undo, and by clean."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.engine import planning, runs
from pvefleet.ha.disarm import ArmHa, DisarmHa
from tests.support import branches, takeover
from tests.support.ha_world import HaWorld
from tests.support.scenarios.disarmed_ha import ARM, DISARM, RUN, asked, disarmed, staged
from tests.support.stage import Process, Stage, restarts

RESTART = "systemctl restart corosync"


def planned(process: Process, *, disarm_ha: bool = True) -> planning.Planned:
    procedure = RestartCorosync(disarm_ha=disarm_ha)
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def is_armed(stage: Stage) -> bool:
    assert isinstance(stage.world, HaWorld)
    return "disarm" not in stage.world.ha.manager


def test_without_it_the_armed_watchdogs_refuse(tmp_path: Path) -> None:
    plan = planned(staged(tmp_path / "stage").process("one"), disarm_ha=False)
    assert plan.report.refusals == ("RST-W-0001:pve02", "RST-W-0001:pve01"), "the manager's node last"


def test_it_is_disarmed_first_and_armed_last(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert asked(stage) == [DISARM, RESTART, RESTART, RESTART, ARM]
    assert is_armed(stage)


def test_nothing_is_disarmed_where_no_watchdog_is_armed(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", HaWorld(3), restarts)
    start(stage.process("one"))
    assert asked(stage) == [RESTART] * 3


def test_what_somebody_else_has_disarmed_stays_disarmed(tmp_path: Path) -> None:
    stage = disarmed(tmp_path / "stage")

    start(stage.process("one"))

    assert asked(stage) == [RESTART] * 3
    assert not is_armed(stage)


def test_an_older_release_cannot_be_disarmed(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world["pve03"].version = "9.1.4"
    assert planned(stage.process("one")).report.refusals == ("RST-E-0003:pve03",)


def switch(stage: Stage, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, stage.process("two").site().observe(procedure.reads), ())


def test_disarmed_by_hand_it_stays_so_until_it_is_armed_by_hand(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = runs.start(switch(stage, DisarmHa()), stage.process("two").site(), RUN)
    assert (report.state, asked(stage), is_armed(stage)) == (RunState.DONE, [DISARM], False)
    assert switch(stage, DisarmHa()).report.steps == ()

    report = runs.start(switch(stage, ArmHa()), stage.process("three").site(), f"{RUN[:-1]}2")
    assert (report.state, asked(stage), is_armed(stage)) == (RunState.DONE, [DISARM, ARM], True)


def test_it_is_not_armed_while_a_node_is_away(tmp_path: Path) -> None:
    stage = disarmed(tmp_path / "stage")
    stage.world.kill("pve03")

    assert switch(stage, ArmHa()).report.refusals == (
        "ha/arm: pve03 is not confirmed down: it was not checked for signs of life",
    )


@pytest.mark.sweep
@pytest.mark.parametrize("how", ["resumed", "undone", "cleaned"])
def test_killed_at_any_moment_it_is_armed_again_in_the_end(tmp_path: Path, how: str) -> None:
    take_up = {"resumed": runs.resume, "undone": runs.undo, "cleaned": runs.clean}[how]

    def check(stage: Stage, moment: int) -> None:
        report = takeover.take_up(stage.process("two"), RestartCorosync, take_up, sweep=f"with HA disarmed {how}")
        assert report is None or str(report.state) == ("done" if how == "resumed" else how), moment
        assert is_armed(stage), moment
        assert asked(stage).count(DISARM) <= 1, moment

    branches.sweep(tmp_path, staged, start, check)
