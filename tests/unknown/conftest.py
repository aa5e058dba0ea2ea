"""The fixture of the sweeps over sources that time out."""

from __future__ import annotations

import pytest

from tests.support.timeouts import Timeouts


@pytest.fixture
def timeouts(monkeypatch: pytest.MonkeyPatch) -> Timeouts:
    return Timeouts().install(monkeypatch)
