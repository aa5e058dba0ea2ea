"""The only place that reads clocks, the environment and the terminal. Everything else is handed what it needs."""

from __future__ import annotations

import getpass
import os
import secrets
import socket
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from pvefleet.core.errors import UsageError
from pvefleet.fleet.places import typed_path

_NODE_STATE = "/var/lib/pvefleet/operator"
"""Where runs are kept that somebody began on the node: beside its own copies, not in them."""
_STEADY = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
_BEGAN = time.time() - time.clock_gettime(_STEADY)


@dataclass(frozen=True, slots=True)
class Environment:
    """What surrounds this process.

    *interactive*: can a question be asked (standard input and error are terminals)?
    """

    variables: Mapping[str, str]
    interactive: bool

    def clock(self) -> float:
        """Return our time in seconds since the epoch."""
        return time.time()

    def monotonic(self) -> float:
        """Return seconds that only ever go up evenly, also while this machine sleeps: for durations.

        They are near those of :meth:`clock` until somebody sets that.
        """
        return _BEGAN + time.clock_gettime(_STEADY)

    def pause(self, seconds: float) -> None:
        """Wait; an interrupt ends it."""
        time.sleep(seconds)

    def timestamp(self) -> str:
        """Return our time as UTC ISO 8601 text with seconds."""
        return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def nonce(self) -> str:
        """Return 128 random bits as hex text."""
        return secrets.token_hex(16)

    def hostname(self) -> str:
        """Return this machine's own name, as ``uname -n`` prints it."""
        return socket.gethostname()

    def user(self) -> str:
        """Return the name of whoever runs this; the number of one without a name."""
        try:
            return getpass.getuser()
        except (KeyError, OSError):
            return str(os.getuid())

    def executable(self, name: str) -> bool:
        """Is there a program called *name* in one of the places where Proxmox VE installs its own?"""
        return any((Path(folder) / name).exists() for folder in ("/usr/bin", "/usr/sbin"))

    def state_folder(self) -> Path:
        """Return this machine's own folder for what has to outlive a process: ``PVEFLEET_STATE``, else the user's."""
        named = self.variables.get("PVEFLEET_STATE")
        if named:
            return typed_path(named).absolute()
        from platformdirs import user_state_path

        with suppress(RuntimeError):  # what it says of a user without a home, in its later versions
            if (folder := user_state_path("pvefleet")).is_absolute():
                return folder
        raise UsageError(
            "cannot store run journals: the current user has no home directory",
            hint="set another directory: PVEFLEET_STATE=DIRECTORY",
        )


def current() -> Environment:
    """Return the environment of this process."""
    return Environment(dict(os.environ), sys.stdin.isatty() and sys.stderr.isatty())


def with_node_state(environment: Environment) -> Environment:
    """Return *environment* with a node's own folder for its state, unless another one is named."""
    return replace(environment, variables={"PVEFLEET_STATE": _NODE_STATE, **environment.variables})
