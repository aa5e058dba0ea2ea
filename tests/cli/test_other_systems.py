"""Tests for the command line on simulated macOS and Windows."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.other_systems import MACOS, WINDOWS
from tests.support.package import ROOT
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def run_python(system: Mapping[str, str], home: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    variables = {"PATH": "/usr/bin:/bin", "HOME": str(home), **system}
    return subprocess.run(
        [sys.executable, *argv],
        cwd=ROOT,
        env=variables,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )


def test_pvefleet_on_windows_exits_with_one_line_that_recommends_wsl(tmp_path: Path) -> None:
    result = run_python(WINDOWS, tmp_path, "-m", "pvefleet", "cluster.status")

    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (2, "", 1)
    assert "wsl --install" in result.stderr


def test_the_python_api_recommends_wsl_on_windows(tmp_path: Path) -> None:
    assert "wsl --install" in run_python(WINDOWS, tmp_path, "-c", "import pvefleet.api").stderr.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize("task", ["lab.up", "demo"])
def test_lab_tasks_refuse_in_one_line_on_macos(tmp_path: Path, task: str) -> None:
    result = run_python(MACOS, tmp_path, "-m", "pvefleet", task)

    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (3, "", 1)
    assert "requires Linux" in result.stderr


def test_macos_uses_the_documented_state_and_configuration_directories(tmp_path: Path) -> None:
    code = (
        "from pvefleet.transport import environment, paths\n"
        "print(environment.current_environment().state_directory(), paths._user_config_directory())"
    )
    directories = run_python(MACOS, tmp_path, "-c", code).stdout.split()

    assert directories == [f"{tmp_path}/.local/state/pvefleet", f"{tmp_path}/.config/pvefleet"]


def test_low_soft_limit_of_open_files_is_raised_at_startup(tmp_path: Path) -> None:
    code = (
        "from resource import *; setrlimit(RLIMIT_NOFILE, (256, 1000))\n"
        "from pvefleet.cli.process import set_up_process; set_up_process(); print(getrlimit(RLIMIT_NOFILE))"
    )
    assert run_python(MACOS, tmp_path, "-c", code).stdout == "(1000, 1000)\n"
