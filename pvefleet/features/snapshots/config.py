"""``snapshot.config``: the guest configuration that a snapshot holds, and what a rollback would change."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from parsers.guest_conf import Options
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import SourceUnread, UsageError
from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.selection import require_guest_list, select_single_guest
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.features.snapshots.report import SnapshotConfigReport
from pvefleet.model.cluster import Cluster
from pvefleet.model.unread_sources import require_read

CURRENT = "current"
"""The name that Proxmox VE reserves for a guest's present state."""
_NOT_RESTORED = re.compile(
    r"snaptime|parent|snapstate|vmstate|running(?:machine|cpu|-nets-host-mtu)|lock|digest|unused[0-9]+"
)
"""Options that belong only to a snapshot or only to the current state. A rollback does not restore them."""


def snapshot_config(cluster: Cluster, selector: str, name: str, *, diff: bool) -> SnapshotConfigReport:
    """Return the report of ``snapshot.config``. With *diff*, include what a rollback would change."""
    require_read(cluster, "guests_owned", "guests.files")
    require_guest_list(cluster, SourceUnread)
    guest = select_single_guest(cluster, selector)
    snapshot = guest.known_snapshot(name)
    header = cluster_name(cluster), guest.vmid, guest.node, name
    if guest.conf and name == CURRENT and snapshot is None:
        if diff:
            raise UsageError("--diff requires a snapshot name", hint=suggest(TaskCall("snapshot.list", guest.vmid)))
        return SnapshotConfigReport(*header, _shown(sorted(guest.conf.options)), None, cluster.taken_at)
    if guest.conf is None or snapshot is None:
        reason = "the configuration could not be read" if guest.conf is None else f"there is no snapshot named {name}"
        raise UsageError(
            f"guest {guest.vmid}: {reason}", hint=pvefleet_step("list the snapshots", TaskCall("snapshot.list"))
        )
    saved_settings = restored_options(snapshot.options)
    changes = tuple(diff_options(restored_options(guest.conf.options), saved_settings)) if diff else None
    return SnapshotConfigReport(*header, _shown(saved_settings), changes, cluster.taken_at)


def _shown(options: Sequence[tuple[str, str]]) -> Options:
    return tuple((key, _shown_value(key, value)) for key, value in options)


def _shown_value(key: str, value: str) -> str:
    """Return *value* as ``qm config`` does. A guest that was not given by its VMID or name has placeholders."""
    return "**********" if key == "cipassword" else without_digits(value)


def restored_options(options: Options) -> Sequence[tuple[str, str]]:
    """Return the options that a rollback restores, sorted by key."""
    return sorted(pair for pair in options if not _NOT_RESTORED.fullmatch(pair[0]))


def diff_options(current: Sequence[tuple[str, str]], saved: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Yield the differences by key: ``-`` marks the current value, and ``+`` the snapshot's value."""
    before, after = set(current), set(saved)
    for key, value in sorted({*current, *saved}, key=lambda pair: (pair[0], pair in after)):
        if ((key, value) in before) != ((key, value) in after):
            yield f"{'+' if (key, value) in after else '-'}{key}: {_shown_value(key, value)}"
