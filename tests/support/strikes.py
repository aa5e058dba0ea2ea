"""What strikes a node in the middle of a change around corosync, what takes it away, and how the change then ends."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from lab.client import Lab
from tests.support.changing import Changing, resume
from tests.support.corosync_lab import sh

BROKEN = "/etc/systemd/system/corosync.service.d"
GOES_ON = 60.0
"""Seconds after the end of a fault in which the run has to come to its end."""
STOPS = {20, 21}
"""Which of the two it is may be a matter of a second: 20 as long as nothing of the step can be under way."""


def full(lab: Lab, node: str) -> None:
    sh(lab, node, "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling")


def with_room(lab: Lab, node: str) -> None:
    sh(lab, node, "rm /var/lib/filling; systemctl restart pve-cluster")


def without_corosync(lab: Lab, node: str) -> None:
    """It dies, and does not start again."""
    sh(lab, node, f"mkdir -p {BROKEN} && printf '[Service]\nExecStartPre=/bin/false\n' >{BROKEN}/broken.conf")
    sh(lab, node, "systemctl daemon-reload; pkill -KILL -x corosync")


def with_corosync(lab: Lab, node: str) -> None:
    sh(lab, node, f"rm -r {BROKEN}; systemctl daemon-reload; systemctl reset-failed corosync; systemctl start corosync")


Deed = Callable[[Lab, str], object]
FAULTS: dict[str, tuple[Deed, Deed]] = {
    "killed": (lambda lab, node: lab.kill(node), lambda lab, node: lab.start(node)),
    "frozen": (lambda lab, node: lab.freeze(node), lambda lab, node: lab.thaw(node)),
    "a link cut": (lambda lab, node: lab.cut(node, link=1), lambda lab, node: lab.heal(node, link=1)),
    "no corosync": (without_corosync, with_corosync),
    "disk full": (full, with_room),
    "no quorum": (lambda lab, _node: lab.partition(("pve01",), ("pve02",), ("pve03",)), lambda lab, _node: lab.join()),
}
"""What happens to the node, and what takes it away."""


def ended(hosts: Path, folder: Path, run: str) -> str:
    """Go on with a run once its fault is gone; it is taken back where the nodes have put back the old configuration."""
    end = time.monotonic() + GOES_ON
    while True:
        code, report, err = resume(hosts, folder / "two", run)
        if code == 0:
            return "done"
        if any("the automatic rollback restored the previous" in step["why"] for step in report["steps"]):
            code, lines, err = Changing(hosts, folder / "three", "run.undo", run, "--yes").end()
            assert code == 0, (lines[-1:], err)
            return "undone"
        assert time.monotonic() < end, (report, err)
