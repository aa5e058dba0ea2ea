"""Tests for reading a secret that a command on a node needs. Each secret is one line, read once and never shown."""

from __future__ import annotations

import io

import pytest

from pvefleet.cli.consent import SecretSource
from pvefleet.core.errors import Refused
from pvefleet.transport.environment import Environment

NO_TERMINAL = Environment({}, interactive=False)


def test_secret_is_read_once_per_prompt_from_stdin_when_there_is_no_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("hunter2\nanother\n"))
    read_secret = SecretSource(NO_TERMINAL)

    assert read_secret("Password of root on pve01") == b"hunter2\n"
    assert read_secret("Password of root on pve01") == b"hunter2\n"
    assert read_secret("Password of root on pve04") == b"another\n"
    assert "hunter2" not in repr(read_secret)


def test_reading_a_secret_is_refused_when_stdin_is_empty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))

    with pytest.raises(Refused, match="required input is missing: Password of root on pve01"):
        SecretSource(NO_TERMINAL)("Password of root on pve01")
