"""Replay the dead-node session of docs/emergency.md on a lab, and compare the page with the real output."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import shared_lab
from tests.support.terminal import Terminal, open_terminal, render_screen
from tests.system.conftest import FIRST_BLOCK

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

ROOT = Path(__file__).resolve().parents[2]
SESSION = re.compile(r"<!-- story -->\n+```text\n(.*?)```", re.S)
LEFT_OUT = "…"
"""Marks any number of omitted lines."""
CONFIRMATION_PROMPT = re.compile(r"^Type '(.*)' to ", re.M)
PVEFLEET = (sys.executable, "-c", "from pvefleet.__main__ import main; main()")
"""The entry point of the installed command, which a checkout's environment does not have."""


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of three nodes. CT 105 runs on pve03 and has a replica on pve01."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("page"), nodes=3, block=free_block(FIRST_BLOCK), tied=True)

    return shared_lab("system-page", start)


def documented_commands() -> list[tuple[str, list[str]]]:
    """Return each command on the page with the output lines that follow it."""
    found = SESSION.search((ROOT / "docs" / "emergency.md").read_text())
    assert found is not None
    commands = [part.splitlines() for part in re.split(r"^\$ ", found[1], flags=re.M)[1:]]
    return [(lines[0], [line for line in lines[1:] if line]) for lines in commands]


def run_on_terminal(command: str, lab: Lab, state: Path) -> list[str]:
    """Run *command* on a terminal, answer its confirmation prompt, and return the lines on the screen."""
    program, *arguments = command.split()
    assert program == "pvefleet"
    environment = os.environ | {"PVEFLEET_HOSTS": str(lab.hosts_toml), "PVEFLEET_STATE": str(state), "NO_COLOR": "1"}
    environment.pop("COLUMNS", None)
    with open_terminal() as screen:
        argv = [*PVEFLEET, *arguments]
        running = subprocess.Popen(
            argv, cwd=ROOT, env=environment, stdin=screen.program_fd, stdout=screen.program_fd, stderr=screen.program_fd
        )
        confirm_and_wait(running, screen)
        time.sleep(0.2)
        return [line for line in render_screen(screen.written) if line]


def confirm_and_wait(running: subprocess.Popen[bytes], screen: Terminal) -> None:
    """Wait for the process to exit, and type the confirmation text if it asks for one."""
    end = time.monotonic() + 120
    asked = False
    while running.poll() is None and time.monotonic() < end:
        if not asked and (question := CONFIRMATION_PROMPT.search("\n".join(render_screen(screen.written)))):
            screen.type(f"{question[1]}\n")
            asked = True
        time.sleep(0.1)
    assert running.poll() is not None, screen.written


def normalize(line: str) -> str:
    """Return *line* without the parts that differ between runs: numbers, ages and step durations."""
    line = re.sub(r", after [\d.]+ s$", "", " ".join(line.split()))
    line = re.sub(r"\b\d+[dhms]( \d+[hms])?\b", "AGE", line)
    return re.sub(r"[0-9a-f]*\d[0-9a-f]*", "0", line)


def test_emergency_page_matches_the_real_output(lab: Lab, tmp_path: Path) -> None:
    onboot = "cd /etc/pve/nodes/pve03/lxc && { echo 'onboot: 1'; cat 105.conf; } >/tmp/105 && cat /tmp/105 >105.conf"
    assert lab.exec("pve03", ["sh", "-c", onboot])[0] == 0
    lab.kill("pve03")
    time.sleep(8)

    for command, expected in documented_commands():
        remaining = [normalize(line) for line in run_on_terminal(command, lab, tmp_path / "state")]
        print(f"$ {command}", *remaining, sep="\n")
        skips = True
        for line in expected:
            if line == LEFT_OUT:
                skips = True
                continue
            assert normalize(line) in (remaining if skips else remaining[:1]), (command, line, remaining)
            remaining = remaining[remaining.index(normalize(line)) + 1 :]
            skips = False
