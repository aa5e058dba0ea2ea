"""``cluster.status`` starts without loading the engine that runs changes."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

LIST_MODULES = (
    "import sys, pvefleet.features.status.follow_up_command, pvefleet.features.status.view; print(*sys.modules)"
)


@pytest.mark.slow
def test_status_does_not_import_the_engine() -> None:
    listed = subprocess.check_output([sys.executable, "-c", LIST_MODULES], cwd=Path(__file__).parents[3], text=True)

    assert [name for name in listed.split() if name.startswith("pvefleet.engine")] == []
