"""The guest backups of the in-memory cluster."""

from __future__ import annotations

import json
import re
import time
from typing import Any

from tests.support.in_memory.node import NOW, Answer, WorldNode

HOUR = 3600


def vm_config(vmid: int, more: str = "") -> str:
    """Return the configuration of a VM with one disk on ZFS, without its name."""
    return f"memory: 512\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n{more}"


class Backups:
    """The part of :class:`World` to which :meth:`backup` adds archives."""

    nodes: dict[str, WorldNode]
    storage_cfg: str

    def __init__(self) -> None:
        super().__init__()
        self.archives: dict[str, str | None] = {}
        """The guest configuration in each backup, by volume ID; None if it cannot be extracted."""
        self.truncated_archives: set[str] = set()
        """The backups whose disk data is damaged."""
        self.listings: dict[tuple[str, str], list[dict[str, Any]]] = {}
        """The backups that each node lists, by node and storage."""

    def backup(self, vmid: int, text: str = "", *, age: int = HOUR, node: str = "", **listed: Any) -> str:
        """Add a backup to the shared storage, or to the local storage of *node*, and return its volume ID."""
        text = text or f"name: vm{vmid}\n{vm_config(vmid)}"
        kind, extension = ("lxc", "tar.zst") if "rootfs:" in text else ("qemu", "vma.zst")
        storage, taken = "local" if node else "nas", int(NOW) - age
        volid = f"{storage}:backup/vzdump-{kind}-{vmid}-{time.strftime('%Y_%m_%d-%H_%M_%S', time.gmtime(taken))}"
        volid += f".{extension}"
        keys = re.findall(r"^(scsi\d+): (?!.*backup=0)", text, re.MULTILINE)
        self.archives[volid] = text + "".join(f"#qmdump#map:{key}:drive-{key}:local-zfs:raw:\n" for key in keys)
        item = {"volid": volid, "vmid": vmid, "subtype": kind, "format": extension, "ctime": taken, "size": 2**30}
        for name in [node] if node else self.nodes:
            self.listings.setdefault((name, storage), []).append(item | listed)
        return volid

    def _restore_points(self, node: WorldNode) -> Answer:
        blocks = (
            f"storage {name} {kind}\ncontent {json.dumps(self.listings.get((node.name, name), []))}\n"
            for name, kind in (("local", "dir 0"), ("nas", "nfs 1"))
            if f": {name}\n" in self.storage_cfg
        )
        return 0, "".join(blocks), ""

    def _archive_configs(self, _node: WorldNode) -> Answer:
        return 0, "".join(f"@config {volid}\n{text}" for volid, text in self.archives.items()), ""
