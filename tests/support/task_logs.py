"""Add Proxmox VE guest tasks and their logs to an in-memory node."""

from __future__ import annotations

from tests.support.in_memory.node import NOW, WorldNode

_SOURCE = "guest-task-logs"


def add_task(node: WorldNode, kind: str, vmid: int | str, status: str | None, *log: str, age: int = 5) -> None:
    """Add a task that ended *age* seconds ago with *status*, or that is still running if *status* is None."""
    listing, marker, logs = node.overrides.get(_SOURCE, (0, "", ""))[1].partition("log UPID")
    ended = int(NOW) - age
    upid = f"UPID:{node.name}:00001000:00002000:{ended - 1:08X}:{kind}:{vmid}:root@pam:"
    listing += f"{upid} 0\n" if status is None else f"{upid} 1 {ended:08X} {status}\n"
    logs = marker + logs + (f"log {upid}\n" + "".join(f"| {line}\n" for line in log) if log else "")
    node.overrides[_SOURCE] = (0, listing + logs, "")
