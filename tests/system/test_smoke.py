"""The short lab test of ``make test``, over real SSH and corosync."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import stop_shared_labs
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.smoke]


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    """A cluster of two nodes. Its only guest is VM 100 on pve01."""
    stop_shared_labs()
    block = free_block(FIRST_BLOCK)
    lab = Lab.up(tmp_path / "lab", nodes=2, guests=1, ha=False, block=block, tied=True)
    yield lab
    lab.down()


def test_a_snapshot_is_created_with_quorum_and_status_then_reports_the_loss_of_quorum(lab: Lab, tmp_path: Path) -> None:
    operator = Operator(lab.hosts_toml)

    operator.change(tmp_path / "state", "snapshot.create", "100", "smoke")

    assert b"[smoke]" in lab.exec("pve02", ["cat", "/etc/pve/nodes/pve01/qemu-server/100.conf"])[1]

    lab.exec("pve02", ["systemctl", "stop", "corosync"])
    status = operator.until(("QUO-E-0001", "lab"), others=True)

    assert ("QUO-E-0001", "lab") in status.findings
    assert status.exit == 5
