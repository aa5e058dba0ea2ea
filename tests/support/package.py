"""Build the wheel and install it into a separate virtual environment, as a user does."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_TIMEOUT_SECONDS = 300


def pip(*argv: str | Path) -> None:
    """Run the pip that ``make setup`` has installed."""
    quiet = ("--disable-pip-version-check", "--no-input", "-q")
    result = subprocess.run(
        [sys.executable, "-m", "pip", *quiet, *argv],
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_SECONDS,
        check=False,
    )
    assert result.returncode == 0, result.stderr


def build_wheel(directory: Path, *, source: Path = ROOT) -> Path:
    """Build the wheel in *directory*, as ``make package`` does, and return its path."""
    pip("wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", directory, source)
    (wheel_path,) = directory.glob("*.whl")
    return wheel_path


def create_empty_environment(directory: Path) -> Path:
    """Create an empty virtual environment, and return its Python interpreter."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", directory], timeout=_TIMEOUT_SECONDS, check=True)
    return directory / "bin/python"


def site_packages(python: Path) -> Path:
    """Return the site-packages directory of the interpreter *python*."""
    (directory,) = python.parents[1].glob("lib/python*/site-packages")
    return directory
