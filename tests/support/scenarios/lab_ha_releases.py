"""Fixtures that run a test on HA labs with Proxmox VE 8, 9.0 and mixed releases."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_ha import lab_with_ha


@pytest.fixture(scope="module", params=["8", "9.0", "mixed"])
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def lab_cluster(release: str, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    return lab_with_ha(tmp_path_factory, release)
