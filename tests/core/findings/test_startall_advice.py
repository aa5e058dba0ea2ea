"""The advice of QUO-E-0007 in a real shell, with stand-ins for the programs that it runs."""

from __future__ import annotations

import subprocess
from pathlib import Path

from pvefleet.core.findings.quorum import QUORUM_STARTS_SECOND_INSTANCE


def run_advice(directory: Path, *, task_appears_at: int, is_unit_active: bool) -> tuple[int, int]:
    """Return the exit status and the number of calls of pkill, which finds the task from call *task_appears_at* on."""
    calls = directory / "calls"
    programs = {
        "pkill": f"echo >>{calls}; [ $(wc -l <{calls}) -ge {task_appears_at} ]",
        "systemctl": f"exit {0 if is_unit_active else 3}",
        "sleep": "",
    }
    for name, code in programs.items():
        (directory / name).write_text(f"#!/bin/sh\n{code}\n")
        (directory / name).chmod(0o755)
    command = QUORUM_STARTS_SECOND_INSTANCE.finding("pve03", "a guest would start twice").commands[-1]
    status = subprocess.call(["/bin/sh", "-c", command], env={"PATH": f"{directory}:/usr/bin:/bin"})
    return status, calls.read_text().count("\n")


def test_the_advice_ends_a_task_that_begins_only_after_pve_guests_has_left_the_queue(tmp_path: Path) -> None:
    assert run_advice(tmp_path, task_appears_at=3, is_unit_active=False) == (0, 3)


def test_the_advice_does_not_wait_for_a_task_that_has_already_ended(tmp_path: Path) -> None:
    assert run_advice(tmp_path, task_appears_at=3, is_unit_active=True) == (0, 1)
