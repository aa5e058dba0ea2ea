"""Tests for the shutdown timeout of a guest."""

from __future__ import annotations

import pytest

from parsers import guest_conf
from pvefleet.features.guests.startup import shutdown_timeout


@pytest.mark.parametrize(
    ("line", "seconds"),
    [("", 180), ("startup: 3\n", 180), ("startup: order=1,up=30,down=600\n", 600), ("startup: down=0\n", 180)],
)
def test_the_shutdown_timeout_is_the_down_value_or_180_seconds(line: str, seconds: int) -> None:
    assert shutdown_timeout(guest_conf.read(f"memory: 512\n{line}")) == seconds
