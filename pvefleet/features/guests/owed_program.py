"""The program that writes the record of owed starts in /etc/pve. It runs on a node as ``python3 -I -S -c TEXT``."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from pvefleet.features.guests.backup.etc_pve_on_node import (
    Files,
    Mounted,
    Record,
    locked,
    read_identity,
    read_record,
    split_snapshots,
    write_record,
)
from pvefleet.model.guests.identity import is_another_guest

RECORD = "pvefleet-owed-starts.json"
LOCKS = ("file-pvefleet-owed-starts_json",)
_WAY_BACK = ("home", "target", "left_at", "volumes", "volumes_elsewhere", "disks", "is_failback_off")
_DISK = re.compile(r"^(?!unused)([a-z]+[0-9]*):[ \t]*(?:\w+=)?([\w.-]+:[^,\s]+-disk-[^,\s]+)", re.MULTILINE)


def owe(files: Files, reasons: Mapping[str, Iterable[int]], *, by: str, event: str, now: int) -> None:
    """Record that guests should be running. *reasons* has the VMIDs for each reason. A repetition changes nothing."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for reason, vmids in reasons.items():
        for vmid in vmids:
            before = record["guests"].get(str(vmid), {})
            if before.get("event") != event:
                identity = read_identity(files, configs.get(vmid))
                start = {"by": by, "event": event, "since": now, "reason": reason, "identity": identity}
                record["guests"][str(vmid)] = start | {key: before[key] for key in _WAY_BACK if key in before}
    write_record(files, RECORD, record)


def record_failure(files: Files, failure: Record, *, now: int) -> None:
    """Record what a node's failure means for its guests. *failure* has the fields of ``NodeFailure``."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    node, moves = failure["node"], {move["vmid"]: move for move in failure["moves"]}
    for vmid in {*failure["owed"], *moves}:
        before, identity = record["guests"].get(str(vmid), {}), read_identity(files, configs.get(vmid))
        if is_another_guest(before.get("identity", {}), identity):
            before = {}
        identity = {**before.get("identity", {}), **identity}
        move = moves.get(vmid)
        is_same_failure = (before.get("failed_node"), before.get("failed_at")) == (node, failure["at"])
        if is_same_failure and (move is None or before["event"] == failure["event"]):
            continue
        disks = {name: left for name, left in before.get("disks", {}).items() if name != node or is_same_failure}
        if move and _owner(configs, vmid) == node:
            disks[node] = dict(_DISK.findall(split_snapshots(files.read(configs[vmid]))[0]))
        is_started, is_discarded = bool(move and move["is_started"]), is_same_failure and not before["start"]
        record["guests"][str(vmid)] = {
            "by": failure["by"],
            "event": failure["event"],
            "since": now,
            "reason": f"the guest may have been running when {node} failed",
            # A restore gives the guest a new uid.
            "identity": {name: value for name, value in identity.items() if name != "uid" or not move},
            "start": is_started or (vmid in failure["owed"] and not is_discarded),
            "is_started": is_started,
            "failed_node": node,
            "failed_at": failure["at"],
            "is_failback_off": before.get("is_failback_off", False),
            "disks": disks,
            **_way_back(before, node, failure["at"], move),
        }
    write_record(files, RECORD, record)


def _way_back(before: Record, node: str, failed_at: int, move: Record | None) -> Record:
    """Return the guest's home and its former nodes. A guest whose earlier rescue is unfinished keeps its home."""
    left_at, volumes = dict(before.get("left_at", {})), dict(before.get("volumes_elsewhere", {}))
    if "volumes" in before:
        volumes[before["home"]] = before["volumes"]
    home = before["home"] if node == before.get("target") or node in left_at else node
    if move:
        left_at[node] = failed_at
        if move["volumes"] is not None:
            volumes[node] = move["volumes"]
    at_home = {"volumes": volumes.pop(home)} if home in volumes else {}
    target = move["target"] if move else node
    return {"home": home, "target": target, "left_at": left_at, "volumes_elsewhere": volumes, **at_home}


def forget(files: Files, vmids: Iterable[int], *, start: bool = False, home: bool = False, node: str = "") -> None:
    """Forget the guests' *start*, their *home*, or their old volumes on a *node* that they do not fail back to."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for vmid in vmids:
        guest, owner = record["guests"].pop(str(vmid), {}), _owner(configs, vmid)
        guest["start"] = guest.get("start", True) and not start
        guest.get("volumes_elsewhere", {}).pop(node, None)
        if home or node == guest.get("home"):
            guest.pop("volumes", None)
            guest |= {"home": owner, "target": owner, "failed_node": ""}
        is_away = guest.get("home") != owner and owner in (guest.get("target"), *guest.get("left_at", ()))
        has_volumes = {*guest.get("volumes_elsewhere", ()), *([guest["home"]] if "volumes" in guest else ())} - {owner}
        # The entry of a guest on its failed node shows that its start was discarded.
        is_discarded = start and guest.get("failed_node") == owner
        is_pending = guest["start"] or is_away or has_volumes or guest.get("is_failback_off")
        if owner and "by" in guest and (is_pending or is_discarded):
            record["guests"][str(vmid)] = guest
    write_record(files, RECORD, record)


def record_failback(files: Files, vmids: Sequence[int], *, is_off: bool, now: int) -> None:
    """Record that the guests' HA failback is suspended, or that it no longer is."""
    record, configs = read_record(files, RECORD), files.guest_configs()
    for vmid in vmids:
        identity = read_identity(files, configs.get(vmid))
        entry = record["guests"].get(str(vmid))
        if entry is None or is_another_guest(entry["identity"], identity):
            entry = {"by": "ha.set", "event": "", "since": now, "reason": "", "identity": identity, "start": False}
        record["guests"][str(vmid)] = entry | {"is_failback_off": is_off}
    write_record(files, RECORD, record)
    if not is_off:
        forget(files, vmids)


def _owner(configs: Mapping[int, str], vmid: int) -> str:
    return configs[vmid].split("/")[1] if vmid in configs else ""


def main(root: str, action: str, *arguments: str) -> None:
    """Run an action on the /etc/pve at *root*. REASONS and FAILURE are JSON.

    The actions are ``owe BY EVENT REASONS``, ``failure FAILURE``, ``forget VMID...`` for starts, ``remove VMID...`` for
    starts and failbacks, ``salvaged NODE VMID...`` for old volumes, and ``failback off|on VMID...`` for HA's failback.
    """
    files = Mounted(Path(root))
    with locked(root, LOCKS) as now:
        if action == "owe":
            by, event, reasons = arguments
            owe(files, json.loads(reasons), by=by, event=event, now=now)
        elif action == "failure":
            record_failure(files, json.loads(arguments[0]), now=now)
        elif action == "failback":
            record_failback(files, list(map(int, arguments[1:])), is_off=arguments[0] == "off", now=now)
        elif action == "salvaged":
            forget(files, map(int, arguments[1:]), node=arguments[0])
        else:
            forget(files, map(int, arguments), start=True, home=action == "remove")


if __name__ == "__main__":
    main(*sys.argv[1:])
