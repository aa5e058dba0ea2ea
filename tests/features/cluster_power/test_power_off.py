"""Test powering off nodes: a disarmed LRM does not block the power-off, and a late response does not fail the run."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine.guard import BASE
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.scheduler import Scheduler
from pvefleet.features.maintenance import node_outage
from tests.support.scenarios.drain import run
from tests.support.scenarios.drain_shutdown_cluster import SHUTDOWN
from tests.support.site_stage import make_site_stage

KILL = "kill --signal=KILL pve-ha-lrm"


def systemctl_calls(directory: Path) -> list[str]:
    """Run the script with its files in *directory*. The real systemctl is not on its PATH."""
    for name in ("grep", "rm", "timeout"):
        (directory / name).symlink_to(str(shutil.which(name)))
    for name, body in (("systemctl", 'echo "$*"'), ("sync", ":")):
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o755)
    script = node_outage.power_off("pve01").argv[-1]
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


@pytest.mark.slow
def test_cluster_shutdown_succeeds_if_a_node_answers_again_while_it_powers_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = make_site_stage(tmp_path)
    run_lanes = Scheduler.run_lanes

    def run_lanes_then_respond(*arguments: Any, **options: Any) -> Any:
        stops = run_lanes(*arguments, **options)
        stage.world["pve03"].unreachable = None
        return stops

    monkeypatch.setattr(Scheduler, "run_lanes", run_lanes_then_respond)

    report = run(stage, SHUTDOWN)

    assert (report.state, report.notes) == (RunState.DONE, ())
