"""The initial placement of the guests in the reboot tests, and the boot count of each node."""

from __future__ import annotations

from tests.support.in_memory.stage import Stage

ORIGINAL_PLACEMENT = {100: "pve02", 102: "pve02", 103: "pve02", 110: "pve01"}


def boot_counts(stage: Stage) -> dict[str, int]:
    return {name: node.boot_number for name, node in stage.world.nodes.items()}
