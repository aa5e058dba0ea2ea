"""Tests for releasing an HA resource in error state during a failover or a rollback.

HA accepts no request for such a resource except to disable it. The resource is released anyway, and does not block
other guests.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from pathlib import Path
from typing import Any

import pytest

from lab.pve.ha import section
from pvefleet.core.findings.failover import HA_NOT_RECOVERING
from pvefleet.engine import runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.snapshots.rollback import RollbackGuest
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios import failover as failing
from tests.support.scenarios import snapshots_rollback_guest as returning
from tests.support.script_kills import kill_script
from tests.support.sweep_sampling import SWEPT, sample_kill_points

pytestmark = pytest.mark.slow

OPTIONS = {"max_restart": 3, "failback": 0, "comment": "the one db"}
CONFIGURED = "vm: 100\n\tstate started\n\tmax_restart 3\n\tfailback 0\n\tcomment the one db\n\n"
ACCEPT = Accept(HA_NOT_RECOVERING, "100", "HA has given it up")


def add_resource_in_error(world: World, node: str, *, managed: bool) -> None:
    """Add guest 100 as an HA resource in error state. With *managed*, an active CRM can clear the error."""
    world.add("vm:100", node, state="error", running=False, exists=False, **OPTIONS)
    if not managed:
        world.stop_crms(seconds=4000)


def failover_stage(directory: Path, *, managed: bool) -> Stage:
    """Return an in-memory cluster in which guest 100 of the dead node is in HA error state."""
    stage = failing.make_failover_stage(directory)
    add_resource_in_error(stage.world, "pve02", managed=managed)
    return stage


def rollback_stage(directory: Path, *, managed: bool) -> Stage:
    """Return an in-memory cluster in which the guest to roll back is in HA error state."""
    world: World = returning.world_with_three_snapshots()
    add_resource_in_error(world, "pve01", managed=managed)
    return Stage(directory, world)


def fail_over(process: Process) -> RunReport:
    return failing.run_failover(process, failing.FAILOVER, ACCEPT)


def roll_back(process: Process) -> RunReport:
    return runs.start(returning.plan_rollback(process, returning.make_rollback()), process.run_context(), failing.RUN)


def ha_commands_run(stage: Stage) -> list[str]:
    """Return the ha-manager commands without the retries."""
    return [line.removeprefix("ha-manager ") for line, _ in groupby(stage.commands("^ha-manager"))]


RELEASE_COMMANDS = {
    True: ["set vm:100 --state ignored", "set vm:100 --state disabled", "set vm:100 --state ignored"],
    False: ["set vm:100 --state ignored", "remove vm:100 --purge 0"],
}
"""The commands that release the resource, by whether a CRM is active. The first attempt is rejected."""


@pytest.mark.parametrize("managed", [True, False])
def test_a_failover_releases_and_starts_an_ha_resource_in_error_state(tmp_path: Path, managed: bool) -> None:
    stage = failover_stage(tmp_path / "stage", managed=managed)
    plan = failing.plan_failover(stage.process("zero"), failing.FAILOVER, ACCEPT).report
    (step,) = [step for step in plan.steps if step.id == "ha/ignore"]
    assert ("disabled first, which stops the guest" if managed else "temporarily removed from HA") in step.title

    report = fail_over(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.world.running_on == {100: "pve03", 101: "pve03"}
    assert ha_commands_run(stage) == RELEASE_COMMANDS[managed]
    lines = [note[note.index("ha-manager add") :] for note in report.next if "ha-manager add" in note]
    assert len(lines) == (0 if managed else 1)
    assert "the one db" not in repr((plan, report, [file.read_text() for file in tmp_path.glob("**/runs/*/header")]))
    for line in lines:
        assert stage.shell.run("pve01", ("/bin/sh", "-c", line)).exit == 0
        assert section.parse(stage.world.ha.resources) == section.parse(CONFIGURED)


@pytest.mark.parametrize("managed", [True, False])
def test_undoing_a_failover_restores_the_ha_resource_with_all_its_options(tmp_path: Path, managed: bool) -> None:
    stage = failover_stage(tmp_path / "stage", managed=managed)
    stage.world.obstacles = {("start", vmid): "no such bridge" for vmid in (100, 101)}
    fail_over(stage.process("one"))

    report = resume_open_run(stage.process("two"), Failover, runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE
    assert section.parse(stage.world.ha.resources) == section.parse(CONFIGURED)


def test_a_failover_skips_a_guest_that_ha_does_not_release_and_starts_the_others(tmp_path: Path) -> None:
    """The resource enters error state after planning, and no CRM can clear the error. It is not removed from HA."""
    stage = failing.make_failover_stage(tmp_path / "stage")
    stage.world.ha.resources = CONFIGURED
    stage.world.stop_crms()
    in_error = {"service_status": {"vm:100": {"node": "pve02", "state": "error", "uid": "uid100"}}}
    stage.before("^ha-manager", lambda _: stage.world.ha.manager.update(in_error), times=1)

    report = fail_over(stage.process("one"))

    assert report.state is RunState.STUCK
    assert (
        "guest 100 was not moved from pve02: could not release vm:100 from HA: service 'vm:100' in error state"
        in failing.step_reasons(report)
    )
    assert (stage.world.running_on, stage.world.owners[100]) == ({101: "pve03"}, "pve02")
    assert not any("rollback" in line and "vm-100-" in line for _, line in stage.commands_run)
    cleaned = resume_open_run(stage.process("two"), Failover, runs.undo, sweep="undone")
    assert cleaned is not None


@pytest.mark.parametrize("managed", [True, False])
def test_a_rollback_of_a_guest_in_ha_error_state_restores_its_ha_configuration(tmp_path: Path, managed: bool) -> None:
    stage = rollback_stage(tmp_path / "stage", managed=managed)

    report = roll_back(stage.process("one"))

    assert report.state is RunState.DONE
    assert stage.guest_commands == ["qm rollback 100 three"]
    assert ha_commands_run(stage)[: len(RELEASE_COMMANDS[managed])] == RELEASE_COMMANDS[managed]
    assert section.parse(stage.world.ha.resources) == section.parse(CONFIGURED)


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
def test_a_rollback_of_a_guest_in_ha_error_state_can_be_resumed_from_every_kill_point(
    tmp_path: Path, managed: bool
) -> None:
    def resume_and_check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), RollbackGuest)
        assert report is None or report.state is RunState.DONE, (kill_point, report.steps)
        assert stage.guest_commands == ["qm rollback 100 three"] or report is None, kill_point
        assert section.parse(stage.world.ha.resources) == section.parse(CONFIGURED), kill_point

    kill_sweep.sweep(
        tmp_path, lambda directory: rollback_stage(directory, managed=managed), roll_back, resume_and_check
    )


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
def test_a_failover_of_a_guest_in_ha_error_state_can_be_resumed_from_every_kill_point(
    tmp_path: Path, managed: bool
) -> None:
    def resume_and_check(stage: Stage, kill_point: int) -> None:
        failing.assert_resume_completes_failover(stage, kill_point)

    kill_sweep.sweep(
        tmp_path, lambda directory: failover_stage(directory, managed=managed), fail_over, resume_and_check
    )


Staged = Callable[..., Stage | Stage]


CHANGES: dict[type[Any], tuple[Staged, Callable[[Process], RunReport]]] = {
    Failover: (failover_stage, fail_over),
    RollbackGuest: (rollback_stage, roll_back),
}


@pytest.mark.sweep
@pytest.mark.parametrize("managed", [True, False])
@pytest.mark.parametrize("kind", CHANGES)
def test_a_run_can_be_resumed_after_the_script_that_releases_an_ha_resource_is_interrupted(
    tmp_path: Path, kind: type[Any], managed: bool
) -> None:
    make, begin = CHANGES[kind]
    baseline = make(tmp_path / "calm", managed=managed)
    count = kill_script(baseline, "pve01")
    samples: list[tuple[int, bool]] = []
    begin(
        baseline.process(
            "one", on_kill_point=lambda _: samples.append((len(count.read_text()), bool(ha_commands_run(baseline))))
        )
    )
    # Find how many commands had run before and after the script that calls ha-manager.
    first = max(commands for commands, has_called_ha in samples if not has_called_ha)
    last = min(commands for commands, has_called_ha in samples if has_called_ha)
    assert last - first > len(RELEASE_COMMANDS[managed])

    resumed = SWEPT.total()
    for offset in sample_kill_points(last - first, 3, anchored=True):
        stage = make(tmp_path / f"cut-{offset}", managed=managed)
        kill_script(stage, "pve01", at=first + offset + 1)
        if begin(stage.process("one")).state is not RunState.DONE:
            report = resume_open_run(stage.process("two"), kind, sweep="done after a script was cut short")
            assert report is not None
            assert report.state is RunState.DONE, (offset, report.steps)
        # The resumed run may disable the resource a second time.
        expected = list(dict.fromkeys(RELEASE_COMMANDS[managed]))
        assert list(dict.fromkeys(ha_commands_run(stage)))[: len(expected)] == expected, offset
    assert SWEPT.total() > resumed, "no interruption left a run to resume"
