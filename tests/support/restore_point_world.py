"""An in-memory cluster with restore points on each node's storage ``local`` and on the backup server ``pbs``."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.recovery.guest_restore.listing_command import list_backups
from tests.support.backup_world import HOUR, POLLED_AT
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World

KEY, OTHER_KEY = (":".join([byte] * 32) for byte in ("a1", "b2"))
FAILED = {"state": "failed"}


class RestorePointWorld(World):
    """A cluster model with backups. A *place* is either ``pbs``, or a node name for that node's storage ``local``."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        self.contents: dict[str, list[dict[str, Any]]] = {}
        self.archive_configs: dict[str, str] = {}
        self.offline: set[tuple[str, str]] = set()
        """The nodes and storages for which the listing fails."""
        self.server_secrets = ""
        """Lines such as ``no-password`` and ``key FINGERPRINT``."""
        self.disabled_storages: list[str] = []

    def add_backup(
        self, place: str, vmid: int, *, age: int = HOUR, config: str = "", container: bool = False, **listed: Any
    ) -> str:
        """Add a backup with further keys of its listing, and return its volume ID. Without *config* it is damaged."""
        taken, guest_type = datetime.fromtimestamp(POLLED_AT - age, UTC), "lxc" if container else "qemu"
        if place == "pbs":
            group = "ct" if container else "vm"
            backup_format, volid = f"pbs-{group}", f"pbs:backup/{group}/{vmid}/{taken:%Y-%m-%dT%H:%M:%SZ}"
        else:
            backup_format = "tar.zst" if container else "vma.zst"
            volid = f"local:backup/vzdump-{guest_type}-{vmid}-{taken:%Y_%m_%d-%H_%M_%S}.{backup_format}"
        item = {"volid": volid, "vmid": vmid, "format": backup_format, "subtype": guest_type, "size": 1 << 30}
        self.contents.setdefault(place, []).append(item | {"ctime": POLLED_AT - age} | listed)
        self.archive_configs[volid] = config
        return volid

    def _restore_points(self, node: WorldNode) -> tuple[int, str, str]:
        def content(storage: str, place: str) -> str:
            if (node.name, storage) in self.offline:
                return f"error storage '{storage}' is not online\n"
            return f"content {json.dumps(self.contents.get(place, []))}\n"

        disabled = "".join(f"disabled {storage}\n" for storage in self.disabled_storages)
        server = f"storage pbs pbs 1\n{self.server_secrets}\n{content('pbs', 'pbs')}"
        return 0, f"{disabled}storage local dir 0\n{content('local', node.name)}{server}", ""

    def _archive_configs(self, _node: WorldNode) -> tuple[int, str, str]:
        damaged = "ERROR: archive contains no configuration file\n"
        blocks = (
            f"@{'config' if text else 'error'} {volid}\n{text or damaged}"
            for volid, text in self.archive_configs.items()
        )
        return 0, "".join(blocks), ""


def with_restore_point() -> RestorePointWorld:
    """Return three nodes with VM 100, which has a backup on ``pbs``."""
    world = RestorePointWorld()
    world.vm(100, "pve01", name="web")
    world.add_backup("pbs", 100, age=3 * HOUR, config="name: web\n")
    return world


def restore_point_findings(world: RestorePointWorld) -> Sequence[Finding]:
    """Return the findings of ``guest.backups``."""
    return list_backups(fleet_of(world), "@all").findings
