"""What is typed for a command on a node: one line, asked for once, and found nowhere else."""

from __future__ import annotations

import io

import pytest

from pvefleet.app.consent import SecretSource
from pvefleet.core.errors import Refused
from pvefleet.fleet.environment import Environment

ALONE = Environment({}, interactive=False)


def test_without_a_terminal_it_is_the_next_line_of_standard_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("hunter2\nanother\n"))
    typed = SecretSource(ALONE)

    assert typed("Password of root on pve01") == b"hunter2\n"
    assert typed("Password of root on pve01") == b"hunter2\n"
    assert typed("Password of root on pve04") == b"another\n"
    assert "hunter2" not in repr(typed)


def test_where_there_is_none_nothing_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))

    with pytest.raises(Refused, match="required input is missing: Password of root on pve01"):
        SecretSource(ALONE)("Password of root on pve01")
