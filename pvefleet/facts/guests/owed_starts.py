"""The record of the intended state: which guests should be running, and which have left their homes in a rescue."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pvefleet.facts.guests.records import GuestRecord

RECORD = "/etc/pve/pvefleet-owed-starts.json"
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
        disks: the volume ID of each disk option at the time of those failures, by node.
        is_failback_off: the guest's HA failback was turned off while a node was missing, to protect that node's data.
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
    disks: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    is_failback_off: bool = False

    def volumes_on(self, node: str) -> tuple[str, ...]:
        """Return the recorded volumes on a former owner."""
        return self.volumes if node == self.home else self.volumes_elsewhere.get(node, ())

    def is_away(self, owner: str) -> bool:
        """Check that a rescue has taken the guest from its home to *owner*."""
        return bool(self.home) and owner != self.home and (owner == self.target or owner in self.left_at)


def _derived_fields(entry: Any) -> Mapping[str, object]:
    return {"is_start": entry.get("start", True), "is_restored": "volumes" in entry}


OWED_STARTS = GuestRecord(RECORD, OwedStart, _derived_fields).section("owed-starts")
"""The recorded starts of the whole cluster, by VMID. :mod:`.model.guests.owed` decides which are still owed."""
