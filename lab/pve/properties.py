"""Build the unit properties that `systemctl show` prints."""

from __future__ import annotations

import time
from typing import Any

from . import unitfiles


def format_timestamp(epoch: float) -> str:
    """Format a timestamp as systemd does. Return an empty string for 0."""
    return time.strftime("%a %Y-%m-%d %H:%M:%S %Z", time.localtime(epoch)) if epoch else ""


def monotonic_microseconds(epoch: float) -> int:
    """Return the uptime at a time of this boot, or 0 for 0."""
    return int((time.clock_gettime(time.CLOCK_BOOTTIME) - time.time() + epoch) * 1e6) if epoch else 0


def properties(name: str, state: dict[str, Any] | None) -> dict[str, str]:
    """Convert a unit's state to systemd's properties. A *state* of None means that the unit does not exist."""
    if state is None:
        return {
            "Id": name, "Names": name, "LoadState": "not-found", "ActiveState": "inactive", "SubState": "dead",
            "Result": "success", "MainPID": "0", "ExecMainStatus": "0", "UnitFileState": "", "Description": name,
        }  # fmt: skip
    values = {
        "Type": state.get("type", ""),
        "Restart": "no",
        "NRestarts": str(state.get("restarts", 0)),
        "Result": state["result"],
        "MainPID": str(state.get("main_pid", 0)),
        "ExecMainPID": str(state.get("main_pid") or state.get("last_pid", 0)),
        "ExecMainCode": {"": "0", "exited": "1", "killed": "2"}[state.get("exit_code", "")],
        "ExecMainStatus": str(state.get("exit_status", 0)),
        "ExecMainStartTimestamp": format_timestamp(state["started_at"]),
        "Id": state["name"],
        "Names": state["name"],
        "Description": state["description"],
        "LoadState": "masked" if unitfiles.enablement(state["name"]) == "masked" else "loaded",
        "ActiveState": state["active"],
        "SubState": state["sub"],
        "FragmentPath": state["path"] or f"/run/systemd/transient/{state['name']}",
        "UnitFileState": "transient" if state["transient"] else unitfiles.enablement(state["name"]),
        "Transient": "yes" if state["transient"] else "no",
        "ActiveEnterTimestamp": format_timestamp(state["started_at"]),
        "ActiveEnterTimestampMonotonic": str(monotonic_microseconds(state["started_at"])),
        "Job": "",
        "InactiveEnterTimestamp": format_timestamp(state["ended_at"]),
    }
    if "target" in state:
        values |= {
            "Unit": state["target"],
            "NextElapseUSecRealtime": format_timestamp(state["next_at"] or 0.0),
            "LastTriggerUSec": format_timestamp(state["last_trigger"]),
        }
    return values
