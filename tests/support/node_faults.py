"""Faults that hit a lab node during a corosync change, their repairs, and the completion of the interrupted run."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.fab_process import FabProcess, resume

DROP_INS = "/etc/systemd/system/corosync.service.d"
RESUME_TIMEOUT_SECONDS = 60.0
"""The seconds after the repair of a fault within which the run must complete."""
STOPPED_EXIT_CODES = {20, 21}
"""The exit codes of a stopped run. Timing decides: the code is 20 if no part of the step can have started yet."""


def fill_disk(lab: Lab, node: str) -> None:
    sh(lab, node, "for size in 64k 4k 512 1; do dd if=/dev/zero bs=$size 2>/dev/null; done >/var/lib/filling")


def free_disk_space(lab: Lab, node: str) -> None:
    sh(lab, node, "rm /var/lib/filling; systemctl restart pve-cluster")


def break_corosync(lab: Lab, node: str) -> None:
    """Kill corosync, and make every later start fail."""
    sh(lab, node, f"mkdir -p {DROP_INS} && printf '[Service]\nExecStartPre=/bin/false\n' >{DROP_INS}/broken.conf")
    sh(lab, node, "systemctl daemon-reload; pkill -KILL -x corosync")


def repair_corosync(lab: Lab, node: str) -> None:
    sh(
        lab,
        node,
        f"rm -r {DROP_INS}; systemctl daemon-reload; systemctl reset-failed corosync; systemctl start corosync",
    )


NodeAction = Callable[[Lab, str], object]
FAULTS: dict[str, tuple[NodeAction, NodeAction]] = {
    "killed": (lambda lab, node: lab.kill(node), lambda lab, node: lab.start(node)),
    "frozen": (lambda lab, node: lab.freeze(node), lambda lab, node: lab.thaw(node)),
    "a link cut": (lambda lab, node: lab.cut(node, link=1), lambda lab, node: lab.heal(node, link=1)),
    "no corosync": (break_corosync, repair_corosync),
    "disk full": (fill_disk, free_disk_space),
    "no quorum": (lambda lab, _node: lab.partition(("pve01",), ("pve02",), ("pve03",)), lambda lab, _node: lab.join()),
}
"""The functions that inject and repair each fault."""


def resume_or_undo(hosts: Path, directory: Path, run: str) -> str:
    """Resume a run after its fault is repaired, and return ``done`` or ``undone``.

    The run is undone if the nodes have automatically rolled back to the previous configuration.
    """
    deadline = time.monotonic() + RESUME_TIMEOUT_SECONDS
    while True:
        code, report, err = resume(hosts, directory / "two", run)
        if code == 0:
            return "done"
        # A rollback after the write has finished refuses the resume, which then prints no report.
        reasons = [step["why"] for step in report.get("steps", ())]
        if f"run.undo {run}" in err or any("the automatic rollback restored the previous" in why for why in reasons):
            code, lines, err = FabProcess(hosts, directory / "three", "run.undo", run, "--yes").end()
            assert code == 0, (lines[-1:], err)
            return "undone"
        assert time.monotonic() < deadline, (report, err)
