"""The rules of tests/conftest.py, seen from outside: pytest run on a folder of its own."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANGS

ROOT = Path(__file__).parents[2]

SKIPS = """
import pytest

@pytest.mark.lab
def test_of_the_lab():
    pytest.skip("no namespaces here")

def test_of_something_else():
    pytest.skip("no such thing here")
"""

CHAINED = """
import pytest

pytestmark = pytest.mark.chained

def test_begins():
    pass

def test_breaks_off():
    raise LookupError("the second one")

def test_goes_on():
    pass
"""

LOOKS = """
import os

def test_environment():
    assert [name for name in os.environ if name.startswith("PVEFLEET_")] == ["PVEFLEET_LAB_CACHE"]
"""


def run_pytest(folder: Path, source: str, *options: str, **environment: str) -> subprocess.CompletedProcess[str]:
    shutil.copy(ROOT / "tests/conftest.py", folder)
    shutil.copy(ROOT / "pyproject.toml", folder)
    (folder / "test_it.py").write_text(source)
    outside = {name: value for name, value in os.environ.items() if name not in ("CI", "HYPOTHESIS_PROFILE")}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-o", f"cache_dir={folder}/cache", *options, folder],
        cwd=folder,
        env=outside | {"PYTHONPATH": str(ROOT)} | environment,
        capture_output=True,
        text=True,
        timeout=HANGS,
        check=False,
    )


def test_a_skipped_lab_test_fails_in_ci(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, SKIPS, CI="true")
    assert result.returncode == 1
    assert "1 failed, 1 skipped" in result.stdout
    assert "no namespaces here" in result.stdout


def test_a_skipped_lab_test_is_only_skipped_elsewhere(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, SKIPS)
    assert result.returncode == 0
    assert "2 skipped" in result.stdout


@pytest.mark.parametrize("profile", ["here", "ci", "thorough"])
def test_the_environment_of_whoever_runs_them_does_not_reach_the_tests(tmp_path: Path, profile: str) -> None:
    result = run_pytest(
        tmp_path, LOOKS, HYPOTHESIS_PROFILE=profile, PVEFLEET_HOSTS="/nowhere", PVEFLEET_LAB_CACHE="/nowhere"
    )
    assert result.returncode == 0, result.stdout


def test_an_unknown_marker_is_an_error(tmp_path: Path) -> None:
    result = run_pytest(tmp_path, "import pytest\n@pytest.mark.lba\ndef test(): pass")
    assert "'lba' not found in `markers`" in result.stdout


def test_otherwise_only_what_has_failed_is_run_again(tmp_path: Path) -> None:
    two = "def test_well(): pass\ndef test_ill(): assert {}"
    run_pytest(tmp_path, two.format(False))

    assert "1 passed, 1 deselected" in run_pytest(tmp_path, two.format(True), "--again").stdout


def test_what_goes_on_where_a_test_has_failed_is_not_begun_and_its_file_is_run_again_as_a_whole(tmp_path: Path) -> None:
    (tmp_path / "test_other.py").write_text("def test_well(): pass")

    first = run_pytest(tmp_path, CHAINED)
    (tmp_path / "test_other.py").write_text("def test_ill(): assert False")
    again = run_pytest(tmp_path, CHAINED.replace("raise LookupError", "repr"), "--again")

    assert "1 failed, 2 passed, 1 error" in first.stdout
    assert "goes on where test_breaks_off should have ended" in first.stdout
    assert "3 passed, 1 deselected" in again.stdout


def test_a_sample_leaves_out_sweeps_alone(tmp_path: Path) -> None:
    sweeps = (
        "import pytest\n@pytest.mark.sweep\n@pytest.mark.parametrize('gate', range(10))\ndef test_sweep(gate): pass"
    )
    source = f"{sweeps}\ndef test_other(): pass"

    assert "3 passed, 8 deselected" in run_pytest(tmp_path, source, "--sample").stdout
    assert "11 passed" in run_pytest(tmp_path, source).stdout


def test_a_command_line_that_went_well_hides_no_failure(tmp_path: Path) -> None:
    source = f"import sys\nsys.path.append({str(ROOT)!r})\nfrom pvefleet.views import ending\n"
    source += "def test(): ending.end_without_cleanup(); ending.earn(0); assert False"

    assert run_pytest(tmp_path, source).returncode == 1
