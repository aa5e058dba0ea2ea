"""The power-off script ends a disarmed LRM, which would otherwise block the node's shutdown."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from pvefleet.drain import going_down
from pvefleet.engine.guard import BASE

KILL = "kill --signal=KILL pve-ha-lrm"


def systemctl_calls(directory: Path) -> list[str]:
    """Run the script with its files in *directory*. The real systemctl is not on its PATH."""
    for name in ("grep", "rm", "timeout"):
        (directory / name).symlink_to(str(shutil.which(name)))
    for name, body in (("systemctl", 'echo "$*"'), ("sync", ":")):
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o755)
    script = going_down.power_off("pve01").argv[-1]
    for path in (f"{BASE}/", "/etc/pve/local/", "/run/"):
        script = script.replace(path, "./")
    result = subprocess.run(
        ["/bin/sh", "-c", script], cwd=directory, env={"PATH": str(directory)}, capture_output=True, check=True
    )
    return result.stdout.decode().splitlines()


@pytest.mark.parametrize(
    ("mode", "watchdog_armed", "expected"),
    [
        ("disarm", False, [KILL, "poweroff"]),
        ("disarm", True, ["poweroff"]),
        ("maintenance", False, ["poweroff"]),
        ("active", False, ["poweroff"]),
        (None, False, ["poweroff"]),
    ],
)
def test_power_off_kills_only_a_disarmed_lrm_without_a_watchdog(
    tmp_path: Path, mode: str | None, watchdog_armed: bool, expected: list[str]
) -> None:
    if mode:
        (tmp_path / "lrm_status").write_text(f'{{"state":"wait_for_agent_lock","mode":"{mode}","results":{{}}}}')
    if watchdog_armed:
        (tmp_path / "watchdog-mux.active").mkdir()

    assert systemctl_calls(tmp_path) == expected
