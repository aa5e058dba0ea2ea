"""Runs that have stopped, and the manual changes that an operator makes before the resume."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli import consent
from pvefleet.cli import runs as run_commands
from pvefleet.cli.consent import require_confirmation_text
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.snapshots_rollback_guest import make_rollback, world_with_three_snapshots
from tests.support.stage_operator import StageOperator

DAY = 86400


def kill_after(operator: StageOperator, *words: str) -> None:
    """Kill the operator's process once, after the first native command that contains all *words*."""
    pattern = "".join(rf"(?=.*\b{word}\b)" for word in words)
    operator.stage.before(pattern, lambda _: operator.process.kill(), times=1)


def story(operator: StageOperator) -> str:
    return "\n".join(operator.transcript)


def check_confirmations(operator: StageOperator) -> None:
    """Make the operator type only what the command line has."""
    for module in (consent, run_commands):
        operator.monkeypatch.setattr(module, "require_confirmation_text", require_confirmation_text)


def failed_rollback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Stage, StageOperator]:
    stage = Stage(tmp_path, world_with_three_snapshots())
    stage.world.obstacles["rollback", 100] = "I/O error"
    operator = StageOperator(stage, monkeypatch)
    operator.change(make_rollback(start=True))
    stage.world.obstacles.clear()
    stage.commands_run.clear()
    return stage, operator


def unlock_and_start(stage: Stage) -> None:
    conf = stage.world.config(100)
    del conf.options["lock"]
    stage.world.save(100, conf)
    stage.world["pve01"].vms[100] = "running"


def rollback_killed_before_it_began(tmp_path: Path, monkeypatch) -> tuple[Stage, StageOperator]:
    stage = Stage(tmp_path, world_with_three_snapshots(ha=True))
    operator = StageOperator(stage, monkeypatch)
    kill_after(operator, "ignored")
    operator.change(make_rollback())
    check_confirmations(operator)
    return stage, operator


def add_disk(stage: Stage) -> None:
    conf = stage.world.config(100)
    conf.options["scsi1"] = "local-zfs:vm-100-disk-1,size=4G"
    stage.world.save(100, conf)
    stage.world.add_disks()


def take_snapshot(stage: Stage, vmid: int, name: str) -> None:
    conf = stage.world.config(vmid)
    conf.snapshots[name] = {"parent": conf.options["parent"], "snaptime": str(int(stage.now))}
    conf.options["parent"] = name
    stage.world.save(vmid, conf)
