"""Setup and helpers that tests/maintenance/test_reboot.py shares with other tests."""

from __future__ import annotations

from tests.support.drain_stage import DrainStage, DrainWorld

HOME = {100: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


def boots(stage: DrainStage) -> dict[str, int]:
    assert isinstance(stage.world, DrainWorld)
    return stage.world.boots
