"""Fixtures that provide labs. A lab stops when the test process exits, even if that process is killed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import shared_lab

FIRST_TEST_BLOCK = 87


@pytest.fixture(scope="module")
def formed_lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Return the three-node cluster without guests that all tests in this directory share."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), guests=0, block=free_block(FIRST_TEST_BLOCK), tied=True)

    return shared_lab("lab", start)


@pytest.fixture
def lab(formed_lab: Lab) -> Iterator[Lab]:
    """Yield the shared lab in a healthy state, and repair any faults that the test injected afterwards."""
    yield formed_lab
    formed_lab.restore()


@pytest.fixture
def state_dir(tmp_path: Path) -> Iterator[Path]:
    """Yield a state directory for the test's own lab, and stop that lab afterwards if it is still running."""
    directory = tmp_path / "state"
    yield directory
    if Lab.is_running_in(directory):
        Lab.attach(directory).down()
