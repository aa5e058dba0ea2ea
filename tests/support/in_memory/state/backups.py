"""The guest backups of the in-memory cluster."""

from __future__ import annotations

import json
import re
import time
from dataclasses import dataclass, field
from typing import Any

from tests.support.in_memory.node import NOW, Answer, WorldNode

HOUR = 3600
_DEFAULT_STORAGES = {"local": "dir", "nas": "nfs"}


def vm_config(vmid: int, more: str = "") -> str:
    """Return the configuration of a VM with one disk on ZFS, without its name."""
    return f"memory: 512\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n{more}"


def listing_with(volid: str, vmid: int, *, taken: int = 1767315600, size: int = 10**9) -> Answer:
    """Return the answer of a backup source on a node that can read only this backup."""
    kind = "lxc" if re.search("-lxc-|/ct/", volid) else "qemu"
    archive_format = volid.partition(".")[2] or "pbs-vm"
    item = {"volid": volid, "vmid": vmid, "subtype": kind, "format": archive_format, "ctime": taken, "size": size}
    return 0, f"storage {volid.partition(':')[0]} dir 0\ncontent {json.dumps([item])}\n", ""


@dataclass
class BackupStorage:
    """A storage for backups. Every type except ``dir`` is shared."""

    type: str = "pbs"
    secrets: str = ""
    """What the nodes report about its credentials, such as ``no-password`` or ``key FINGERPRINT``."""
    offline_on: set[str] = field(default_factory=set)
    is_disabled: bool = False


class Backups:
    """The part of :class:`World` that holds backups, and their storages, jobs and tasks."""

    nodes: dict[str, WorldNode]
    storage_cfg: str

    def __init__(self) -> None:
        super().__init__()
        self.archives: dict[str, str | None] = {}
        """The guest configuration in each backup, by volume ID; None if it cannot be extracted."""
        self.truncated_archives: set[str] = set()
        """The backups whose disk data is damaged."""
        self.listings: dict[tuple[str, str], list[dict[str, Any]]] = {}
        """The backups by node and storage. The node is empty for a shared storage."""
        self.backup_storages: dict[str, BackupStorage] = {}
        """Without an entry, only the source ``restore-points`` lists backups: those on ``local`` and ``nas``."""
        self.backup_jobs: dict[str, str] = {}
        """The options of each job, separated by semicolons."""
        self.backup_tasks: dict[str, list[str]] = {}
        self.backup_clock = int(NOW)
        """The time from which the ages of backups, tasks and listings are counted."""
        self.listing_age = 0

    def backup(
        self, vmid: int, text: str | None = "", *, age: int = HOUR, node: str = "", storage: str = "", **listed: Any
    ) -> str:
        """Add a backup with the configuration *text*, and return its volume ID. With None, the backup is damaged.

        The default storage is ``local`` on *node*, or else the first of ``backup_storages``, or else ``nas``.
        """
        config, taken = text or f"name: vm{vmid}\n{vm_config(vmid)}", self.backup_clock - age
        kind, group, extension = ("lxc", "ct", "tar.zst") if "rootfs:" in config else ("qemu", "vm", "vma.zst")
        storage = storage or ("local" if node else next(iter(self.backup_storages), "nas"))
        name = f"vzdump-{kind}-{vmid}-%Y_%m_%d-%H_%M_%S.{extension}"
        if storage in self.backup_storages and self.backup_storages[storage].type == "pbs":
            name, extension = f"{group}/{vmid}/%Y-%m-%dT%H:%M:%SZ", f"pbs-{group}"
        volid = f"{storage}:backup/{time.strftime(name, time.gmtime(taken))}"
        keys = re.findall(r"^(scsi\d+): (?!.*backup=0)", config, re.MULTILINE)
        config += "".join(f"#qmdump#map:{key}:drive-{key}:local-zfs:raw:\n" for key in keys)
        self.archives[volid] = None if text is None else config
        item = {"volid": volid, "vmid": vmid, "subtype": kind, "format": extension, "ctime": taken, "size": 2**30}
        self.listings.setdefault((node, storage), []).append(item | listed)
        return volid

    def prune_backups(self, vmid: int) -> None:
        """Remove all backups of a guest from the storages."""
        for listing in self.listings.values():
            listing[:] = [item for item in listing if item["vmid"] != vmid]

    def backup_task(self, node: str, vmid: int | str, status: str, *, age: int = 60, storage: str = "pbs") -> None:
        """Add the result of a finished task; *vmid* is ``-`` if the task reached no guest."""
        ended = self.backup_clock - age
        upid = f"UPID:{node}:00000BAD:00001234:{ended - 5:08X}:vzdump::root@pam:"
        self.backup_tasks.setdefault(node, []).append(f"{upid} {ended:08X} {storage} {vmid} {status}\n")

    def _backups_on(self, node: WorldNode, storage: str) -> list[dict[str, Any]]:
        return self.listings.get(("", storage), []) + self.listings.get((node.name, storage), [])

    def _list_storages(self, node: WorldNode, storages: dict[str, BackupStorage], *, delegates: bool = False) -> Answer:
        text = ""
        for name, storage in sorted(storages.items()):
            head = f"storage {name} {storage.type} {int(storage.type != 'dir')}\n"
            head += f"time {self.backup_clock - self.listing_age}\n{storage.secrets}".rstrip()
            if storage.is_disabled:
                text = f"disabled {name}\n{text}"
            elif delegates and storage.type != "dir":
                text = f"delegated {name}\n{text}"
            elif node.name in storage.offline_on:
                text += f"{head}\nerror storage '{name}' is not online\n"
            else:
                text += f"{head}\ncontent {json.dumps(self._backups_on(node, name))}\n"
        return 0, text, ""

    def _restore_points(self, node: WorldNode) -> Answer:
        storages = self.backup_storages or {
            name: BackupStorage(kind) for name, kind in _DEFAULT_STORAGES.items() if f": {name}\n" in self.storage_cfg
        }
        return self._list_storages(node, storages)

    def _archive_configs(self, _node: WorldNode) -> Answer:
        blocks = (
            f"@error {volid}\nERROR: archive contains no configuration file\n"
            if text is None
            else f"@config {volid}\n{text}"
            for volid, text in self.archives.items()
        )
        return 0, "".join(blocks), ""

    def _backups(self, node: WorldNode) -> Answer:
        return self._list_storages(node, self.backup_storages)

    def _backup_list(self, node: WorldNode) -> Answer:
        lister = (self.members(node.name) or [node])[0]
        return self._list_storages(node, self.backup_storages, delegates=node is not lister)

    def _backup_jobs(self, _node: WorldNode) -> Answer:
        return 0, "".join(f"job {name};{options};" for name, options in self.backup_jobs.items()).replace(";", "\n"), ""

    def _backup_tasks(self, node: WorldNode) -> Answer:
        return 0, "".join(self.backup_tasks.get(node.name, ())), ""

    def _backup_keys(self, _node: WorldNode) -> Answer:
        return 0, "", ""
