"""Every recording that is measured is one that its report can be made from."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from benchmarks import worlds
from tests.support.waiting import HANGS

FAB = Path(sys.executable).with_name("fab")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "record"),
    [
        ("replication.status", lambda folder: worlds.replication_jobs(folder, nodes=3, jobs=4)),
        ("ha.status", lambda folder: worlds.ha_services(folder, nodes=3, services=4)),
        ("snapshot.list", lambda folder: worlds.snapshots(folder, nodes=3, guests=4, each=2)),
        ("cluster.logs", lambda folder: worlds.journals(folder, nodes=3, messages=500)),
    ],
)
def test_a_large_cluster_is_one_in_small_too(task: str, record: Callable[[Path], None], tmp_path: Path) -> None:
    record(tmp_path / "recording")

    command = [str(FAB), task, "--json", "--replay", str(tmp_path / "recording")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANGS, check=False)

    assert done.returncode in (0, 4, 5), done.stderr
