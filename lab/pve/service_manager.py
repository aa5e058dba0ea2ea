"""The requests that the emulated Proxmox VE programs make of PID 1, which is real systemd or its emulation."""

from __future__ import annotations

from . import client
from .layout import CONTROL_SOCKET

_START_TRANSIENT_UNIT = (
    *("busctl", "call", "org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"),
    *("StartTransientUnit", "ssa(sv)a(sa(sv))"),
)


def adopt(unit: str, pid: int) -> None:
    """Make a guest's process the only process of *unit*."""
    if CONTROL_SOCKET.exists():
        client.ask({"op": "adopt", "name": unit, "pid": pid})
    elif unit.endswith(".scope"):
        # At a shutdown, the VM must keep running until the LRM has migrated or stopped it.
        order = ("Before", "as", "2", "pve-ha-lrm.service", "pve-guests.service")
        properties = ("3", "PIDs", "au", "1", str(pid), "Slice", "s", "qemu.slice", *order)
        _output(*_START_TRANSIENT_UNIT, unit, "fail", *properties, "0")
    else:
        _output("systemctl", "start", unit)


def ending() -> str:
    """Return `reboot` or `poweroff` while the node is shutting down, and otherwise an empty string.

    Raises:
        OSError: PID 1 does not reply.
    """
    if CONTROL_SOCKET.exists():
        return str(client.ask({"op": "ending"}).get("ending") or "")
    jobs = _output("systemctl", "--full", "list-jobs").split()
    return "reboot" if "reboot.target" in jobs else "poweroff" if "shutdown.target" in jobs else ""


def _output(*argv: str) -> str:
    # The import is deferred, because most commands start no process.
    import subprocess

    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    if result.returncode:
        raise OSError(result.stderr.strip())
    return result.stdout
