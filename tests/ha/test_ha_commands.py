"""A guest that HA has in error takes no order but to be disabled: it is let go all the same, and keeps no other."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import runs
from pvefleet.engine.acceptance import Accept
from pvefleet.failover.procedure import Failover
from pvefleet.findings.failover import HA_NOT_RECOVERING
from pvefleet.snapshots.rollback import RollbackGuest
from tests.support import branches
from tests.support.cut_short import cut_short
from tests.support.failover_stage import FailoverStage
from tests.support.ha_world import HaWorld, in_error
from tests.support.scenarios import failover as failing
from tests.support.scenarios import snapshots_rollback_guest as returning
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Process, Stage
from tests.support.swept import SWEPT, moments
from tests.support.takeover import take_up

OPTIONS = {"max_restart": 3, "failback": 0, "comment": "the one db"}
CONFIGURED = "vm: 100\n\tstate started\n\tmax_restart 3\n\tfailback 0\n\tcomment the one db\n\n"
ACCEPT = Accept(HA_NOT_RECOVERING, "100", "HA has given it up")


def given_up(world: HaWorld, node: str, *, managed: bool) -> None:
    """HA has guest 100 in error, and a manager lives that can clear that, or none."""
    world.add("vm:100", node, state="error", running=False, exists=False, **OPTIONS)
    world.ha.manager_age = 4 if managed else 4000


def failover(folder: Path, *, managed: bool) -> FailoverStage:
    """Guest 100 of the dead node is in error."""
    stage = failing.staged(folder)
    given_up(stage.cluster, "pve02", managed=managed)
    in_error(stage.root, "vm:100", rounds=2 if managed else None)
    return stage


def rollback(folder: Path, *, managed: bool) -> SnapshotStage:
    """So is the guest that is to go back."""
    world: SnapshotWorld = returning.world()
    given_up(world, "pve01", managed=managed)
    stage = staged(folder, world)
    in_error(stage.root, "vm:100", rounds=2 if managed else None)
    return stage


def fail_over(process: Process) -> RunReport:
    return failing.start(process, failing.FAILOVER, ACCEPT)


def roll_back(process: Process) -> RunReport:
    return runs.start(returning.planned(process, returning.back()), process.site(), failing.RUN)


def asked(stage: Stage) -> list[str]:
    """What HA was asked for, and has taken."""
    return [line.removeprefix("ha-manager ") for _, line in stage.asked if line.startswith("ha-manager")]


LET_GO = {
    True: ["set vm:100 --state disabled", "set vm:100 --state ignored"],
    False: ["remove vm:100 --purge 0"],
}
"""With a manager, and without one."""


@pytest.mark.slow
@pytest.mark.parametrize("managed", [True, False])
def test_a_failover_takes_it_along(tmp_path: Path, managed: bool) -> None:
    stage = failover(tmp_path / "stage", managed=managed)
    plan = failing.planned(stage.process("zero"), failing.FAILOVER, ACCEPT).report
    (step,) = [step for step in plan.steps if step.id == "ha/ignore"]
    assert ("disabled first, which stops the guest" if managed else "temporarily removed from HA") in step.title

    report = fail_over(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.runs == {100: "pve03", 101: "pve03"}
    assert asked(stage) == LET_GO[managed]
    line = "ha-manager add vm:100 --state started --max_restart=3 --failback=0 '--comment=the one db'"
    assert any(one.endswith(line) for one in report.next) is not managed


@pytest.mark.slow
@pytest.mark.parametrize("managed", [True, False])
def test_taken_back_ha_has_it_with_all_that_was_set(tmp_path: Path, managed: bool) -> None:
    stage = failover(tmp_path / "stage", managed=managed)
    stage.fails(100, 101)
    fail_over(stage.process("one"))

    report = take_up(stage.process("two"), Failover, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE
    assert stage.cluster.ha.resources == CONFIGURED


@pytest.mark.slow
def test_one_that_ha_does_not_let_go_stays_and_the_others_run(tmp_path: Path) -> None:
    """It was in order when the plan was made, and nobody lives who would clear the error: it is not taken out of HA."""
    stage = failing.staged(tmp_path / "stage")
    stage.cluster.ha.resources = CONFIGURED
    in_error(stage.root, "vm:100", rounds=None)

    report = fail_over(stage.process("one"))

    assert report.state is RunState.STUCK
    assert (
        "guest 100 was not moved from pve02: could not release vm:100 from HA: service 'vm:100' in error state"
        in failing.said(report)
    )
    assert (stage.runs, stage.places[100]) == ({101: "pve03"}, "pve02")
    assert not any("rollback" in line and "vm-100-" in line for _, line in stage.asked)
    cleaned = take_up(stage.process("two"), Failover, runs.undo, sweep="undone")
    assert cleaned is not None


@pytest.mark.parametrize("managed", [True, False])
def test_a_rollback_puts_it_back_under_ha(tmp_path: Path, managed: bool) -> None:
    stage = rollback(tmp_path / "stage", managed=managed)

    report = roll_back(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.run == ["qm rollback 100 three"]
    assert asked(stage)[:-1] == LET_GO[managed]
    assert stage.guests.ha.resources == CONFIGURED


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
def test_a_rollback_killed_at_any_moment(tmp_path: Path, managed: bool) -> None:
    def go_on(stage: SnapshotStage, moment: int) -> None:
        report = take_up(stage.process("two"), RollbackGuest)
        assert report is None or report.state is RunState.DONE, (moment, report.steps)
        assert stage.run == ["qm rollback 100 three"] or report is None, moment
        assert stage.guests.ha.resources == CONFIGURED, moment

    branches.sweep(tmp_path, lambda folder: rollback(folder, managed=managed), roll_back, go_on)


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
def test_a_failover_killed_at_any_moment(tmp_path: Path, managed: bool) -> None:
    def go_on(stage: FailoverStage, moment: int) -> None:
        failing.resumed(stage, moment)
        assert stage.twice == [], moment

    branches.sweep(tmp_path, lambda folder: failover(folder, managed=managed), fail_over, go_on)


Staged = Callable[..., FailoverStage | SnapshotStage]


CHANGES: dict[type[Any], tuple[Staged, Callable[[Process], RunReport]]] = {
    Failover: (failover, fail_over),
    RollbackGuest: (rollback, roll_back),
}


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
@pytest.mark.parametrize("kind", CHANGES)
def test_cut_short_while_it_is_let_go(tmp_path: Path, kind: type[Any], managed: bool) -> None:
    make, begin = CHANGES[kind]
    calm = make(tmp_path / "calm", managed=managed)
    count = cut_short(calm, "pve01")
    seen: list[tuple[int, bool]] = []
    begin(calm.process("one", at_moment=lambda _: seen.append((len(count.read_text()), bool(asked(calm))))))
    # How many commands had been run before the script that asks HA, and after it.
    first = max(commands for commands, has_asked in seen if not has_asked)
    last = min(commands for commands, has_asked in seen if has_asked)
    assert last - first > len(LET_GO[managed])

    resumed = SWEPT.total()
    for at in moments(last - first, 3, anchored=True):
        stage = make(tmp_path / f"cut-{at}", managed=managed)
        cut_short(stage, "pve01", at=first + at + 1)
        if begin(stage.process("one")).state is not RunState.DONE:
            report = take_up(stage.process("two"), kind, sweep="done after a script was cut short")
            assert report is not None
            assert report.state is RunState.DONE, (at, report.steps)
        # One that was disabled already may be so once more.
        assert list(dict.fromkeys(asked(stage)))[: len(LET_GO[managed])] == LET_GO[managed], at
    assert SWEPT.total() > resumed, "no cut left a run to resume"
