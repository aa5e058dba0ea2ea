"""Tests for the progress line that names the nodes that a command is waiting for, and that is erased afterwards."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from paramiko import ECDSAKey

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.poll_progress import with_poll_progress
from pvefleet.core.node import Node
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.terminal import Terminal, open_terminal, render_screen, stderr_on_terminal

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
PROGRESS_LINE = "pve01, pve03 responded; waiting for pve02"


def poll_nodes(fleet: Fleet, tty: Terminal, captured: list[str]) -> None:
    """Poll all nodes. pve02 responds only after the terminal has shown the progress line, or after a timeout.

    Append the terminal's output to *captured*, or an empty string if the progress line did not appear.
    """

    def work(node: Node) -> None:
        if node.name == "pve02":
            shown = tty.has(PROGRESS_LINE, seconds=1 if captured else 15)
            captured.append(tty.written if shown else "")

    fleet.fan_out(work, nodes=fleet.nodes, seconds=10)


def test_progress_line_is_shown_for_the_first_report_of_a_watch_only() -> None:
    fleet, captured = fleet_of(World(3)), list[str]()
    with stderr_on_terminal() as tty:
        report = with_poll_progress(lambda: poll_nodes(fleet, tty, captured), fleet)
        report()
        assert tty.shows()
        tty.written = ""
        report()

    assert [PROGRESS_LINE in output for output in captured] == [True, False]


def test_progress_line_is_shown_for_the_first_report_of_a_stream_only() -> None:
    fleet, captured = fleet_of(World(3)), list[str]()

    def reports() -> Iterator[int]:
        for number in range(2):
            poll_nodes(fleet, tty, captured)
            yield number

    with stderr_on_terminal() as tty:
        stream = with_poll_progress(reports, fleet)()
        assert next(stream) == 0
        assert tty.shows()
        tty.written = ""
        assert list(stream) == [1]

    assert [PROGRESS_LINE in output for output in captured] == [True, False]


@pytest.fixture
def run_on_terminal(tmp_path: Path) -> Iterator[Callable[..., tuple[str, int]]]:
    """Yield a function that runs pvefleet on a terminal, with a connect timeout of three seconds.

    The only node accepts TCP connections but never sends an SSH banner.
    """
    with socket.create_server(("127.0.0.1", 0)) as listener:
        hosts, key = tmp_path / "hosts.toml", ECDSAKey.generate()
        hosts.write_text(f'[clusters.one.nodes.pve01]\naddress = "127.0.0.1:{listener.getsockname()[1]}"\n')
        hosts.write_text(f"{hosts.read_text()}[clusters.one.snapshots.daily]\nkeep_last = 1\n")
        (tmp_path / "known_hosts").write_text(f"pve01 {key.get_name()} {key.get_base64()}\n")

        def run(*typed: str, term: str = "xterm") -> tuple[str, int]:
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PVEFLEET_HOSTS": str(hosts)}
            with open_terminal() as tty:
                code = subprocess.run(
                    [sys.executable, "-m", "pvefleet", "-t", "3", *typed],
                    cwd=ROOT,
                    env=environment | {"TERM": term},
                    timeout=60,
                    stdin=tty.program_fd,
                    stdout=subprocess.DEVNULL,
                    stderr=tty.program_fd,
                    check=False,
                ).returncode
                os.write(tty.program_fd, b"end")
                assert tty.has("end")
                return tty.written.removesuffix("end"), code

        yield run


def test_command_on_a_terminal_shows_the_node_it_waits_for_and_then_erases_the_line(
    run_on_terminal: Callable[..., tuple[str, int]],
) -> None:
    start = time.monotonic()
    written, code = run_on_terminal("cluster.status")

    assert code == 11
    assert "waiting for pve01" in written
    assert render_screen(written) == []
    assert time.monotonic() - start > 3


@pytest.mark.parametrize(
    ("typed", "options"),
    [
        (("cluster.status", "--json"), {}),
        (("cluster.status",), {"term": "dumb"}),
        (("snapshot.apply", "daily"), {}),
    ],
)
def test_progress_line_is_omitted_for_json_dumb_terminals_and_unattended_changes(
    run_on_terminal: Callable[..., tuple[str, int]], typed: tuple[str, ...], options: dict[str, str]
) -> None:
    written, _ = run_on_terminal(*typed, **options)

    assert "waiting" not in written
    assert "\x1b[2K" not in written
