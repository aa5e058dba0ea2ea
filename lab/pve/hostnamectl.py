"""Emulate `hostnamectl hostname` and `set-hostname`, which sets both the kernel's host name and /etc/hostname."""

from __future__ import annotations

import socket
import sys
from pathlib import Path

FILE = Path("/etc/hostname")


def main(argv: list[str]) -> int:
    """Print or set the host name. Other verbs are not emulated."""
    match argv:
        case ["hostname"]:
            print(socket.gethostname())
        case ["hostname" | "set-hostname", name]:
            FILE.write_text(f"{name}\n")
            socket.sethostname(name)
        case _:
            print(f"Unknown command verb '{' '.join(argv) or 'status'}'.", file=sys.stderr)
            return 1
    return 0
