"""Access to clocks, environment variables and the terminal. Other modules receive these as an argument."""

from __future__ import annotations

import getpass
import os
import secrets
import shutil
import socket
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from pvefleet.core.errors import UsageError

_NODE_STATE = "/var/lib/pvefleet/operator"
"""The state directory for runs that are started on a node. It is separate from the node's copies of run journals."""
_MONOTONIC_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
_MONOTONIC_OFFSET = time.time() - time.clock_gettime(_MONOTONIC_CLOCK)


@dataclass(frozen=True, slots=True)
class Environment:
    """The environment of this process.

    *interactive* is True if the operator can be prompted, that is, if standard input and standard error are terminals.
    """

    variables: Mapping[str, str]
    interactive: bool

    def clock(self) -> float:
        """Return the local time in seconds since the epoch."""
        return time.time()

    def monotonic(self) -> float:
        """Return a monotonic time in seconds, for measuring durations. It also advances while the host is suspended.

        The value is close to that of :meth:`clock` until the system clock is set.
        """
        return _MONOTONIC_OFFSET + time.clock_gettime(_MONOTONIC_CLOCK)

    def pause(self, seconds: float) -> None:
        """Sleep for *seconds*. An interrupt ends the sleep."""
        time.sleep(seconds)

    def timestamp(self) -> str:
        """Return the current time in UTC as ISO 8601 text with seconds."""
        return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def nonce(self) -> str:
        """Return 128 random bits as hex text."""
        return secrets.token_hex(16)

    def hostname(self) -> str:
        """Return the local host name, as ``uname -n`` prints it."""
        return socket.gethostname()

    def user(self) -> str:
        """Return the name of the current user, or the user ID if it has no name."""
        try:
            return getpass.getuser()
        except (KeyError, OSError):
            return str(os.getuid())

    def has_program(self, name: str) -> bool:
        """Check whether a program called *name* exists in the directories where Proxmox VE installs its programs."""
        return any((Path(directory) / name).exists() for directory in ("/usr/bin", "/usr/sbin"))

    def finds_program(self, name: str) -> bool:
        """Check whether the user's ``PATH`` or a system directory has the program *name*."""
        return (
            self.has_program(name)
            or shutil.which(name, path=f"{self.variables.get('PATH', '')}:/bin:/sbin") is not None
        )

    def state_directory(self) -> Path:
        """Return the local directory for persistent state: ``PVEFLEET_STATE``, or else the user's state directory."""
        configured = self.variables.get("PVEFLEET_STATE")
        if configured:
            return expand_path(configured).absolute()
        from platformdirs.unix import Unix  # also on macOS, where other command line tools use these directories too

        with suppress(RuntimeError):  # newer versions of platformdirs raise this if the user has no home directory
            if (directory := Unix("pvefleet").user_state_path).is_absolute():
                return directory
        raise UsageError(
            "cannot store run journals: the current user has no home directory",
            hint="set another directory: PVEFLEET_STATE=DIRECTORY",
        )


def current_environment() -> Environment:
    """Return the environment of this process."""
    return Environment(dict(os.environ), sys.stdin.isatty() and sys.stderr.isatty())


def with_node_state(environment: Environment) -> Environment:
    """Return *environment* with the state directory that is used on a node, unless ``PVEFLEET_STATE`` is set."""
    return replace(environment, variables={"PVEFLEET_STATE": _NODE_STATE, **environment.variables})


def expand_path(text: str) -> Path:
    """Return the path that an operator typed, with ``~`` expanded."""
    try:
        return Path(text).expanduser()
    except RuntimeError as error:
        raise UsageError(f"{text}: cannot expand {text.partition('/')[0]}: no such home directory") from error
