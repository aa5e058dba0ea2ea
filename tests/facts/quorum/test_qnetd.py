"""Tests for the script that probes the QNetd server from a node, with a fake ssh that runs the command locally."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.node import CommandResult, Outcome
from pvefleet.facts.quorum import qnetd as qnetd
from pvefleet.facts.quorum.qnetd import QnetdFacts

LISTING = (Path(__file__).resolve().parents[2] / "fixtures/pve-9.2/corosync_qnetd_tool--l.out").read_text()


class Shell:
    """A node whose commands are scripts in a directory."""

    name, via = "pve01", ""

    def __init__(self, directory: Path, **commands: str) -> None:
        self.directory = directory
        # The script uses bash only to connect to the server's port, which a test must not do.
        for name, text in (commands | {"bash": "exit 1"}).items():
            path = directory / name.replace("_", "-")
            path.write_text(f"#!/bin/sh\n{text}\n")
            path.chmod(0o755)

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        environment = os.environ | {"PATH": f"{self.directory}:{os.environ['PATH']}"}
        result = subprocess.run(
            [*argv], input=stdin, capture_output=True, timeout=timeout, check=False, env=environment
        )
        return CommandResult(result.returncode, result.stdout, result.stderr)

    def close(self) -> None:
        """Do nothing, because this node has no connection."""


def probe(node: Shell, address: str = "192.0.2.100") -> QnetdFacts:
    return qnetd.probe_qnetd(address, lambda work: [Outcome(node.name, work(node), None, 0.1)])


def test_qnetd_probe_reports_the_state_of_the_node_and_the_clusters_on_the_server(tmp_path: Path) -> None:
    (tmp_path / "listing").write_text(LISTING)
    facts = probe(
        Shell(
            tmp_path,
            ssh='echo "Debian GNU/Linux: authorised people only" >&2; shift $(($# - 2)); exec "$@"',
            systemctl='[ "$3" = corosync-qnetd ]',
            ip="echo '2: eth0 inet 10.77.0.1/24 scope global eth0'",
            corosync_qnetd="",
            corosync_qnetd_tool=f"cat {tmp_path}/listing",
            corosync_qdevice_net_certutil="",
        )
    )

    (side,) = facts.sides
    assert (side.installed, side.runs, side.is_server, side.can_connect, side.login_error) == (
        True,
        False,
        False,
        False,
        "",
    )
    assert facts.server is not None
    assert (facts.server.installed, facts.server.runs) == (True, True)
    assert [(cluster.name, [client.nodeid for client in cluster.clients]) for cluster in facts.server.clusters] == [
        ("gxtest", [1, 2, 3])
    ]


@pytest.mark.parametrize(
    ("ssh_script", "why"),
    [("echo 'root@192.0.2.100: Permission denied (publickey).' >&2", "Permission denied"), ("", "no response")],
)
def test_qnetd_probe_reports_the_reason_for_a_failed_ssh_login(tmp_path: Path, ssh_script: str, why: str) -> None:
    facts = probe(Shell(tmp_path, ssh=f"{ssh_script}\nexit 255"))

    assert facts.server is None
    assert why in facts.sides[0].login_error


def test_qnetd_probe_does_not_run_ssh_without_a_server_address(tmp_path: Path) -> None:
    facts = probe(Shell(tmp_path, ssh=f"touch {tmp_path}/asked"), address="")

    assert not (tmp_path / "asked").exists()
    assert facts.server is None
