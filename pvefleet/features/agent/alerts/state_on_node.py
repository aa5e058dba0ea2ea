"""Read and write a node's copy of the alert state. The node's own python3 runs this file, with the standard library.

The state is stored twice: in /run, which is writable even if the disk is full, and on the disk, to survive a reboot.
"""

from __future__ import annotations

import fcntl
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

from pvefleet.core.node_runtime.durable_files import replace_file

_MAX_ANNOUNCEMENT_AGE = 86400
_MAX_RUNBOOK_AGE = 7 * 86400
"""An older journal is ignored: the node may have missed the end of a run that the other nodes have since deleted."""


def serve(alerts: Path, runtime: Path, request: dict[str, Any]) -> dict[str, Any] | None:
    """Carry out *request* and return the response, which is None if alerts are not configured on this node."""
    if not (alerts / "settings.json").exists():
        return None
    runtime.mkdir(mode=0o700, exist_ok=True)
    if "metrics" in request:
        return _write_metrics(alerts, request["metrics"])
    with (runtime / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # Ages are differences between file times, so the current time is taken from a file too.
        os.utime(lock.fileno())
        now = os.fstat(lock.fileno()).st_mtime
        states = [_read(directory / "state") for directory in (runtime, alerts)]
        if "state" not in request:
            has_pending = any(alerts.glob("*/*.json"))
            runs = {"announcements": _announcements(alerts.parent, now), "runbooks": _runbooks(alerts.parent, now)}
            return {"states": states, "has_pending": has_pending, **runs}
        if request.get("replaces", states) != states:
            return {"conflict": True}
        replace_file(runtime / "state", request["state"].encode())
        if "schedule" in request:
            _schedule(runtime, request["schedule"], now - request["check_age"])
        with suppress(OSError):
            replace_file(alerts / "state", request["state"].encode())
        return {}


def _announcements(base: Path, now: float) -> list[tuple[str, float, str]]:
    found = []
    for file in base.glob("runs/*/expected"):
        with suppress(OSError):
            if (age := now - file.stat().st_mtime) < _MAX_ANNOUNCEMENT_AGE:
                found.append((file.parent.name, age, _read(file)))
    return found


def _runbooks(base: Path, now: float) -> list[dict[str, Any]]:
    """Return the last journal entry of each recent runbook run. A damaged journal is skipped."""
    found = []
    for journal in base.glob("runs/*/journal"):
        with suppress(OSError, ValueError, LookupError, TypeError):
            age = now - journal.stat().st_mtime
            header = json.loads(_read(journal.with_name("header"))) if age < _MAX_RUNBOOK_AGE else None
            if header and header["procedure"] == "runbook.run":
                last = json.loads([line for line in journal.read_text().splitlines() if line.endswith("}")][-1])
                runbook, number = json.loads(header["premise"]), int(last["step"] or 0)
                steps = runbook["steps"][max(0, number - 1) : number + 1] if number else runbook["steps"]
                about = {"run": journal.parent.name, "name": runbook["name"], "owner": header["owner"], "age": age}
                found.append(about | {"last": last, "step_timeout": max(step["within"] for step in steps)})
    return found


def _schedule(runtime: Path, line: str, begun: float) -> None:
    """Store the node's turn, and when the check began, so that a membership change during the check is not missed."""
    replace_file(runtime / "schedule", line.encode())
    (runtime / "begun").touch()
    os.utime(runtime / "begun", (begun, begun))


def _write_metrics(alerts: Path, text: str) -> dict[str, Any]:
    """Replace the Prometheus file, if one is configured. The node reports a failure to write it in its own turn."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        name = json.loads((alerts / "settings.json").read_bytes())["prometheus_file"]
        file = Path(os.path.normpath(name))
        is_usable = file.is_absolute() and not file.is_relative_to("/etc/pve") and not file.is_symlink()
        if is_usable and (file.is_file() or not file.exists()):
            replace_file(file, text.encode(), mode=0o644)
    return {}


def _read(file: Path) -> str:
    try:
        return file.read_text("utf-8", "replace")
    except OSError:
        return ""
