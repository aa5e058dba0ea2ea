"""The initial placement of the guests in the reboot tests, and the boot count of each node."""

from __future__ import annotations

from tests.support.drain_stage import DrainStage, DrainWorld

ORIGINAL_PLACEMENT = {100: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


def boot_counts(stage: DrainStage) -> dict[str, int]:
    assert isinstance(stage.world, DrainWorld)
    return {name: node.boot_number for name, node in stage.world.nodes.items()}
