"""The program that writes the record of owed starts in /etc/pve. It runs on a node as ``python3 -I -S -c TEXT``."""

from __future__ import annotations

import json
import sys
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from pvefleet.features.guests.backup.etc_pve_on_node import (
    Files,
    Mounted,
    locked,
    read_identity,
    read_record,
    write_record,
)

RECORD = "pvefleet-owed-starts.json"
LOCKS = ("file-pvefleet-owed-starts_json",)


def owe(files: Files, reasons: Mapping[str, Iterable[int]], *, by: str, event: str, now: int) -> None:
    """Record that guests should be running. *reasons* has the VMIDs for each reason. A repetition changes nothing."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for reason, vmids in reasons.items():
        for vmid in vmids:
            before = record["guests"].get(str(vmid), {})
            if before.get("event") != event:
                identity = read_identity(files, configs.get(vmid))
                start = {"by": by, "event": event, "since": now, "reason": reason, "identity": identity}
                failback = {key: before[key] for key in ("home", "target", "volumes") if key in before}
                record["guests"][str(vmid)] = {**start, **failback}
    write_record(files, RECORD, record)


def record_failover(
    files: Files, home: str, moved: Iterable[int], owed: Collection[int], *, event: str, now: int
) -> None:
    """Record that the guests have left the node *home*, and that those in *owed* should be running."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for vmid in moved:
        if record["guests"].get(str(vmid), {}).get("event") != event:
            record["guests"][str(vmid)] = {
                "by": "guest.failover",
                "event": event,
                "since": now,
                "reason": f"the guest may have been running when {home} failed",
                "identity": read_identity(files, configs.get(vmid)),
                "start": vmid in owed,
                "home": home,
                "target": _owner(configs, vmid),
            }
    write_record(files, RECORD, record)


def record_restore(
    files: Files, home: str, vmid: int, volumes: Iterable[str], *, keep_start: bool, event: str, now: int
) -> None:
    """Record that a restored guest has left its local *volumes* on the node *home*."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    entry = {"by": "guest.restore", "event": event, "since": now, "reason": "", "start": False}
    record["guests"][str(vmid)] = {
        **(record["guests"].get(str(vmid), entry) if keep_start else entry),
        "identity": read_identity(files, configs.get(vmid)),
        "home": home,
        "target": _owner(configs, vmid),
        "volumes": list(volumes),
    }
    write_record(files, RECORD, record)


def forget(files: Files, vmids: Iterable[int], *, keep_failback: bool = True) -> None:
    """Remove guests from the record. With *keep_failback*, a guest that has yet to fail back only loses its start."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for vmid in vmids:
        guest = record["guests"].pop(str(vmid), {})
        if keep_failback and guest.get("home") != guest.get("target") == _owner(configs, vmid):
            record["guests"][str(vmid)] = {**guest, "start": False}
    write_record(files, RECORD, record)


def _owner(configs: Mapping[int, str], vmid: int) -> str:
    return configs[vmid].split("/")[1] if vmid in configs else ""


def main(root: str, action: str, *arguments: str) -> None:
    """Run an action on the /etc/pve at *root*. REASONS, MOVED, OWED and KEEP_START are JSON.

    The actions are ``owe BY EVENT REASONS``, ``failover HOME EVENT MOVED OWED``,
    ``restore HOME EVENT VMID KEEP_START VOLUME...``, ``forget VMID...`` for starts, and ``remove VMID...`` for starts
    and failbacks.
    """
    files = Mounted(Path(root))
    with locked(root, LOCKS) as now:
        if action == "owe":
            by, event, reasons = arguments
            owe(files, json.loads(reasons), by=by, event=event, now=now)
        elif action == "failover":
            home, event, moved, owed = arguments
            record_failover(files, home, json.loads(moved), json.loads(owed), event=event, now=now)
        elif action == "restore":
            home, event, vmid, keep_start, *volumes = arguments
            record_restore(files, home, int(vmid), volumes, keep_start=json.loads(keep_start), event=event, now=now)
        else:
            forget(files, map(int, arguments), keep_failback=action == "forget")


if __name__ == "__main__":
    main(*sys.argv[1:])
