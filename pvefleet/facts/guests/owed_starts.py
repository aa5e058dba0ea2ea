"""The record of the guests that should be running, and of the guests that a failover or a restore has moved."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json, if_listed, read_once

_NAME = "owed-starts"
_FILE_NAME = "pvefleet-owed-starts.json"
RECORD = f"/etc/pve/{_FILE_NAME}"
"""Written by :mod:`pvefleet.features.guests.owed_program`. It exists only while it lists a guest."""


@dataclass(frozen=True, slots=True)
class OwedStart:
    """A guest that should be running, or should return to its node, or both.

    Attributes:
        by: the command that recorded the start, such as ``cluster.start``.
        event: identifies what stopped the guest, such as one cluster shutdown.
        since: when the start was recorded, in seconds since the epoch.
        reason: a clause that says why the command did not start the guest.
        identity: as :func:`pvefleet.model.guests.identity.identity_of` returns it.
        is_start: False if only the failback is recorded.
        home, target: the cluster's names of the nodes from and to which a failover has moved the guest, if one has.
        is_restored: the guest has left *home* by a restore from a backup.
        volumes: the IDs of the local volumes that such a guest had on *home*.
    """

    vmid: int
    by: str
    event: str
    since: int
    reason: str
    identity: Mapping[str, str]
    is_start: bool = True
    home: str = ""
    target: str = ""
    is_restored: bool = False
    volumes: tuple[str, ...] = ()


def read_record(text: str) -> Mapping[int, OwedStart]:
    """Return the starts in the text of :data:`RECORD`, by VMID."""
    return from_json(_FILE_NAME, text, _starts) if text.strip() else {}


def _starts(record: Any) -> Mapping[int, OwedStart]:
    if record["format"] != 1:
        raise ValueError(record["format"])
    return {
        int(vmid): OwedStart(
            vmid=int(vmid),
            by=str(guest["by"]),
            event=str(guest["event"]),
            since=int(guest["since"]),
            reason=str(guest["reason"]),
            identity=dict(guest["identity"]),
            is_start=bool(guest.get("start", True)),
            home=str(guest.get("home", "")),
            target=str(guest.get("target", "")),
            is_restored="volumes" in guest,
            volumes=tuple(map(str, guest.get("volumes", ()))),
        )
        for vmid, guest in record["guests"].items()
    }


_SOURCE = Source(_NAME, if_listed(RECORD, read_once(RECORD)), 3, needs_pmxcfs=True, quick=True, inline=True)
OWED_STARTS = section_of(_SOURCE, RECORD, read_record, notes_only=True, is_shared=True)
"""The recorded starts of the whole cluster, by VMID. :mod:`.model.guests.owed` decides which are still owed."""
