"""The guests that this cluster has restored from the backups of another cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json, if_listed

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


_NAME = "takeovers"
_READ = if_listed(DIRECTORY, f"find {DIRECTORY} -name '*.json' -exec cat {{}} +")


def read_records(text: str) -> Mapping[int, Takeover]:
    """Return the records in the concatenated files, by VMID."""
    records = (from_json(_NAME, line, _takeover) for line in text.splitlines() if line.strip())
    return {record.vmid: record for record in records}


def _takeover(record: Any) -> Takeover:
    if record["format"] != 1:
        raise ValueError(record["format"])
    return Takeover(
        vmid=int(record["vmid"]),
        source=str(record["source"]),
        source_vmid=int(record["source_vmid"]),
        identity=tuple(map(str, record["identity"])),
        backup=str(record["backup"]),
        taken=int(record["taken"]),
        key=str(record["key"]),
        name=str(record.get("name", "")),
        newest_offered=int(record.get("newest_offered", 0)),
    )


_SOURCE = Source(_NAME, _READ, 3, needs_pmxcfs=True, quick=True, inline=True)
TAKEOVERS = section_of(_SOURCE, DIRECTORY, read_records, notes_only=True, is_shared=True)
"""The records of the whole cluster, by VMID."""
