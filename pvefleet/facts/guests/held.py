"""The guests for which pvefleet has disabled HA, ``onboot``, replication and backups until their disks are verified."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pvefleet.facts.guests.records import GuestRecord

RECORD = "/etc/pve/pvefleet-held-guests.json"
"""Written by :mod:`pvefleet.features.guests.backup.hold_program`. It exists only while a guest is held."""


@dataclass(frozen=True, slots=True)
class HeldGuest:
    """A held guest, and the settings that its release puts back.

    Attributes:
        by: the command that held it last, such as ``node.restore``.
        since: seconds since the epoch.
        complete: false if only some settings are disabled, after a partial release or an interruption.
        ha_state: its requested HA state; empty if it was not an HA resource, or was ignored.
        onboot: whether it started at boot.
        replication_jobs: its replication jobs that were enabled.
        backup_jobs: the enabled backup jobs that included it.
        disabled_backup_jobs: those of *backup_jobs* that cannot omit one guest, and are disabled as a whole.
        lacks_stand_ins: no copy of those jobs backs up their other guests. Releases up to 0.5.0 made none.
        released: a release has started or was partial, so the guest's disks were verified or restored.
        site: the other cluster in which the guest also exists. The hold lasts until that cluster cannot run the guest.
        data_time, from_backup: with *site*, when the guest was shut down or, if it has not run since its restore, when
            that backup was taken. The time is 0 until the shutdown has been confirmed.
        identity: as :func:`pvefleet.model.guests.identity.identity_of` returns it. Empty if the guest had no
            configuration, and in the records of releases up to 0.5.0.
        missing_options: what its configuration lacked when it was restored from a download without secrets.
    """

    vmid: int
    by: str
    since: int
    complete: bool
    ha_state: str
    onboot: bool
    replication_jobs: tuple[str, ...]
    backup_jobs: tuple[str, ...]
    disabled_backup_jobs: tuple[str, ...] = ()
    released: bool = False
    site: str = ""
    data_time: int = 0
    from_backup: bool = False
    identity: Mapping[str, str] = field(default_factory=dict, hash=False)
    lacks_stand_ins: bool = False
    missing_options: tuple[str, ...] = ()


def _derived_fields(entry: Any) -> Mapping[str, object]:
    site = entry.get("site", {})
    disabled = [job for job, method in entry["backup_jobs"].items() if method == "disable"]
    return {
        "backup_jobs": list(entry["backup_jobs"]),
        "disabled_backup_jobs": disabled,
        "lacks_stand_ins": bool(disabled) and not entry.get("stand_ins"),
        "site": site.get("name", ""),
        "data_time": site.get("data_time", 0),
        "from_backup": site.get("from_backup", False),
    }


_HOLDS = GuestRecord(RECORD, HeldGuest, _derived_fields)
read_record = _HOLDS.read
HELD_GUESTS = _HOLDS.section("held-guests")
"""The recorded holds of the whole cluster, by VMID. :mod:`pvefleet.model.guests.owed` decides which have ended."""
