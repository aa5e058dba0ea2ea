"""The command line that is sent to a node's login shell, and the decoding of its result.

A command runs under ``timeout -k 2`` on the node, so that it ends even if the connection is lost. When ``timeout`` has
to stop the command, it exits with 124, or with 137 if its own SIGKILL hits it. A command may also exit with 124 or 137
by itself. Only in that case, a small shell between the two writes a random marker to standard error. The marker is
removed from the result.
"""

from __future__ import annotations

import secrets
import shlex
from dataclasses import dataclass

from pvefleet.core.node import CommandResult

KILL_AFTER = 2.0
"""Seconds from SIGTERM to SIGKILL on the node."""

MAX_SESSIONS = 8
"""Maximum concurrent commands on one connection. sshd's MaxSessions is 10."""

_STOPPED = (124, 137)
_MIN_TIMEOUT = 0.001
"""The minimum timeout, because ``timeout 0`` means no timeout."""

_OUTER = (
    "export LC_ALL=C.UTF-8; seconds=$1 inner=$2; shift 2;"
    f' timeout -k {KILL_AFTER:g} "$seconds" /bin/sh -c "$inner" pvefleet "$@"; exit $?'
)
"""A separate shell, so that there is an exit status even if ``timeout`` kills itself with its process group."""

_INNER = (
    "mark=$1; shift; stopped=; trap stopped=yes TERM; exec 3>&2 2>/dev/null;"
    ' (exec "$@" 2>&3 3>&-); status=$?;'
    ' case $stopped$status in 124|137) printf %s "$mark" >&3; esac; exit $status'
)
"""The trap keeps this shell alive after SIGTERM until the command has exited; the command does not inherit it.

The shell's own messages ("Killed") are discarded, because they are not the command's output.
"""

SUDO = ("sudo", "-n", "-H", "--")
"""Never prompts: it fails if a password is required."""
SUDO_CHECK = ("/bin/sh", "-c", f'[ "$(id -u)" != 0 ] && {" ".join(SUDO)} true')
SUDO_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class RemoteCommand:
    """A command that is ready to be sent.

    Attributes:
        line: the text for the login shell: one simple command, quoted once.
        mark: the marker that appears in standard error if the command itself exited with 124 or 137.
        seconds: the timeout that the node enforces.
    """

    line: str
    mark: bytes
    seconds: float

    def result(self, status: int, stdout: bytes, stderr: bytes, elapsed: float) -> CommandResult | None:
        """Decode a response that arrived after *elapsed* seconds. Return None if ``timeout`` stopped the command."""
        if status in _STOPPED:
            if self.mark in stderr:
                return CommandResult(status, stdout, stderr.replace(self.mark, b"", 1))
            if elapsed >= self.seconds:
                return None
        return CommandResult(status, stdout, stderr)


def prepare_command(argv: tuple[str, ...], seconds: float, *, sudo: bool = False) -> RemoteCommand:
    """Prepare *argv* to run for at most *seconds*. With *sudo*, it runs as root through sudo."""
    if not argv or seconds <= 0:
        raise ValueError("a command needs a program and a timeout greater than 0")
    mark = f"<{secrets.token_hex(16)}>"
    limit = f"{max(seconds, _MIN_TIMEOUT):.3f}"
    wrapped = (*(SUDO if sudo else ()), "/bin/sh", "-c", _OUTER, "pvefleet", limit, _INNER, mark, *argv)
    # Put backslashes outside the quotes: unlike other shells, fish treats them as escapes inside single quotes.
    return RemoteCommand(shlex.join(wrapped).replace("\\", r"'\\'"), mark.encode(), seconds)
