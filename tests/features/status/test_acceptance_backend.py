"""The testinfra backend repeats a command only if a closed connection has kept the command from running."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.features.status import acceptance_backend


def run_after(reason: UnreachableReason, monkeypatch: pytest.MonkeyPatch) -> str:
    results = [Unreachable("pve01", "lost", reason=reason), Mock(exit=0, stdout=b"pve01", stderr=b"")]
    monkeypatch.setattr(acceptance_backend, "_node", lambda _name: Mock(run=Mock(side_effect=results)))
    return acceptance_backend.FabricBackend("pve01").run("hostname").stdout


def test_a_closed_connection_is_opened_again(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_after(UnreachableReason.CLOSED, monkeypatch) == "pve01"


def test_a_node_that_is_down_is_tried_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Unreachable):
        run_after(UnreachableReason.TIMEOUT, monkeypatch)
