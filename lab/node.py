"""The first process of a node, which runs in the node's new namespaces, mounts its file systems and executes init.

``lab.machine`` starts it as ``unshare … python -m lab.node NAME ID LAST_ID`` in the sandbox's working directory, with
the node's disk mounted at ``NAME/root``. The process prints ``ready`` when its namespaces exist. It then waits for a
line on standard input, which signals that its links are connected, and prints ``booting`` before it executes init.
A fourth argument is the control group in which real systemd boots.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

from lab import load, mounts, network, systemd_boot
from lab.pve.layout import OWN_KERNEL

INIT = ("/usr/bin/python3", "/usr/lib/pvelab/main.py", "init")
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",
    "container": "pvelab",
}
CONSOLE = "/var/log/pvelab/console.log"
SHARED_DIRECTORY = "/srv/shared"
"""A small directory that all nodes share, for use as shared storage."""
_DEVICES = ("null", "zero", "full", "random", "urandom", "tty", "fuse")
_DEVICE_LINKS = {
    "fd": "/proc/self/fd",
    "stdin": "/proc/self/fd/0",
    "stdout": "/proc/self/fd/1",
    "stderr": "/proc/self/fd/2",
    "ptmx": "pts/ptmx",
}


def main() -> None:
    """Set up the node and execute its init."""
    name, node_id, last_id = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
    print("ready", flush=True)
    if not sys.stdin.readline():
        raise SystemExit("the lab has stopped")
    group = Path(sys.argv[4]) if sys.argv[4:] else None
    if group:
        (group / "init.scope").mkdir(parents=True)
        (group / "cgroup.procs").write_text("0")
    root = Path(name, "root").absolute()
    socket.sethostname((root / "etc/hostname").read_text().strip())
    mounts.make_private()
    _mount_all(root)
    _mount_shared(root)
    mounts.pivot_into(root)
    init: tuple[str, ...] = (str(OWN_KERNEL),)
    if not OWN_KERNEL.exists():
        subprocess.run(["ip", "-batch", "-"], input=network.node_batch(node_id, last_id), text=True, check=True)
        init = systemd_boot.prepare() if group else INIT
    print("booting", flush=True)
    _use_console()
    os.execve(init[0], init, ENVIRONMENT)


def _mount_all(root: Path) -> None:
    """Mount the node's private /proc, /sys, /dev, /run and /tmp."""
    mounts.mount("proc", root / "proc", mounts.MS_NOSUID | mounts.MS_NODEV | mounts.MS_NOEXEC)
    load.mount(root)
    mounts.mount("sysfs", root / "sys", mounts.MS_RDONLY | mounts.MS_NOSUID | mounts.MS_NODEV | mounts.MS_NOEXEC)
    dev = root / "dev"
    mounts.mount("tmpfs", dev, mounts.MS_NOSUID, "mode=755,size=64k")
    has_own_kernel = (root / OWN_KERNEL.relative_to("/")).exists()
    for device in (*_DEVICES, "net/tun") if has_own_kernel else _DEVICES:
        if Path("/dev", device).exists():
            (dev / device).parent.mkdir(exist_ok=True)
            (dev / device).touch()
            mounts.bind(f"/dev/{device}", dev / device)
    for link, target in _DEVICE_LINKS.items():
        (dev / link).symlink_to(target)
    for directory in ("pts", "shm"):
        (dev / directory).mkdir()
    mounts.mount("devpts", dev / "pts", mounts.MS_NOSUID | mounts.MS_NOEXEC, "newinstance,ptmxmode=0666,mode=620,gid=5")
    # Each node needs its own /dev/shm: corosync's file names there contain PIDs, which collide between nodes.
    _mount_shared_memory(dev / "shm")
    mounts.mount("tmpfs", root / "run", mounts.MS_NOSUID | mounts.MS_NODEV, "mode=755")
    (root / "run" / "lock").mkdir(mode=0o1777)
    mounts.mount("tmpfs", root / "tmp", mounts.MS_NOSUID | mounts.MS_NODEV, "mode=1777")


def _mount_shared(root: Path) -> None:
    """Mount the shared directory from the sandbox. Its name starts with a dot, so it cannot be a node's name."""
    source, target = Path(".shared"), root / SHARED_DIRECTORY.lstrip("/")
    source.mkdir(exist_ok=True)
    target.mkdir(parents=True, exist_ok=True)
    mounts.bind(source, target)


def _mount_shared_memory(directory: Path) -> None:
    """Mount /dev/shm with huge pages, which make a corosync query a third cheaper: each query uses megabytes."""
    flags = mounts.MS_NOSUID | mounts.MS_NODEV
    try:
        mounts.mount("tmpfs", directory, flags, "mode=1777,huge=within_size")
    except OSError:
        # Not every kernel supports huge pages in tmpfs.
        mounts.mount("tmpfs", directory, flags, "mode=1777")


def _use_console() -> None:
    """Redirect the standard streams from the lab's pipes to the node's console log."""
    Path(CONSOLE).parent.mkdir(parents=True, exist_ok=True)
    devnull = os.open("/dev/null", os.O_RDONLY)
    console = os.open(CONSOLE, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    for source, target in ((devnull, 0), (console, 1), (console, 2)):
        os.dup2(source, target)


if __name__ == "__main__":
    main()
