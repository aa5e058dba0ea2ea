"""Start the guests with `onboot` after a node has booted and gained quorum."""

from __future__ import annotations

import subprocess
import time

from . import cfs, guests, tasks
from .cfs import CommandError
from .guest_cli import program
from .guests import LXC, QEMU
from .ha.files import Files
from .ha.requests import is_managed

_ON = ("1", "on", "yes", "true")


def main(_argv: list[str]) -> int:
    """Run the `startall` task."""
    return tasks.run("startall", "", _start_all, tag="pvesh")


def _start_all(_task: tasks.Task) -> None:
    """Wait for quorum, then start the non-HA guests one at a time. Guests with a startup order come first."""
    if not _is_quorate():
        print("waiting for quorum ...", flush=True)
        while not _is_quorate():
            time.sleep(0.5)
        print("got quorum", flush=True)
    files = Files()
    queue = []
    for kind in (QEMU, LXC):
        for vmid in guests.local(kind):
            options = guests.read(kind, vmid)
            sid = f"{'vm' if kind is QEMU else 'ct'}:{vmid}"
            if options.get("onboot", "0") in _ON and not is_managed(files, sid):
                order = dict(part.partition("=")[::2] for part in options.get("startup", "").split(","))
                queue.append((int(order.get("order") or 1 << 30), vmid, program(kind)))
    for _, vmid, name in sorted(queue):
        print(f"Starting {'VM' if name == program(QEMU) else 'CT'} {vmid}", flush=True)
        subprocess.run([name, "start", str(vmid)], check=False)


def _is_quorate() -> bool:
    try:
        cfs.require_pmxcfs()
        return cfs.is_quorate()
    except (CommandError, OSError):
        return False
