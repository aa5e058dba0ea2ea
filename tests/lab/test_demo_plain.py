"""The demo stops at the first command that fails."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from lab.demo import _Tool
from lab.errors import LabError


def tool(directory: Path, script: str) -> _Tool:
    return _Tool(["sh", "-c", script], cast("Any", SimpleNamespace(hosts_toml=directory / "hosts.toml")))


def test_a_refused_command_stops_the_demo(tmp_path: Path) -> None:
    with pytest.raises(LabError, match=r"the demo stopped: guest\.failback exited with code 3"):
        tool(tmp_path, "exit 3").show("guest.failback", "--yes")


def test_an_expected_exit_code_does_not_stop_the_demo(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    tool(tmp_path, "exit 5").show("cluster.status", expected=(5,))

    assert capsys.readouterr().out == "\n$ fab cluster.status\n(exit code 5)\n"


def test_demo_stops_with_the_commands_error_when_it_prints_no_json_document(tmp_path: Path) -> None:
    with pytest.raises(LabError, match=r"guest\.failover exited with code 11\. no route"):
        tool(tmp_path, "echo no route >&2; exit 11").document("guest.failover", "--plan")
