"""What must never happen on a cluster. The programs call these checks, so every test makes them."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING

from tests.support.in_memory.state.guests import Copy, Place

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

_OWNER_OF_VOLUME = re.compile(r"(?:vm|subvol)-(\d+)-disk-")


def check_start(stage: Stage, name: str, vmid: int) -> None:
    """No guest runs twice."""
    for other in stage.world.nodes_running(vmid):
        stage.violate(f"guest {vmid} was started on {name} while it was running on {other}")


def check_loss(stage: Stage, name: str, dataset: str, *, is_replaced: bool = False) -> None:
    """No last copy is destroyed. Call this before a volume is destroyed, or overwritten by a replica."""
    world, owner = stage.world, _OWNER_OF_VOLUME.search(dataset)
    volume = world.pools.volumes[name][dataset]
    if not owner or (vmid := int(owner[1])) in stage.may_lose_data:
        return
    others = [
        other
        for volumes in world.pools.volumes.values()
        for other_dataset, other in volumes.items()
        if other is not volume and f"-{vmid}-disk-" in other_dataset
    ]
    has_copy = any(dataset in volumes for node, volumes in world.pools.volumes.items() if node != name)
    has_own_writes = volume.writes.difference(*(other.writes for other in others))
    if world.place(vmid) and dataset not in world.datasets(vmid):
        # The replica of a disk that the guest has given up holds no unreplicated data.
        has_own_writes -= world.pools.replicated_writes(volume)
    # A test that does not track the writes gives only their size. Mounting a file system changes that size too.
    if has_own_writes or (volume.written and not volume.writes and volume.files != "unchanged"):
        stage.violate(f"unreplicated data of guest {vmid} was destroyed: {dataset} on {name}")
    elif not is_replaced and not has_copy and world.place(vmid) and dataset in world.datasets(vmid):
        stage.violate(f"the last copy of a disk of guest {vmid} was destroyed: {dataset} on {name}")


def check_configs(stage: Stage, copy: Copy, removed: Collection[tuple[Place, str]], added: Collection[Place]) -> None:
    """No guest has two configurations, and no configuration with a disk is deleted without a copy."""
    vmids = [vmid for _, _, vmid in copy.confs]
    for vmid in {vmid for _, _, vmid in added if vmids.count(vmid) > 1}:
        stage.violate(f"guest {vmid} has two configurations")
    for (_, _, vmid), text in removed:
        if vmid not in vmids and _OWNER_OF_VOLUME.search(text) and text not in copy.files.values():
            stage.violate(f"the configuration of guest {vmid} was deleted")


def check_write(stage: Stage, name: str, paths: Collection[str], *, is_writable: bool) -> None:
    """Nothing is written to /etc/pve without quorum. The programs refuse that, but a shell's redirection cannot."""
    if paths and not is_writable:
        stage.violate(f"{name} wrote to /etc/pve without quorum: {', '.join(sorted(paths))}")
