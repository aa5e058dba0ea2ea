"""Start processes from PID 1, and find the processes of a unit without cgroups."""

from __future__ import annotations

import os
import re
import shlex
import signal
from pathlib import Path

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_EMPTY_SIGNAL_MASK: tuple[int, ...] = ()
_SIGNALS_TO_RESET = (signal.SIGINT, signal.SIGTERM, signal.SIGCHLD, signal.SIGHUP, signal.SIGPIPE)
_VARIABLE = re.compile(r"\$\{(\w+)\}")


def spawn(argv: list[str], env: dict[str, str], *, stdin: int | None, stdout: int, stderr: int) -> int:
    """Start a program in a new session. The caller remains responsible for closing the file descriptors.

    Returns:
        The PID of the new process.

    Raises:
        OSError: the program cannot be executed.
    """
    actions: list[tuple[int, ...] | tuple[int, int, str, int, int]] = []
    if stdin is None:
        actions.append((os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0))
    else:
        actions.append((os.POSIX_SPAWN_DUP2, stdin, 0))
    actions += [(os.POSIX_SPAWN_DUP2, stdout, 1), (os.POSIX_SPAWN_DUP2, stderr, 2)]
    return os.posix_spawnp(
        argv[0],
        argv,
        env,
        file_actions=actions,
        setsid=True,
        setsigmask=_EMPTY_SIGNAL_MASK,
        setsigdef=_SIGNALS_TO_RESET,
    )


def command_line(text: str, env: dict[str, str]) -> tuple[list[str], bool]:
    """Parse an Exec= value. `$VAR` is split into arguments, and `${VAR}` is substituted without splitting.

    Returns:
        The argv, and whether a `-` prefix requests that a failure is ignored.
    """
    stripped = text.lstrip("-+!:@")
    ignore = "-" in text[: len(text) - len(stripped)]
    argv: list[str] = []
    for arg in shlex.split(stripped):
        if arg.startswith("$") and arg[1:].isidentifier():
            argv += env.get(arg[1:], "").split()
        else:
            expanded = _VARIABLE.sub(lambda match: env.get(match[1], ""), arg)
            argv.append(expanded.replace("$$", "$").replace("%%", "%"))
    return argv, ignore


def environment_file(value: str) -> dict[str, str]:
    """Read the variables of an EnvironmentFile=. With a leading `-`, a missing file counts as empty."""
    path = Path(value.removeprefix("-"))
    try:
        text = path.read_text()
    except FileNotFoundError:
        if value.startswith("-"):
            return {}
        raise
    pairs = (line.partition("=") for line in map(str.strip, text.splitlines()) if line and line[0] not in "#;")
    return {key: " ".join(shlex.split(value)) for key, _, value in pairs}


def parents() -> dict[int, tuple[int, int]]:
    """Return the parent PID and session ID of every process on this node, by PID."""
    table: dict[int, tuple[int, int]] = {}
    for entry in os.listdir("/proc"):  # noqa: PTH208 - pathlib is three times slower here, and this runs at every stop
        if entry.isdigit():
            try:
                stat = Path(f"/proc/{entry}/stat").read_bytes()
            except OSError:
                continue
            fields = stat[stat.rindex(b")") + 2 :].split()
            table[int(entry)] = (int(fields[1]), int(fields[3]))
    return table


def unit_processes(main: int) -> list[int]:
    """Return the PIDs of a unit: its main process, the members of that process's session, and all their descendants."""
    table = parents()
    members = {pid for pid, (_, session) in table.items() if session == main} | ({main} & table.keys())
    while True:
        children = {pid for pid, (parent, _) in table.items() if parent in members} - members
        if not children:
            return sorted(members)
        members |= children


def kill(pids: list[int], number: int) -> None:
    """Signal each process that still exists."""
    for pid in pids:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            continue
