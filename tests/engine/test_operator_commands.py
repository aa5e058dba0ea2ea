"""The commands of a runbook, and their output, are not left behind on the node."""

from __future__ import annotations

import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.core.remote_files import run_command_line, run_script
from pvefleet.engine import logbook
from pvefleet.engine.guard import BASE
from pvefleet.transport.local import LocalNode
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


def test_the_output_of_a_runbook_command_is_deleted_once_it_is_sent(tmp_path: Path) -> None:
    script = logbook._RUN.replace("/run/pvefleet", f"{tmp_path}/kept").replace(BASE, str(tmp_path))
    text = f"line={shlex.quote('echo swordfish')}\n{script}"

    first, second = (run_script(LocalNode("pve01"), text, "run/a", "60", timeout=HANG_TIMEOUT_SECONDS) for _ in "12")

    assert (first.exit, first.text) == (0, "0\nswordfish\n")
    assert (second.exit, second.text) == (0, "0\n"), "a command that has succeeded does not run again"
    assert not any(b"swordfish" in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())


def test_a_command_line_is_not_among_the_arguments_that_sudo_logs() -> None:
    node = Mock(wraps=LocalNode("pve01"))

    result = run_command_line(node, "cat\necho 'sword$fish' \\\\\nexit 3", timeout=HANG_TIMEOUT_SECONDS)

    assert (result.exit, result.text) == (3, "sword$fish \\\n")
    assert "sword" not in " ".join(node.run.call_args.args[0])
