"""The guests for which pvefleet has disabled HA, ``onboot``, replication and backups until their disks are verified."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json, if_listed, read_once

_FILE_NAME = "pvefleet-held-guests.json"
RECORD = f"/etc/pve/{_FILE_NAME}"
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
    ha_state: str = ""
    onboot: bool = False
    replication_jobs: tuple[str, ...] = ()
    backup_jobs: tuple[str, ...] = ()
    disabled_backup_jobs: tuple[str, ...] = ()
    released: bool = False
    site: str = ""
    data_time: int = 0
    from_backup: bool = False
    identity: Mapping[str, str] = field(default_factory=dict, hash=False)
    lacks_stand_ins: bool = False
    missing_options: tuple[str, ...] = ()


_NAME = "held-guests"
_READ = if_listed(RECORD, read_once(RECORD))


def read_record(text: str) -> Mapping[int, HeldGuest]:
    """Return the held guests in the text of :data:`RECORD`, by VMID."""
    return from_json(_FILE_NAME, text, _held_guests) if text.strip() else {}


def _held_guests(record: Any) -> Mapping[int, HeldGuest]:
    if record["format"] != 1:
        raise ValueError(record["format"])
    return {
        int(vmid): HeldGuest(
            vmid=int(vmid),
            by=str(guest["by"]),
            since=int(guest["since"]),
            complete=bool(guest["complete"]),
            released=bool(guest.get("released")),
            ha_state=str(guest["ha_state"]),
            onboot=bool(guest["onboot"]),
            replication_jobs=tuple(guest["replication_jobs"]),
            backup_jobs=tuple(guest["backup_jobs"]),
            disabled_backup_jobs=tuple(job for job, method in guest["backup_jobs"].items() if method == "disable"),
            site=str(guest.get("site", {}).get("name", "")),
            data_time=int(guest.get("site", {}).get("data_time", 0)),
            from_backup=bool(guest.get("site", {}).get("from_backup")),
            identity=dict(guest.get("identity", {})),
            lacks_stand_ins="disable" in guest["backup_jobs"].values() and not guest.get("stand_ins"),
            missing_options=tuple(map(str, guest.get("missing_options", ()))),
        )
        for vmid, guest in record["guests"].items()
    }


_SOURCE = Source(_NAME, _READ, 3, needs_pmxcfs=True, quick=True, inline=True)
HELD_GUESTS = section_of(_SOURCE, RECORD, read_record, notes_only=True, is_shared=True)
"""The recorded holds of the whole cluster, by VMID. :mod:`pvefleet.model.guests.owed` decides which have ended."""
