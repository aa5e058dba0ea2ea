"""The option ``--target-storage``: which storage receives a local volume, and whether it can import that volume."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers.guest_conf import GuestConf
from parsers.storage_cfg import Storage
from pvefleet.core.errors import UsageError
from pvefleet.core.storage.types import is_local
from pvefleet.features.guests.needs import Needs
from pvefleet.model.replicas.volumes import first_volume

_ID = r"[A-Za-z][A-Za-z0-9._-]*[A-Za-z0-9]"
_ENTRY = re.compile(rf"(?:({_ID}):)?({_ID})")


@dataclass(frozen=True, slots=True)
class StorageMap:
    """Pairs of a source and a target storage. An empty source stands for all other local storages."""

    pairs: tuple[tuple[str, str], ...] = ()

    @classmethod
    def parse(cls, text: str) -> StorageMap:
        """Parse the syntax of Proxmox VE, in which ``1`` keeps every storage."""
        pairs: dict[str, str] = {}
        for entry in () if text in ("", "1") else re.split(r"[,;\s]+", text.strip()):
            match = _ENTRY.fullmatch(entry)
            if match is None or (match[1] or "") in pairs:
                problem = "is a second target for the same storage" if match else "is not STORAGE or SOURCE:TARGET"
                hint = "for example: --target-storage tank, or --target-storage local-zfs:tank,local:files"
                raise UsageError(f"--target-storage: {entry!r} {problem}", hint=hint)
            pairs[match[1] or ""] = match[2]
        return cls(tuple(pairs.items()))

    @property
    def text(self) -> str:
        """The value for ``qm migrate`` and ``pct migrate``; empty if no storage is mapped."""
        return ",".join(f"{source}:{target}" if source else target for source, target in self.pairs)

    def target_of(self, name: str, storages: Mapping[str, Storage]) -> str:
        """Return the storage that receives the volumes of the storage *name*. Volumes on shared storage stay there."""
        if not self.pairs or name not in storages or not is_local(storages[name]):
            return name
        targets = dict(self.pairs)
        return targets.get(name, targets.get("", name))

    def remaining_needs(self, needs: Needs, conf: GuestConf, storages: Mapping[str, Storage]) -> Needs:
        """Return *needs* without the storages and ZFS disks that the guest leaves behind."""
        if not self.pairs:
            return needs
        left = {name for name in storages if self.target_of(name, storages) != name}
        disks = (disk for disk in needs.disks if first_volume(conf.get(disk.key) or "").partition(":")[0] not in left)
        return replace(needs, storages=needs.storages - left, disks=tuple(disks))


SAME_STORAGES = StorageMap()
