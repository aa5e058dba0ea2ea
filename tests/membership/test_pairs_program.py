"""The program that runs on the nodes, as a process, as far as it needs no rights: ports, names, pings, its end."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from pvefleet.membership import pairs_program

pytestmark = pytest.mark.clocked

PROGRAM = Path(pairs_program.__file__).read_bytes()


def run(path: str, **asked: Any) -> dict[str, Any]:
    question = {"me": 0, "nonce": "00ff", "seconds": 1.0, "listen": 1.0, "ports": [], "links": {}, "peers": []} | asked
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-", json.dumps(question)],
        input=PROGRAM,
        capture_output=True,
        env={"PATH": path},
        timeout=30,
        check=True,
    )
    return dict(json.loads(done.stdout))


def peer(port_owner: str = "127.0.0.1", **more: Any) -> dict[str, Any]:
    return {"at": 1, "name": "localhost", "host": port_owner, "links": {"0": "127.0.0.1"}, "listens": False} | more


@pytest.fixture
def fake_ping(tmp_path: Path) -> Path:
    """A ping of the test's own; what it does is written by the test."""
    path = tmp_path / "ping"
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    return path


def test_it_tells_which_ports_take_connections_and_what_a_name_means() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        taken, refused = server.getsockname()[1], nobody.getsockname()[1]
        said = run("/usr/bin:/bin", ports=[taken, refused], peers=[peer()])
    assert sorted(said["ports"]) == sorted([[1, taken, True], [1, refused, False]])
    assert "127.0.0.1" in said["names"][0][1]


def replies(*times: float | None, sent: int = 5) -> str:
    """What ping says that had these round trips, None for no reply; it goes on until it has five of them."""
    lines = [f"64 bytes from x: icmp_seq={at} ttl=64 time={time} ms" for at, time in enumerate(times, 1) if time]
    return "; ".join(f"echo '{line}'" for line in [*lines, f"{sent} packets transmitted, {len(lines)} received"])


@pytest.mark.parametrize(
    ("says", "found"),
    [
        (replies(0.4, 9, 0.2, 0.3, 0.5), [1, 0, 0.4, True, 5, 5]),
        (f"case $* in *' 1472 '*) exit 1;; esac; {replies(0.3, 0.3, 0.3, 0.3, 0.3)}", [1, 0, 0.3, False, 5, 5]),
        (replies(0.2, None, None, 0.2, 0.2, 0.2, 0.2, sent=9), [1, 0, 0.2, True, 5, 7]),
        (replies(0.2, None, sent=96), [1, 0, 0.2, True, 1, 96]),
        ("exit 1", [1, 0, None, False, 0, 5]),
    ],
)
def test_latency_is_the_median_packets_are_as_large_as_the_interface_takes_and_what_is_lost_is_counted(
    fake_ping: Path, says: str, found: list[Any]
) -> None:
    fake_ping.write_text(f"#!/bin/sh\n{says}\n")
    links = {"0": {"address": "127.0.0.1", "mtu": 1500, "port": 5405}}
    assert run(f"{fake_ping.parent}:/usr/bin:/bin", links=links, peers=[peer()])["pings"] == [found]


def test_it_ends_in_time_whatever_hangs(fake_ping: Path) -> None:
    fake_ping.write_text("#!/bin/sh\nexec sleep 25\n")
    links = {"0": {"address": "127.0.0.1", "mtu": 1500, "port": 5405}}
    began = time.monotonic()
    said = run(f"{fake_ping.parent}:/usr/bin:/bin", links=links, peers=[peer()])
    assert said["pings"] == []
    assert time.monotonic() - began < 20
