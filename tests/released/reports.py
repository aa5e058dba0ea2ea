"""Unpack and replay the recordings that a release made on a lab, each stored with the result that it printed."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.released.files import ROOT

ARCHIVE = "reports.tar.xz"
"""For each report, the archive has the recording in a directory TASK and the result in a file TASK.json."""
OWN_RUNBOOK = "every-value"


@dataclass(frozen=True)
class Result:
    """A command line, its exit code and its JSON document."""

    argv: list[str]
    exit_code: int
    document: dict[str, Any]


def run_fab(
    checkout: Path, *argv: str | Path, env: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run the tasks of *checkout*."""
    command = [Path(sys.executable).with_name("fab"), *argv]
    environment = {**os.environ, **(env or {})}
    return subprocess.run(
        command, cwd=checkout, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300
    )


def replay(argv: list[str], *source: str | Path, checkout: Path = ROOT) -> Result:
    """Run a report on a file; *source* is ``--replay`` or ``--offline`` with a path."""
    completed = run_fab(checkout, *argv, *source, "--json")
    assert completed.stdout, completed.stderr
    return Result(argv, completed.returncode, json.loads(completed.stdout))


def recorded_reports(release: Path) -> list[str]:
    """Return the names of the recordings of a release."""
    with tarfile.open(release / ARCHIVE) as archive:
        return sorted(name.removesuffix(".json") for name in archive.getnames() if "/" not in name and ".json" in name)


def unpack(release: Path, name: str, directory: Path) -> Result:
    """Unpack one recording as *directory*/*name*, and return the result of the release."""
    with tarfile.open(release / ARCHIVE) as archive:
        for member in archive:
            if member.isfile() and member.name.partition("/")[0] in (name, f"{name}.json"):
                (directory / member.name).parent.mkdir(parents=True, exist_ok=True)
                (directory / member.name).write_bytes(archive.extractfile(member).read())
    return Result(**json.loads((directory / f"{name}.json").read_text().replace("RELEASE", str(release))))
