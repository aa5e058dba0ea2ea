"""Detach a daemon as a unit with Type=forking expects."""

from __future__ import annotations

import os


def detach() -> None:
    """Continue in a child process if systemd has named a PID file. The unit is starting until this call."""
    pid_file = os.environ.pop("PIDFILE", "")
    if pid_file and (child := os.fork()):
        with open(pid_file, "w") as file:  # noqa: PTH123 - an idle HA daemon does not load pathlib
            print(child, file=file)
        os._exit(0)
