"""The fixture of the sweeps over sources that time out."""

from __future__ import annotations

import pytest

from tests.support.timeouts import Timeouts


@pytest.fixture
def timeouts(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Timeouts:
    """With ``--every-moment`` every timeout is tried; otherwise a sample, which differs from test to test."""
    complete = request.config.getoption("--every-moment")
    return Timeouts(sample_seed=None if complete else request.node.name).install(monkeypatch)
