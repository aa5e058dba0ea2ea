"""Fixtures for testing the Proxmox VE emulation: captures of the real commands, and a lab to compare with them."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Capture, Shell
from tests.support.labs import shared_lab

FIRST_BLOCK = 107


@pytest.fixture
def capture() -> Callable[[str], Capture]:
    return Capture.read


@pytest.fixture(scope="module")
def formed_lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab-pve"), guests=0, block=free_block(FIRST_BLOCK), tied=True)

    return shared_lab("lab-pve", start)


@pytest.fixture
def lab(formed_lab: Lab) -> Iterator[Lab]:
    """Yield the shared three-node cluster, and repair any faults that the test injected afterwards."""
    yield formed_lab
    for row in formed_lab.status()["nodes"]:
        if row["state"] == "running" and not row["hung"]:
            formed_lab.exec(row["name"], ["systemctl", "start", "pve-cluster", "corosync", "ssh"])
    formed_lab.restore()


@pytest.fixture
def shell(lab: Lab) -> Shell:
    return Shell(lab)
