"""The rules of tests/conftest.py, tested by running pytest as a subprocess in a temporary directory."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.runner.lab_readiness import why_no_lab
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]

SKIPPING_TESTS = """
import pytest

@pytest.mark.lab
def test_of_the_lab():
    pytest.skip("no namespaces here")

def test_of_something_else():
    pytest.skip("no such thing here")
"""

ENVIRONMENT_TEST = """
import os

def test_environment():
    assert [name for name in os.environ if name.startswith("PVEFLEET_")] == ["PVEFLEET_LAB_CACHE"]
"""


def run_pytest(directory: Path, source: str, *options: str, **environment: str) -> subprocess.CompletedProcess[str]:
    shutil.copy(ROOT / "tests/conftest.py", directory)
    shutil.copy(ROOT / "pyproject.toml", directory)
    (directory / "test_it.py").write_text(source)
    inherited = {name: value for name, value in os.environ.items() if name not in ("CI", "HYPOTHESIS_PROFILE")}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-o", f"cache_dir={directory}/cache", *options, "test_it.py"],
        cwd=directory,
        env=inherited | {"PYTHONPATH": str(ROOT)} | environment,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )


def test_a_skipped_lab_test_fails_in_ci(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, SKIPPING_TESTS, CI="true")
    assert result.returncode == 1
    assert "1 failed, 1 skipped" in result.stdout
    assert "no namespaces here" in result.stdout


def test_skipped_lab_test_is_not_a_failure_outside_ci(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, SKIPPING_TESTS)
    assert result.returncode == 0
    assert "2 skipped" in result.stdout


@pytest.mark.parametrize("profile", ["here", "ci", "thorough"])
def test_pvefleet_variables_except_the_lab_cache_are_hidden_from_the_tests(tmp_path: Path, profile: str) -> None:
    result = run_pytest(
        tmp_path, ENVIRONMENT_TEST, HYPOTHESIS_PROFILE=profile, PVEFLEET_HOSTS="/nowhere", PVEFLEET_LAB_CACHE="/nowhere"
    )
    assert result.returncode == 0, result.stdout


def test_unknown_pytest_marker_is_an_error(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, "import pytest\n@pytest.mark.lba\ndef test(): pass")
    assert "'lba' not found in `markers`" in result.stdout


def test_the_smoke_test_is_skipped_with_the_reason_where_no_lab_can_run(tmp_path: Path) -> None:
    source = "import pytest\n@pytest.mark.lab\n@pytest.mark.smoke\ndef test(): assert False"

    result = run_pytest(tmp_path, source, PVEFLEET_LAB_CACHE=str(tmp_path / "empty"))

    assert result.returncode == 0
    assert (why_no_lab() or "root file system is missing") in result.stdout


def test_exit_code_0_set_by_pvefleet_does_not_hide_a_pytest_failure(tmp_path: Path) -> None:
    source = f"import sys\nsys.path.append({str(ROOT)!r})\nfrom pvefleet.cli.views import ending\n"
    source += "def test(): ending.end_without_cleanup(); ending.set_exit_code(0); assert False"

    assert run_pytest(tmp_path, source).returncode == 1
