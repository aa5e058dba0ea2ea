"""A parameter of a shipped runbook stays text in every native command."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest

from pvefleet.features.runbooks.list_show_print_command import printable_runbook, show_runbook
from tests.support.drain_stage import make_drain_world
from tests.support.fleets import fleet_of

pytestmark = pytest.mark.slow


def native_lines(name: str, *settings: str, language: str = "en") -> list[str]:
    fleet = fleet_of(make_drain_world())
    shown = show_runbook(fleet, name, settings=settings, language=language).runbook
    steps = (*shown.steps, *printable_runbook(fleet, name, settings=settings, language=language).copies[0].steps)
    return [
        command.line
        for step in steps
        for command in (*step.native, *(condition.test for condition in (*step.when, *step.before, *step.after)))
    ]


@pytest.mark.parametrize("language", ["en", "fr"])
@pytest.mark.parametrize(
    ("name", "parameter"),
    [("storage-hangs", "storage"), ("change-corosync-addresses", "addresses"), ("restore-node", "folder")],
)
def test_shell_syntax_in_a_parameter_of_a_shipped_runbook_is_not_executed(
    name: str, parameter: str, language: str
) -> None:
    lines = native_lines(name, f"{parameter}={','.join(['nas;marker;x'] * 3)}", language=language)

    affected = [line for line in lines if "marker" in line]
    assert affected
    for line in affected:
        assert "marker" not in list(shlex.shlex(line, posix=True, punctuation_chars=True)), line


def test_corosync_address_runbook_accepts_spaces_after_the_commas_in_the_address_list(tmp_path: Path) -> None:
    def nodelist(*hosts: int) -> str:
        entry = "  node {{\n    name: pve0{0}\n    ring0_addr: 10.77.0.{0}\n    ring1_addr: 10.78.0.{1}\n  }}\n"
        return "".join(entry.format(number, host) for number, host in enumerate(hosts, 1))

    (tmp_path / "corosync.2").write_text(nodelist(1, 2, 3))
    lines = native_lines("change-corosync-addresses", "link=1", "addresses=10.78.0.101, 10.78.0.102, 10.78.0.103")

    for line in (line for line in lines if "/root/corosync.2" in line and "10.78.0.10" in line):
        subprocess.run(["sh", "-c", line.replace("/root/", "./")], cwd=tmp_path, check=True)

    assert (tmp_path / "corosync.2").read_text() == nodelist(101, 102, 103)
