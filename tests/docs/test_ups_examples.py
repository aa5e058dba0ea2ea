"""The manual's NUT and apcupsd examples start an emergency shutdown, and fall back to the node's own if that fails."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.features.agent.installation import PROGRAM
from tests.support.ups_examples import apcupsd_script, nut_command
from tests.support.waiting import HANG_TIMEOUT_SECONDS

EMERGENCY = "pvefleet cluster.shutdown --emergency --deadline 300 --auto-start --confirm lab"


def run_example(text: str, directory: Path, pvefleet_status: int) -> tuple[int, list[str]]:
    """Run shell text with stand-ins for its programs. Return its exit status and the commands that it has run."""
    for name, status in (("pvefleet", pvefleet_status), ("shutdown", 0)):
        (directory / name).write_text(f'#!/bin/sh\necho "{name} $*"\nexit {status}\n')
        (directory / name).chmod(0o755)
    text = text.replace(PROGRAM, "pvefleet").replace("/sbin/shutdown", "shutdown")
    assert "/" not in text.removeprefix("#!/bin/sh"), "a real program could shut this host down"
    result = subprocess.run(
        ["/bin/sh", "-c", text],
        env={"PATH": str(directory)},
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )
    return result.returncode, result.stdout.splitlines()


@pytest.mark.parametrize(("status", "fallback"), [(0, []), (3, ["shutdown -h +0"])])
def test_nut_example_shuts_down_the_local_node_only_if_the_emergency_shutdown_fails(
    tmp_path: Path, status: int, fallback: list[str]
) -> None:
    assert run_example(nut_command("lab"), tmp_path, status) == (0, [EMERGENCY, *fallback])


@pytest.mark.parametrize(("status", "expected"), [(0, 99), (3, 3)])
def test_apcupsd_example_leaves_the_shutdown_to_apcupsd_only_if_the_emergency_shutdown_fails(
    tmp_path: Path, status: int, expected: int
) -> None:
    assert run_example(apcupsd_script("lab"), tmp_path, status) == (expected, [EMERGENCY])
