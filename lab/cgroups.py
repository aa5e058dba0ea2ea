"""The control groups of a lab with real systemd: one for the lab, and one below it for each boot of a node.

Unlike a namespace, a control group outlives its processes. ``python -m lab.cgroups DIRECTORY`` therefore runs outside
the sandbox, waits for the end of its standard input, and removes the groups. That also works if the lab is killed.
"""

from __future__ import annotations

import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from uuid import uuid4

from lab import host
from lab.errors import LabError

_MOUNT_POINTS = (Path("/sys/fs/cgroup"), Path("/sys/fs/cgroup/unified"))
_REMOVAL_SECONDS = 60.0


def own_group() -> Path:
    """Return this process's group in the cgroup v2 hierarchy.

    Raises:
        LabError: this process cannot give systemd a control group.
    """
    if not host.is_root():
        raise LabError("a lab with real systemd requires root")
    name = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    for mount_point in _MOUNT_POINTS:
        if (mount_point / name / "cgroup.controllers").exists():
            return mount_point / name
    raise LabError("a lab with real systemd requires cgroup v2 in /sys/fs/cgroup")


def create(lifeline: int, lock: int) -> Path:
    """Create the lab's group, which is removed when the pipe *lifeline* ends. The lab's *lock* is held until then.

    Raises:
        LabError: the group cannot be created.
    """
    group = own_group() / f"pvelab-{uuid4().hex[:8]}"
    argv = [host.tool("setsid", "util-linux"), "--fork", sys.executable, "-S", "-m", __name__, str(group)]
    null, tree = subprocess.DEVNULL, Path(__file__).parents[1]
    subprocess.run(argv, stdin=lifeline, stdout=null, stderr=null, cwd=tree, pass_fds=[lock], check=True)
    try:
        group.mkdir()
    except OSError as error:
        raise LabError(f"cannot create the control group {group}: {error.strerror}") from error
    return group


def in_group(group: Path, argv: list[str]) -> list[str]:
    """Return the command that runs *argv* in *group*."""
    return ["/bin/sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', str(group), *argv]


def _remove(group: Path) -> None:
    """Remove *group* and the groups below it, as soon as their processes have exited."""
    deadline = time.monotonic() + _REMOVAL_SECONDS
    while group.exists() and time.monotonic() < deadline:
        with suppress(OSError):
            for directory in sorted((file.parent for file in group.rglob("cgroup.procs")), reverse=True):
                directory.rmdir()
        time.sleep(0.05)


if __name__ == "__main__":
    sys.stdin.read()
    _remove(Path(sys.argv[1]))
