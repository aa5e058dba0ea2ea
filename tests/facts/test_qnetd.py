"""QNETD: the script as a node's shell runs it, with an ssh that ends up on this very machine."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.node import CommandResult, Outcome
from pvefleet.facts import qnetd as qnetd
from pvefleet.facts.qnetd import QnetdFacts

LISTING = (Path(__file__).resolve().parents[1] / "fixtures/pve-9.2/corosync_qnetd_tool--l.out").read_text()


class Shell:
    """A node whose commands are scripts in a folder."""

    name, via = "pve01", ""

    def __init__(self, folder: Path, **commands: str) -> None:
        self.folder = folder
        for name, text in commands.items():
            path = folder / name.replace("_", "-")
            path.write_text(f"#!/bin/sh\n{text}\n")
            path.chmod(0o755)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        environment = os.environ | {"PATH": f"{self.folder}:{os.environ['PATH']}"}
        done = subprocess.run([*argv], input=stdin, capture_output=True, timeout=timeout, check=False, env=environment)
        return CommandResult(done.returncode, done.stdout, done.stderr)

    def close(self) -> None:
        """Nothing is open."""


def look(node: Shell, address: str = "192.0.2.100") -> QnetdFacts:
    return qnetd.probe_qnetd(address, lambda work: [Outcome(node.name, work(node), None, 0.1)])


def test_a_node_says_what_it_has_and_what_the_server_said_to_it(tmp_path: Path) -> None:
    (tmp_path / "listing").write_text(LISTING)
    seen = look(
        Shell(
            tmp_path,
            ssh='echo "Debian GNU/Linux: authorised people only" >&2; shift $(($# - 2)); exec "$@"',
            timeout='shift; case $1 in bash) exit 1 ;; esac; exec "$@"',
            systemctl='[ "$3" = corosync-qnetd ]',
            ip="echo '2: eth0 inet 10.77.0.1/24 scope global eth0'",
            corosync_qnetd="",
            corosync_qnetd_tool=f"cat {tmp_path}/listing",
            corosync_qdevice_net_certutil="",
        )
    )

    (side,) = seen.sides
    assert (side.installed, side.runs, side.is_server, side.can_connect, side.login_error) == (
        True,
        False,
        False,
        False,
        "",
    )
    assert seen.server is not None
    assert (seen.server.installed, seen.server.runs) == (True, True)
    assert [(one.name, [client.nodeid for client in one.clients]) for one in seen.server.clusters] == [
        ("gxtest", [1, 2, 3])
    ]


@pytest.mark.parametrize(
    ("said", "why"),
    [("echo 'root@192.0.2.100: Permission denied (publickey).' >&2", "Permission denied"), ("", "no response")],
)
def test_a_login_that_is_refused_is_told_with_its_reason(tmp_path: Path, said: str, why: str) -> None:
    seen = look(Shell(tmp_path, ssh=f"{said}\nexit 255", timeout='shift; case $1 in bash) exit 1 ;; esac; exec "$@"'))

    assert seen.server is None
    assert why in seen.sides[0].login_error


def test_without_an_address_nobody_is_asked(tmp_path: Path) -> None:
    seen = look(Shell(tmp_path, ssh=f"touch {tmp_path}/asked"), address="")

    assert not (tmp_path / "asked").exists()
    assert seen.server is None
