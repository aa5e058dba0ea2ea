"""The guests that this cluster has restored from the backups of another cluster."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from pvefleet.facts.guests.records import GuestRecord

DIRECTORY = "/etc/pve/pvefleet-takeovers"
"""Has a file ``VMID.json`` for each guest. The file is written before the restore, and may outlive its guest."""


@dataclass(frozen=True, slots=True)
class Takeover:
    """Where a guest came from.

    Attributes:
        source, source_vmid: the other cluster's name in hosts.toml, and the guest's VMID there.
        identity: distinguishes the guest from a later one with the same VMID.
        backup, taken: the volume ID of the backup, and its start in seconds since the epoch.
        key: identifies the restore in the names of its receipts.
        name: the guest's name in the backup.
        newest_offered: if the operator chose the backup, the start of the newest backup at that time; otherwise 0.
    """

    vmid: int
    source: str
    source_vmid: int
    identity: tuple[str, ...]
    backup: str
    taken: int
    key: str
    name: str = ""
    newest_offered: int = 0

    @property
    def text(self) -> str:
        """The content of the guest's file."""
        return json.dumps({"format": 1, **asdict(self)}, sort_keys=True)


_RECORD = GuestRecord(DIRECTORY, Takeover, is_directory=True)
read_records = _RECORD.read
TAKEOVERS = _RECORD.section("takeovers")
"""The records of the whole cluster, by VMID."""
