"""The workstation's programs need not be in the system directories."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from pvefleet.cli.evidence import local_probe


def test_ping_is_found_in_the_users_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "ping-outside-the-system-directories"
    program.write_text("#!/bin/sh\nexit 0\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(local_probe, "_ping_argv", lambda address: (program.name, address))

    _, text = local_probe._ping(SimpleNamespace(host="127.0.0.1"))

    assert "not installed" not in text
