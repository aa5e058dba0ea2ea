"""Access the cluster file system as PVE's commands do, with the same checks, error texts and exit codes."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from .layout import ETC_PVE

ECONNREFUSED = 111
NO_QUORUM = "cluster not ready - no quorum?"


class CommandError(Exception):
    """A command's failure, with its message for standard error and its exit code.

    Perl's `die` exits with the last errno, or with 255 if errno is not set.
    """

    def __init__(self, message: str, code: int = 255) -> None:
        super().__init__(message)
        self.code = code


def run(command: Callable[[], int]) -> int:
    """Check pmxcfs, run a command's body, and turn a CommandError into its message and exit code.

    A closed output pipe (`qm list | head -1`) gives exit code 141 without a message.
    """
    try:
        require_pmxcfs()
        code = command()
        sys.stdout.flush()
    except CommandError as error:
        print(error, file=sys.stderr)
        return error.code
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 141
    return code


_GENERATED, _END = (".members", ".vmlist"), "\n}\n"
"""The files that pmxcfs generates on each read, and the text with which they end when complete."""
_TRIES = 10


def read_once(path: Path) -> str:
    """Read a file of the cluster file system with a single read call, which returns one consistent version.

    A second read, even one that only checks for end of file, may return data of the next version. A generated file that
    has grown since the kernel queried its size is truncated to that size, and is therefore read again.
    """
    for _ in range(_TRIES):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            text = _decoded(os.read(descriptor, 1 << 24))
        finally:
            os.close(descriptor)
        if path.name not in _GENERATED or text.endswith(_END):
            break
    return text


def _decoded(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data.decode("latin-1")


def require_pmxcfs() -> None:
    """Contact pmxcfs, as every PVE command does at startup. The call hangs if pmxcfs hangs.

    Raises:
        CommandError: pmxcfs is not running, or /etc/pve is not mounted.
    """
    from .pmxcfs import ipc

    try:
        ipc.ask({"op": "ping"})
    except OSError:
        lines = [f"ipcc_send_rec[{number}] failed: Connection refused" for number in (1, 2, 3)]
        text = "\n".join([*lines, "Unable to load access control list: Connection refused"])
        raise CommandError(text, ECONNREFUSED) from None
    if not os.path.ismount(ETC_PVE):
        raise CommandError("pve configuration filesystem (pmxcfs) not mounted")


def is_quorate() -> bool:
    """Check for quorum as PVE does, by the write bit of the symlink `local`."""
    return bool((ETC_PVE / "local").lstat().st_mode & 0o200)


def require_quorum() -> None:
    """Check that this node is quorate.

    Raises:
        CommandError: the node has no quorum.
    """
    if not is_quorate():
        raise CommandError(NO_QUORUM)


def write(path: Path, text: str, encoding: str = "utf-8") -> None:
    """Replace a file atomically through a temporary file in the same directory, as PVE does.

    Raises:
        CommandError: the file cannot be written.
    """
    temporary = Path(f"{path}.tmp.{os.getpid()}")
    try:
        # During a node's first boot, `updatecerts` may not have created the directory yet.
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary.write_text(text, encoding=encoding)
        temporary.rename(path)
    except OSError as error:
        action = "open" if error.filename == str(temporary) and error.filename2 is None else "rename"
        raise CommandError(f"unable to {action} file '{temporary}' - {error.strerror}", 2) from None


def log(message: str, *, tag: str) -> None:
    """Write a message to the cluster log and the journal."""
    import syslog

    from .pmxcfs import ipc

    ipc.ask({"op": "log", "tag": tag, "pid": os.getpid(), "user": "root@pam", "message": message})
    syslog.openlog(tag, syslog.LOG_PID, syslog.LOG_DAEMON)
    syslog.syslog(syslog.LOG_INFO, f"<root@pam> {message}")


def exec_program(argv: list[str]) -> NoReturn:
    """Replace this process by another program, as `pvecm status` does with corosync-quorumtool."""
    sys.stdout.flush()
    os.execvp(argv[0], argv)
