"""Test the state in which a new lab is handed to its user."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell

pytestmark = pytest.mark.lab


def test_new_lab_has_finished_startall_on_every_node(tmp_path: Path) -> None:
    """A late ``startall`` would start an onboot guest at the same time as the test that has created the guest."""
    lab = Lab.up(tmp_path, nodes=2, blank=True, block=free_block(127), tied=True)
    try:
        finished_tasks = [shell(lab, node, "cat /var/log/pve/tasks/index") for node in lab.names]
    finally:
        lab.down()

    assert [tasks.count(":startall:") for tasks in finished_tasks] == [1, 1]
