"""An ssh-agent that lasts as long as this process, so that one passphrase prompt serves all logins of ``ssh``."""

from __future__ import annotations

import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from pvefleet.transport.environment import current_environment
from pvefleet.transport.ssh.tied_process import make_socket_directory, start_tied

_START_SECONDS = 5.0
_TICK = 0.02

_agents: dict[Path, subprocess.Popen[bytes]] = {}
"""The agent of this process by its socket, if one was started. The reference keeps its standard input open."""


def is_started() -> bool:
    """Check whether the operator has already been asked for a passphrase."""
    return bool(_agents)


def agent_environment() -> dict[str, str] | None:
    """Return the environment that makes ``ssh`` use the agent, or None if it was not started."""
    return next(({**current_environment().variables, "SSH_AUTH_SOCK": str(socket)} for socket in _agents), None)


def unlock(key_file: Path) -> None:
    """Start the agent, and let ``ssh-add`` prompt on the terminal. A failure shows in the logins that follow."""
    if shutil.which("ssh-agent") is None:
        return
    with suppress(OSError):
        socket = make_socket_directory() / "agent"
        _agents[socket] = start_tied(("ssh-agent", "-D", "-a", str(socket)), socket.parent)
        deadline = time.monotonic() + _START_SECONDS
        while not socket.exists() and time.monotonic() < deadline:
            time.sleep(_TICK)
        subprocess.run(("ssh-add", "-q", "--", str(key_file)), env=agent_environment(), check=False)
