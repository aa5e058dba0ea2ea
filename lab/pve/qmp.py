"""A client for the QMP socket of a lab VM. :mod:`guest_process` is the server."""

from __future__ import annotations

import json
import socket
from typing import Any

from .cfs import CommandError

_TIMEOUT_SECONDS = 5.0


def command(vmid: int, name: str, **arguments: object) -> Any:
    """Run a QMP command on a running VM and return its result. A failure has the text that `qm` prints."""
    failed = f"VM {vmid} qmp command '{name}' failed"
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rwb") as stream:
        connection.settimeout(_TIMEOUT_SECONDS)
        try:
            connection.connect(f"/run/qemu-server/{vmid}.qmp")
            stream.readline()
            for request in ({"execute": "qmp_capabilities"}, {"execute": name, "arguments": arguments}):
                stream.write(json.dumps(request).encode() + b"\n")
                stream.flush()
                reply = next(message for message in map(json.loads, stream) if "event" not in message)
        except (TimeoutError, BlockingIOError):
            raise CommandError(f"{failed} - got timeout") from None
        except (OSError, StopIteration):
            raise CommandError(f"VM {vmid} not running") from None
    if "error" in reply:
        raise CommandError(f"{failed} - {reply['error']['desc']}")
    return reply["return"]


def status(vmid: int) -> str:
    """Return QEMU's run state of a VM, or `running` if QEMU does not reply, as `qm status --verbose` does."""
    try:
        return str(command(vmid, "query-status")["status"])
    except CommandError:
        return "running"
