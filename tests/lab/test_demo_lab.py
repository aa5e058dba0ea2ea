"""The story of `make demo` ends as it should, and leaves nothing behind."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab

pytestmark = [pytest.mark.lab, pytest.mark.smoke, pytest.mark.timeout(300)]
TREE = Path(__file__).resolve().parents[2]


def test_its_shop_loses_no_more_than_the_plan_says() -> None:
    done = subprocess.run(
        [Path(sys.executable).with_name("inv"), "demo"], cwd=TREE, capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout + done.stderr
    assert "VM 101 is back on pve02" in done.stdout
    assert not Lab.lives_in(TREE / ".lab" / "demo")
