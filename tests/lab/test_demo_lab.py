"""Test that the scenario of `make demo` succeeds and stops its lab afterwards."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab

pytestmark = [pytest.mark.lab, pytest.mark.story, pytest.mark.timeout(300)]
TREE = Path(__file__).resolve().parents[2]


def test_demo_ends_with_the_vm_back_on_its_original_node_and_stops_its_lab() -> None:
    result = subprocess.run(
        [Path(sys.executable).with_name("inv"), "demo"], cwd=TREE, capture_output=True, text=True, check=False
    )

    assert result.returncode == 0, result.stdout + result.stderr
    assert "VM 101 is back on pve02" in result.stdout
    assert not Lab.is_running_in(TREE / ".lab" / "demo")
