"""The load that each node reports, and the fault that slows a node down.

All nodes share the workstation's kernel, so its load would show on every node. Files on the node's disk are mounted
over ``/proc/loadavg`` and ``/proc/pressure`` instead. A slow node reports an overload there, and its status commands
sleep before they run. The fault therefore uses no CPU time and does not delay corosync or HA.
"""

from __future__ import annotations

import os
from pathlib import Path

from lab import mounts
from lab.errors import LabError
from lab.pve.layout import OWN_KERNEL

_DIRECTORY = "etc/pvelab/load"
_MAX_DELAY = 3600.0
_RUNNABLE_PER_CPU = 18
_RUNNABLE_PER_CPU_WHEN_BUSY = 3
"""A node with Ceph, real ZFS or its own kernel reports that it is busy, because its commands are much slower."""
_OWN_KERNEL = OWN_KERNEL.relative_to("/")
_BUSY_WITH = ("usr/bin/ceph-mon", "usr/sbin/storage-vm", _OWN_KERNEL)
_DELAYED = {
    "corosync-quorumtool": "*",
    "corosync-cfgtool": "*",
    "corosync-cmapctl": "*",
    "pvesm": "status*",
    "openssl": "s_client*",
    "stat": "*/etc/pve*",
}
"""Programs that a slow node delays, each with the shell pattern that its arguments have to match."""
_WRAPPER = """\
#!/bin/sh
# This node is slow: see `inv lab.slow`.
case "$*" in {pattern}) sleep {seconds:g} ;; esac
PATH=/usr/sbin:/usr/bin exec {program} "$@"
"""


def mount(root: Path) -> None:
    """Replace the kernel's load files below *root*, whose /proc is mounted already."""
    _write_load(root, overloaded=delay(root) > 0)
    for name in ("loadavg", "pressure"):
        if (root / "proc" / name).exists():
            mounts.bind(root / _DIRECTORY / name, root / "proc" / name)


def delay(root: Path) -> float:
    """Return the seconds by which the node with this disk delays its status commands; 0 if it is not slow."""
    setting = root / _DIRECTORY / "delay"
    return float(setting.read_text()) if setting.exists() else 0.0


def set_delay(root: Path, seconds: float) -> None:
    """Slow the node with this disk down, or end the fault with 0. The node may be running.

    Raises:
        LabError: the delay is out of range.
    """
    if not 0 <= seconds <= _MAX_DELAY:
        raise LabError(f"the delay must be between 0 and {_MAX_DELAY:g} s, not {seconds:g}")
    _write_load(root, overloaded=seconds > 0)
    _overwrite(root / _DIRECTORY / "delay", f"{seconds}\n")
    for program, pattern in _DELAYED.items():
        wrapper = root / "usr/local/sbin" / program
        if not seconds:
            wrapper.unlink(missing_ok=True)
            continue
        staged = wrapper.with_name(f".{program}.new")
        staged.write_text(_WRAPPER.format(pattern=pattern, seconds=seconds, program=program))
        staged.chmod(0o755)
        staged.replace(wrapper)


def _write_load(root: Path, *, overloaded: bool) -> None:
    usual = _RUNNABLE_PER_CPU_WHEN_BUSY if any((root / program).exists() for program in _BUSY_WITH) else 0
    cpus = 1 if (root / _OWN_KERNEL).exists() else os.cpu_count() or 1
    runnable = (_RUNNABLE_PER_CPU if overloaded else usual) * cpus
    directory = root / _DIRECTORY
    (directory / "pressure").mkdir(parents=True, exist_ok=True)
    _overwrite(directory / "loadavg", f"{runnable:.2f} " * 3 + f"{runnable + 1}/{runnable + 100} 1000\n")
    for resource in ("cpu", "io", "memory"):
        some = 99.0 if runnable and resource == "cpu" else 0.0
        lines = (
            f"{kind} avg10={share:.2f} avg60={share:.2f} avg300={share:.2f} total=0\n"
            for kind, share in (("some", some), ("full", 0.0))
        )
        _overwrite(directory / "pressure" / resource, "".join(lines))


def _overwrite(path: Path, text: str) -> None:
    """Write in place and never leave the file empty: a bind mount would keep showing a file that was replaced."""
    path.touch()
    with path.open("r+") as file:
        file.write(text)
        file.truncate()
