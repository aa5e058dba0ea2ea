"""Run a background program with a directory for its socket. Both disappear with pvefleet, even if that is killed."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

EXITED = "pvefleet: the program has exited"
"""The last line of standard output. The end of the file may come later, because a child can keep the output open."""

# The wrapper's standard input is a pipe from pvefleet, which also reaches end of file if pvefleet is killed.
# Before OpenSSH 9.6, ssh overlooks a signal that arrives just before it waits for input, so SIGKILL follows.
_WRAPPER = (
    f'directory=$1; shift; {{ "$@"; echo "{EXITED}"; }} </dev/null & exec >/dev/null 2>&1;'
    ' read -r _; rm -rf "$directory"; trap "" TERM; kill -TERM 0; kill -CONT 0; sleep 1; kill -KILL 0'
)

_PREFIX = "pvefleet-ssh."
_MAX_PARENT_BYTES = 103 - len(f"/{_PREFIX}12345678/master.1234567890123456")
"""A socket's path has at most 103 bytes on macOS and BSD, and ssh first creates the socket with a random suffix."""


def make_socket_directory() -> Path:
    """Create a directory whose path leaves room for a socket. Prefer /run, because the disk may be full."""
    parent = "/run" if os.access("/run", os.W_OK) else tempfile.gettempdir()
    return Path(
        tempfile.mkdtemp(prefix=_PREFIX, dir=parent if len(os.fsencode(parent)) <= _MAX_PARENT_BYTES else "/tmp")
    )


def start_tied(
    argv: Sequence[str], directory: Path, environment: Mapping[str, str] | None = None
) -> subprocess.Popen[bytes]:
    """Start *argv* in its own session. Closing the standard input of the result ends it and removes *directory*."""
    if shutil.which(argv[0]) is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    return subprocess.Popen(
        ("/bin/sh", "-c", _WRAPPER, "pvefleet-ssh", str(directory), *argv),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
        env=environment,
    )
