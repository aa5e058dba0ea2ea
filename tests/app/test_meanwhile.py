"""Something within a second: while nodes are read, the terminal says who is waited for, and then no trace is left."""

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

from pvefleet.app.poll_progress import with_poll_progress
from pvefleet.core.node import Node
from pvefleet.fleet.fleet import Fleet
from tests.support.fleets import fleet_of
from tests.support.terminal import Terminal, standard_error, terminal
from tests.support.world import World

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
WAITS = "pve01, pve03 responded; waiting for pve02"


def read(fleet: Fleet, there: Terminal, meanwhile: list[str]) -> None:
    """Read all nodes; pve02 answers only once the others have, and the terminal has told so or will not."""

    def work(node: Node) -> None:
        if node.name == "pve02":
            told = there.has(WAITS, seconds=1 if meanwhile else 15)
            meanwhile.append(there.written if told else "")

    fleet.fan_out(work, nodes=fleet.nodes, seconds=10)


def test_a_report_is_waited_for_and_whoever_watches_has_the_last_one_to_look_at() -> None:
    fleet, meanwhile = fleet_of(World(3)), list[str]()
    with standard_error() as there:
        report = with_poll_progress(lambda: read(fleet, there, meanwhile), fleet)
        report()
        assert there.shows()
        there.written = ""
        report()

    assert [WAITS in one for one in meanwhile] == [True, False]


def test_of_reports_that_go_on_the_first_is_waited_for() -> None:
    fleet, meanwhile = fleet_of(World(3)), list[str]()

    def reports() -> Iterator[int]:
        for number in range(2):
            read(fleet, there, meanwhile)
            yield number

    with standard_error() as there:
        made = with_poll_progress(reports, fleet)()
        assert next(made) == 0
        assert there.shows()
        there.written = ""
        assert list(made) == [1]

    assert [WAITS in one for one in meanwhile] == [True, False]


@pytest.fixture
def on_a_terminal(tmp_path: Path) -> Iterator[Callable[..., tuple[str, int]]]:
    """Run a command on a terminal, while its only node takes connections and says nothing for three seconds."""
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        hosts, key = tmp_path / "hosts.toml", ECDSAKey.generate()
        hosts.write_text(f'[clusters.one.nodes.pve01]\naddress = "127.0.0.1:{frozen.getsockname()[1]}"\n')
        hosts.write_text(f"{hosts.read_text()}[clusters.one.snapshots.daily]\nkeep_last = 1\n")
        (tmp_path / "known_hosts").write_text(f"pve01 {key.get_name()} {key.get_base64()}\n")

        def ran(*typed: str, term: str = "xterm") -> tuple[str, int]:
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PVEFLEET_HOSTS": str(hosts)}
            with terminal() as there:
                code = subprocess.run(
                    [sys.executable, "-m", "pvefleet", "-t", "3", *typed],
                    cwd=ROOT,
                    env=environment | {"TERM": term},
                    timeout=60,
                    stdin=there.its,
                    stdout=subprocess.DEVNULL,
                    stderr=there.its,
                    check=False,
                ).returncode
                os.write(there.its, b"end")
                assert there.has("end")
                return there.written.removesuffix("end"), code

        yield ran


def test_a_command_says_whom_it_waits_for(on_a_terminal: Callable[..., tuple[str, int]]) -> None:
    began = time.monotonic()
    written, code = on_a_terminal("cluster.status")

    assert (code, written.count("\n")) == (11, 0)
    assert written.startswith("\rwaiting for pve01\x1b[K")
    assert written.endswith("\r\x1b[K")
    assert time.monotonic() - began > 3


@pytest.mark.parametrize(
    ("typed", "how"),
    [
        (("cluster.status", "--json"), {}),
        (("cluster.status",), {"term": "dumb"}),
        (("snapshot.apply", "daily"), {}),
    ],
)
def test_nobody_who_reads_a_log_or_a_document_is_told(
    on_a_terminal: Callable[..., tuple[str, int]], typed: tuple[str, ...], how: dict[str, str]
) -> None:
    written, _ = on_a_terminal(*typed, **how)

    assert "waiting" not in written
    assert "\x1b[K" not in written
