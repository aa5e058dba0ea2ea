"""What the failure of a node has cost one of its guests."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class DataFate(StrEnum):
    """What has become of the writes that a guest's running copy lacks."""

    NONE_LOST = "none-lost"
    """The guest runs on the same disks as before."""
    KEPT = "kept"
    """The old disks have been salvaged."""
    ON_NODE = "on-node"
    """The old disks have not been salvaged yet, or their node is still down."""
    OVERWRITTEN = "overwritten"
    REMOVED = "removed"
    """The old disks were deleted, or the salvaged ones."""
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class GuestOutage:
    """One guest of a failed node. Times are in seconds since the epoch.

    Attributes:
        label: such as ``VM 100``.
        recovered_by: ``HA`` or a pvefleet command; empty if the guest has stayed on its node.
        node: where the guest was recovered, or the failed node.
        up_at: the guest's first start after the failure; None if no task log shows one.
        lost_seconds: the seconds of writes that the running copy lacks; None if that is unknown.
        or_more: *lost_seconds* is a lower bound.
        volumes: the datasets on the failed node that have those writes.
    """

    vmid: int
    label: str
    name: str
    down_at: float
    recovered_by: str
    node: str
    up_at: float | None
    lost_seconds: int | None
    or_more: bool
    fate: DataFate
    volumes: tuple[str, ...] = ()
