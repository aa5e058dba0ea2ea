"""Fixtures for a separate lab whose corosync configuration the tests change."""

from __future__ import annotations

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.corosync_lab import (
    made_with,
)
from tests.support.labs import shared, undisturbed
from tests.system.conftest import Operator, well

FIRST_BLOCK = 165


@pytest.fixture
def changed(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Return a lab of three nodes without guests, which only the tests of corosync changes use."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("changes")
        lab = Lab.up(directory, nodes=3, block=free_block(FIRST_BLOCK), ha=False, guests=0, tied=True)
        made_with(lab)
        return lab

    return shared("changes", start)


@pytest.fixture
def operator(changed: Lab) -> Operator:
    """Return an operator, after checking that the lab's cluster is healthy."""
    lab_operator = Operator(changed.hosts_toml)
    assert undisturbed(changed) or well(lab_operator, changed)
    return lab_operator
