"""A node that returns, a workstation that sleeps, and journals that cannot be written, in the middle of a failover."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from pvefleet.core.errors import Superseded
from pvefleet.core.node import CommandResult
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.failover import resume_failover, run_failover

pytestmark = pytest.mark.slow


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    world = make_failover_world()
    world.guest(100, {"pve03": 60})
    return stage_with_dead_node(tmp_path, world)


def before_script(stage: Stage, marker: str, event: Callable[[], object]) -> None:
    """Run *event* once, between the gate of a step and its script."""
    run_script = stage.run_script

    def hook(name: str, argv: Sequence[str], text: str) -> CommandResult:
        if marker in text:
            stage.run_script = run_script
            event()
        return run_script(name, argv, text)

    stage.run_script = hook


def test_guest_stays_on_a_node_that_returns_between_the_gate_and_the_move(stage: Stage) -> None:
    before_script(stage, "pvefleet-move", lambda: (stage.power_on("pve02"), stage.advance_time(5)))
    run_failover(stage.process("one"))
    assert (stage.world.owners, stage.world.running_on) == ({100: "pve02"}, {100: "pve02"})


def test_disks_are_not_rolled_back_if_the_guest_is_moved_by_hand_after_the_gate(stage: Stage) -> None:
    stage.world.guest(101, {"pve03": 60}, disks=2)
    stage.world.replicated(101, 0, 5, "pve03")

    def by_hand() -> None:
        stage.world.move_config(101, "pve03")
        stage.run("pve03", "qm start 101")

    before_script(stage, "pvefleet-back", by_hand)
    run_failover(stage.process("one"))
    assert stage.world.running_on[101] == "pve03"
    assert not [line for _, line in stage.commands_run if line.startswith("zfs rollback")]


def test_sleeping_workstation_cannot_act_after_another_operator_has_undone_the_run(stage: Stage) -> None:
    def asleep() -> None:
        stage.advance_time(7200)
        assert resume_failover(stage.process("two"), runs.undo).state is RunState.UNDONE

    before_script(stage, "pvefleet-move", asleep)
    with pytest.raises(Superseded):
        run_failover(stage.process("one"))
    assert (stage.world.owners, stage.world.running_on) == ({100: "pve02"}, {})


def test_failover_completes_with_a_note_if_the_workstations_disk_fills_up(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    before_script(stage, "pvefleet-move", lambda: monkeypatch.setattr(journal_copies, "_append", full))
    report = run_failover(stage.process("one"))
    assert (report.state, stage.world.running_on) == (RunState.DONE, {100: "pve03"})
    assert any("this workstation is incomplete" in note for note in report.notes)


def test_move_waits_for_a_resume_if_the_acting_node_cannot_write_its_journal(stage: Stage) -> None:
    def journal() -> Path:
        return next((stage.root / "nodes/pve01/pvefleet/runs").glob("*/journal"))

    def fill() -> None:
        path = journal()
        path.rename(stage.root / "journal")
        path.mkdir()

    before_script(stage, "pvefleet-move", fill)
    assert run_failover(stage.process("one")).state is RunState.STOPPED
    assert stage.world.owners == {100: "pve02"}
    path = journal()
    path.rmdir()
    (stage.root / "journal").rename(path)
    assert resume_failover(stage.process("two")).state is RunState.DONE
    assert stage.world.running_on == {100: "pve03"}
