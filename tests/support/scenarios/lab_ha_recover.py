"""Setup and helpers that tests/system/test_ha_recover.py shares with other tests."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.system.conftest import Operator, Ran

Fab = Callable[..., Ran]


@pytest.fixture
def fab(operator: Operator, tmp_path: Path) -> Fab:
    """Run ``fab``, and see how it ends."""

    def run(*argv: str, code: int = 0) -> Ran:
        ran = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert ran.exit == code, (argv, ran.out, ran.err)
        return ran

    return run
