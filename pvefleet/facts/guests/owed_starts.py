"""The record of the intended state: which guests should be running, and which have left their homes in a rescue."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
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
        home: the node whose failure began the rescue. Every node has its name in the cluster.
        target: the node that the latest rescue has chosen, or on which it has left the guest.
        is_restored: the guest has left *home* without a replication job, as after a restore from a backup.
        volumes, volumes_elsewhere: the IDs of the local volumes that such a guest had on *home*, and on other nodes.
        failed_node, failed_at: the latest failure of a node that owned the guest. Releases up to 0.6.0 recorded none.
        is_started: the command that recorded that failure was about to start the guest.
        left_at: the time of each failure after which the guest was moved, by node.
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
    volumes_elsewhere: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    failed_node: str = ""
    failed_at: int = 0
    is_started: bool = False
    left_at: Mapping[str, int] = field(default_factory=dict)

    def volumes_on(self, node: str) -> tuple[str, ...]:
        """Return the recorded volumes on a former owner."""
        return self.volumes if node == self.home else self.volumes_elsewhere.get(node, ())

    def is_away(self, owner: str) -> bool:
        """Check that a rescue has taken the guest from its home to *owner*."""
        return bool(self.home) and owner != self.home and (owner == self.target or owner in self.left_at)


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
            volumes_elsewhere={node: tuple(ids) for node, ids in guest.get("volumes_elsewhere", {}).items()},
            failed_node=str(guest.get("failed_node", "")),
            failed_at=int(guest.get("failed_at", 0)),
            is_started=bool(guest.get("is_started")),
            left_at={node: int(time) for node, time in guest.get("left_at", {}).items()},
        )
        for vmid, guest in record["guests"].items()
    }


_SOURCE = Source(_NAME, if_listed(RECORD, read_once(RECORD)), 3, needs_pmxcfs=True, quick=True, inline=True)
OWED_STARTS = section_of(_SOURCE, RECORD, read_record, notes_only=True, is_shared=True)
"""The recorded starts of the whole cluster, by VMID. :mod:`.model.guests.owed` decides which are still owed."""
