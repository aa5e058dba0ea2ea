"""The answer of the ``machine-states`` source, for the in-memory cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence


def machine_states_answer(
    vms: Mapping[int, str | Mapping[str, object]],
    *,
    failed_starts: Sequence[Mapping[str, object]] = (),
    startall: str = "",
    backup_running: bool = False,
    waiting: Sequence[int] = (),
    upids: Sequence[str] = (),
    missed_after_join: Sequence[int] = (),
) -> tuple[int, str, str]:
    """Return a value for ``overrides["machine-states"]``. Each VM has its QEMU status, or its complete record.

    *upids* are the running tasks.
    """
    records = {vmid: {"status": vm} if isinstance(vm, str) else vm for vmid, vm in vms.items()}
    report = {"vms": records, "failed_starts": failed_starts, "startall": startall, "backup_running": backup_running}
    report["tasks"] = [upid.split(":")[5:7] for upid in upids]
    report["missed"] = {"has_joined": True, "guests": {vmid: {"onboot": "1"} for vmid in missed_after_join}}
    return 0, json.dumps(report | {"waiting": {vmid: {"onboot": "1"} for vmid in waiting}}), ""


def failed_start(vmid: int, status: str, *, kind: str = "qemu", onboot: str = "1") -> dict[str, object]:
    """Return the record of a start that failed with *status*."""
    upid = f"UPID:pve01:00000400:00001000:6A000000:{'qm' if kind == 'qemu' else 'vz'}start:{vmid}:root@pam:"
    return {"vmid": vmid, "type": kind, "upid": upid, "status": status, "log": [], "config": {"onboot": onboot}}
