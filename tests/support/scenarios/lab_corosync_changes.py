"""Setup and helpers that tests/system/test_corosync_changes.py shares with other tests."""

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
    """Three nodes without guests, for this module alone."""

    def start() -> Lab:
        folder = tmp_path_factory.mktemp("changes")
        lab = Lab.up(folder, nodes=3, block=free_block(FIRST_BLOCK), ha=False, guests=0, tied=True)
        made_with(lab)
        return lab

    return shared("changes", start)


@pytest.fixture
def operator(changed: Lab) -> Operator:
    """An operator whose cluster is well."""
    somebody = Operator(changed.hosts_toml)
    assert undisturbed(changed) or well(somebody, changed)
    return somebody
