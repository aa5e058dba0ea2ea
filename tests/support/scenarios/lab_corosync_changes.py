"""Fixtures for a separate lab whose corosync configuration the tests change."""

from __future__ import annotations

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.spec import SHORT_TOKEN_MS
from tests.support.corosync_lab import (
    original_conf,
)
from tests.support.labs import is_undisturbed, shared_lab
from tests.system.conftest import Operator, wait_until_healthy

FIRST_BLOCK = 165


@pytest.fixture
def corosync_change_lab(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Return a lab of three nodes without guests, for the tests that change and observe the timers of corosync."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("changes")
        lab = Lab.up(directory, block=free_block(FIRST_BLOCK), ha=False, guests=0, token=SHORT_TOKEN_MS, tied=True)
        original_conf(lab)
        return lab

    return shared_lab("changes", start)


@pytest.fixture
def operator(corosync_change_lab: Lab) -> Operator:
    """Return an operator, after checking that the lab's cluster is healthy."""
    lab_operator = Operator(corosync_change_lab.hosts_toml)
    assert is_undisturbed(corosync_change_lab) or wait_until_healthy(lab_operator, corosync_change_lab)
    return lab_operator
