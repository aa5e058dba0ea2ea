"""The local host as a Node, for working on a node's console. It needs only the standard library."""

from __future__ import annotations

import os
import pwd
import time

from pvefleet.core.advice import native_step
from pvefleet.core.errors import TimedOut
from pvefleet.core.node import VIA_LOCAL, CommandResult, output_limit_error
from pvefleet.transport.child_process import ChildProcess
from pvefleet.transport.debug_log import run_logged
from pvefleet.transport.local_failure import cannot_start


class LocalNode:
    """Runs each command in its own session, with the environment of an SSH login.

    Args:
        environment: replaces the login environment, for tests and for programs that handle secrets.
    """

    def __init__(self, name: str, environment: dict[str, str] | None = None) -> None:
        self.name = name
        self.via = VIA_LOCAL
        self._environment = login_environment() if environment is None else environment

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run *argv* locally; see :meth:`pvefleet.core.node.Node.run`.

        As in a shell, a missing program gives exit status 127, and a program that is not executable gives 126. At the
        timeout, the process group gets SIGTERM, and SIGKILL 2 s later. If the command has exited but one of its child
        processes keeps the output open, TimedOut is raised as well and that process keeps running, as it does over SSH.
        """
        return run_logged(self.name, argv, lambda: self._run(argv, timeout, stdin))

    def _run(self, argv: tuple[str, ...], timeout: float, stdin: bytes) -> CommandResult:
        try:
            child = ChildProcess(argv, stdin, self._environment)
        except (FileNotFoundError, NotADirectoryError, PermissionError) as error:
            missing = not isinstance(error, PermissionError)
            return CommandResult(127 if missing else 126, b"", f"{argv[0]}: {error.strerror}\n".encode())
        except OSError as error:
            raise cannot_start(argv[0], error) from error
        try:
            if child.wait_until_done(time.monotonic() + timeout):
                return child.result()
            if child.exceeded_output_limit:
                child.stop()
                raise output_limit_error(self.name, argv[0])
            raise self._timed_out(argv, timeout, child)
        finally:
            child.abandon()

    def close(self) -> None:
        """Do nothing, because there is no connection."""

    def _timed_out(self, argv: tuple[str, ...], timeout: float, child: ChildProcess) -> TimedOut:
        command = f"{argv[0]} on {self.name}"
        if child.exited:
            message = f"{command} exited, but a child process kept its output open for {timeout:g} s"
            return TimedOut(self.name, message, seconds=timeout)
        if child.stop():
            return TimedOut(self.name, f"{command} timed out after {timeout:g} s and was stopped", seconds=timeout)
        message = f"{command} timed out after {timeout:g} s and cannot be killed"
        hint = native_step(
            "the process is blocked on a disk or file system; if pmxcfs hangs, run",
            "systemctl restart pve-cluster",
            node="",
        )
        return TimedOut(self.name, message, seconds=timeout, hint=hint)


def login_environment() -> dict[str, str]:
    """Return the environment variables of an SSH login of the current user."""
    variables = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8"}
    try:
        user = pwd.getpwuid(os.getuid())
    except KeyError:  # a user ID without a name, as in a container
        return variables | {"HOME": "/"}
    return variables | {"HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name, "SHELL": user.pw_shell}
