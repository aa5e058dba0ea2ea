"""Boot Debian's systemd as PID 1 of a node, and keep it from configuring the workstation's kernel."""

from __future__ import annotations

import time
from pathlib import Path
from uuid import uuid4

from lab import mounts
from lab.pve.layout import BOOT_ID

# CAP_SYS_BOOT remains. In a PID namespace, reboot(2) only ends PID 1, with a signal that tells reboot from power-off.
_DROPPED_CAPABILITIES = "-sys_module,-sys_time,-sys_rawio,-syslog,-audit_read,-mac_admin,-wake_alarm"
_INIT = ("/usr/bin/unshare", "--cgroup", "/bin/sh", "-c", 'mount -t cgroup2 cgroup2 /sys/fs/cgroup && exec "$@"', "sh")


def time_namespace() -> list[str]:
    """Return the options with which ``unshare`` starts the node's uptime at zero."""
    monotonic, boottime = int(time.monotonic()), int(time.clock_gettime(time.CLOCK_BOOTTIME))
    return ["--time", f"--monotonic=-{monotonic}", f"--boottime=-{boottime}"]


def prepare() -> tuple[str, ...]:
    """Give the node a boot ID and read-only kernel settings, and return the command of PID 1. Call this on the node."""
    mounts.bind("/proc/sys/net", "/proc/sys/net")
    for path in map(Path, ("/proc/sys", "/proc/sysrq-trigger")):
        if path.exists():
            mounts.make_read_only(path)
    BOOT_ID.parent.mkdir()
    BOOT_ID.write_text(f"{uuid4()}\n")
    mounts.bind(BOOT_ID, "/proc/sys/kernel/random/boot_id")
    return (*_INIT, "setpriv", f"--bounding-set={_DROPPED_CAPABILITIES}", "/sbin/init")
