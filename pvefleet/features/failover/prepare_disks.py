"""Bring the copy that a guest starts from into its planned state: roll back a replica, or save disks as they are."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import attempts
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.targets import Access, Target
from pvefleet.features.failover.decision import Relocated
from pvefleet.features.failover.takeover_checks import rollback_record
from pvefleet.model.copies.copy import Copy

_SECONDS_PER_DISK = 60.0

IS_HELD_BY_HA = """\
held() {
  [ -n "$1" ] && [ -e /etc/pve/ha/resources.cfg ] || return 1
  timeout 5 awk -v sid="$1" '
    /^[a-z]+:/ { mine = $1 $2 == sid; if (mine) held = 1 }
    mine && $1 == "state" { held = $2 != "ignored" }
    END { exit !held }' /etc/pve/ha/resources.cfg
  [ $? -ne 1 ]
}
"""
"""A shell function. Only HA may start a guest that it manages, which includes all if resources.cfg is unreadable."""

_SCRIPT = shell_script(
    __package__, "prepare_disks.sh", attempts.RECORD_SUCCESS_FUNCTION, IS_HELD_BY_HA, REFUSED=REFUSED
)


def starting_from(guest: Relocated, copy: Copy, *, stamp: int) -> Relocated:
    """Return *guest* with the preparation that *copy* needs. *stamp* is the number in the name of a new snapshot."""
    if copy.has_own_writes:
        return replace(guest, snapshot=f"salvage-{stamp}", kept_from=copy.volumes)
    back = tuple(dict.fromkeys((*copy.newer_datasets, *copy.modified_datasets)))
    return replace(guest, snapshot=copy.snapshot, back=back, destroyed_snapshots=copy.newer_snapshots)


def preparation_target(guest: Relocated) -> Target:
    """Return what the preparation does to the guest."""
    return Target(guest.vmid, Access.USES if guest.kept_from else Access.DISCARDS)


def preparation_title(guests: str, node: str, *, keeps: bool) -> str:
    """Return the title of the step that prepares the disks of *guests*."""
    if keeps:
        return f"save the state of the old disks of {guests} on {node} in a snapshot"
    return f"roll back the disks of {guests} on {node} to their last common snapshot"


def prepare_command(guest: Relocated, key: str) -> Command:
    """Return the command for the guest's new node. *key* identifies the failover."""
    arguments, shown = [*guest.back], [f"zfs rollback -r {dataset}@{guest.snapshot}" for dataset in guest.back]
    for dataset, source in zip(guest.disks, guest.kept_from, strict=False):
        parent, _, name = dataset.rpartition("/")
        arguments += (dataset, source, f"{parent}/old-{guest.snapshot.rpartition('-')[2]}-{name}")
        if source != dataset:
            shown.append(f"zfs rename {source} {dataset}")
        shown.append(f"zfs snapshot {dataset}@{guest.snapshot}")
    options = (str(guest.vmid), guest.ha, rollback_record(guest, key), "keep" if guest.kept_from else "rollback")
    return Command(
        guest.target,
        ("/bin/sh", "-c", _SCRIPT, "pvefleet-back", *options, guest.snapshot, *arguments),
        _SECONDS_PER_DISK * len(guest.prepared_disks),
        note="; ".join(shown),
        may_refuse=True,
    )
