"""Tests that ``--replay`` reproduces the output of ``--record`` byte for byte without contacting any node."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = pytest.mark.lab

COMMANDS = (
    ("cluster.status",),
    ("cluster.nodes",),
    ("cluster.links",),
    ("cluster.check",),
    ("cluster.logs", "--since", "10m"),
    ("ha.status",),
    ("ha.rules",),
    ("ha.groups",),
    ("replication.status",),
    ("replication.list",),
    ("replication.log",),
    ("guest.list",),
    ("snapshot.list", "--guests", "@all"),
)
FREE_TEXT = re.compile(r'("(?:comment|description)": )"(.*)"')
"""A report shows these texts on request, but a recording does not have them."""


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command[0])
def test_replay_reproduces_the_recorded_json_report_byte_for_byte(
    operator: Operator, command: tuple[str, ...], tmp_path: Path
) -> None:
    directory = str(tmp_path / "rec")

    recorded = operator.fab(*command, "--json", "--record", directory)
    replayed = operator.fab(*command, "--json", "--replay", directory, PVEFLEET_HOSTS=str(tmp_path / "none.toml"))

    is_log = command[0] in ("cluster.logs", "replication.log")
    note = f"note  the log in {directory} is not filtered and may contain secrets\n" if is_log else ""
    assert (replayed.exit, note + replayed.err) == (recorded.exit, recorded.err)
    assert FREE_TEXT.sub(r"\1", replayed.out) == FREE_TEXT.sub(r"\1", recorded.out)
    assert all(re.fullmatch(r"|<withheld>|<redacted-\d+>", text) for _, text in FREE_TEXT.findall(replayed.out))
    assert recorded.document["kind"]


def test_replay_reproduces_the_recorded_status_tables(operator: Operator, tmp_path: Path) -> None:
    directory = str(tmp_path / "rec")

    recorded = operator.fab("cluster.status", "--record", directory, COLUMNS="100")

    assert operator.fab("cluster.status", "--replay", directory, COLUMNS="100").out == recorded.out


def test_replay_uses_the_recorded_host_selection_and_rejects_the_hosts_option(
    operator: Operator, tmp_path: Path
) -> None:
    directory = str(tmp_path / "rec")

    recorded = operator.fab("-H", "pve01", "guest.list", "--json", "--record", directory)
    replayed = operator.fab("guest.list", "--json", "--replay", directory)
    refused = operator.fab("-H", "pve01", "guest.list", "--replay", directory)

    assert replayed.out == recorded.out
    assert {guest["node"] for guest in replayed.document["guests"]} == {"pve01"}
    assert refused.exit == 2
    assert "omit -H" in refused.err


def test_a_password_in_a_new_unit_reaches_neither_the_status_nor_a_bundle(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    """The password consists of a listed word and a number, which the masker keeps in a name."""
    unit, bundle = "/etc/systemd/system/ddns.service", tmp_path / "bundle"
    text = b"[Service]\nExecStart=/usr/bin/curl -u ops:Backup#1984 https://dyn.example.net/\n"
    lab.exec("pve02", ["sh", "-c", f"cat >{unit}; systemctl stop pvedaemon"], stdin=text)
    try:
        status = operator.fab("cluster.status", "--record", str(bundle), "--anonymize")
    finally:
        lab.exec("pve02", ["sh", "-c", f"rm {unit}; systemctl start pvedaemon"])

    assert "ddns.service" in status.out
    assert list(bundle.glob("*/changes.out"))
    assert "Backup#1984" not in status.out + status.err
    assert [file for file in bundle.rglob("*.*") if b"Backup#1984" in file.read_bytes()] == []
