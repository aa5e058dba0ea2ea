"""Run the nodes' network probe as a process, and test its unprivileged parts: ports, names, pings and time limit."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from pvefleet.features.membership import pairs_program

pytestmark = pytest.mark.clocked

PROGRAM = Path(pairs_program.__file__).read_bytes()


def run(path: str, **overrides: Any) -> dict[str, Any]:
    request = {
        "me": 0,
        "nonce": "00ff",
        "seconds": 1.0,
        "listen": 1.0,
        "ports": [],
        "links": {},
        "peers": [],
    } | overrides
    result = subprocess.run(
        [sys.executable, "-I", "-S", "-", json.dumps(request)],
        input=PROGRAM,
        capture_output=True,
        env={"PATH": path},
        timeout=30,
        check=True,
    )
    return dict(json.loads(result.stdout))


def peer(port_owner: str = "127.0.0.1", **overrides: Any) -> dict[str, Any]:
    return {"at": 1, "name": "localhost", "host": port_owner, "links": {"0": "127.0.0.1"}, "listens": False} | overrides


@pytest.fixture
def fake_ping(tmp_path: Path) -> Path:
    """Return the path of a fake ``ping``, whose script each test writes itself."""
    path = tmp_path / "ping"
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    return path


def test_network_probe_reports_open_and_closed_tcp_ports_and_resolves_names() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        open_port, closed_port = server.getsockname()[1], not_listening.getsockname()[1]
        output = run("/usr/bin:/bin", ports=[open_port, closed_port], peers=[peer()])
    assert sorted(output["ports"]) == sorted([[1, open_port, True], [1, closed_port, False]])
    assert "127.0.0.1" in output["names"][0][1]


def replies(*times: float | None, sent: int = 5) -> str:
    """Return shell commands that print ping's output for these round-trip times. None stands for a lost packet.

    The real ping continues until it has received five replies.
    """
    lines = [
        f"64 bytes from x: icmp_seq={sequence} ttl=64 time={time} ms" for sequence, time in enumerate(times, 1) if time
    ]
    return "; ".join(f"echo '{line}'" for line in [*lines, f"{sent} packets transmitted, {len(lines)} received"])


@pytest.mark.parametrize(
    ("ping_script", "expected"),
    [
        (replies(0.4, 9, 0.2, 0.3, 0.5), [1, 0, 0.4, True, 5, 5]),
        (f"case $* in *' 1472 '*) exit 1;; esac; {replies(0.3, 0.3, 0.3, 0.3, 0.3)}", [1, 0, 0.3, False, 5, 5]),
        (replies(0.2, None, None, 0.2, 0.2, 0.2, 0.2, sent=9), [1, 0, 0.2, True, 5, 7]),
        (replies(0.2, None, sent=96), [1, 0, 0.2, True, 1, 96]),
        ("exit 1", [1, 0, None, False, 0, 5]),
    ],
)
def test_network_probe_reports_median_latency_full_mtu_result_and_packet_loss(
    fake_ping: Path, ping_script: str, expected: list[Any]
) -> None:
    fake_ping.write_text(f"#!/bin/sh\n{ping_script}\n")
    links = {"0": {"address": "127.0.0.1", "mtu": 1500, "port": 5405}}
    assert run(f"{fake_ping.parent}:/usr/bin:/bin", links=links, peers=[peer()])["pings"] == [expected]


def test_network_probe_finishes_in_time_when_ping_hangs(fake_ping: Path) -> None:
    fake_ping.write_text("#!/bin/sh\nexec sleep 25\n")
    links = {"0": {"address": "127.0.0.1", "mtu": 1500, "port": 5405}}
    began = time.monotonic()
    output = run(f"{fake_ping.parent}:/usr/bin:/bin", links=links, peers=[peer()])
    assert output["pings"] == []
    assert time.monotonic() - began < 20
