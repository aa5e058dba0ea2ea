"""Each recording that the benchmarks generate can be replayed by its report."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from benchmarks import worlds
from tests.support.waiting import HANG_TIMEOUT_SECONDS

FAB = Path(sys.executable).with_name("fab")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "record"),
    [
        ("replication.status", lambda directory: worlds.replication_jobs(directory, nodes=3, jobs=4)),
        ("ha.status", lambda directory: worlds.ha_services(directory, nodes=3, services=4)),
        ("snapshot.list", lambda directory: worlds.snapshots(directory, nodes=3, guests=4, each=2)),
        ("cluster.logs", lambda directory: worlds.journals(directory, nodes=3, messages=500)),
    ],
)
def test_small_version_of_each_benchmark_recording_can_be_replayed(
    task: str, record: Callable[[Path], None], tmp_path: Path
) -> None:
    record(tmp_path / "recording")

    command = [str(FAB), task, "--json", "--replay", str(tmp_path / "recording")]
    result = subprocess.run(command, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False)

    assert result.returncode in (0, 4, 5), result.stderr
