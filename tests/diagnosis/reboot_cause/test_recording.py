"""node.why --record and --replay."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.app.on_node import replay_fleet
from pvefleet.core.bmc import BmcError, BmcEvent, BmcLog, Power, PowerReading
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint
from pvefleet.diagnosis.reboot_cause import command
from pvefleet.diagnosis.reboot_cause.recording import without_secrets
from pvefleet.diagnosis.reboot_cause.report import Cause, RebootCauseReport
from pvefleet.fleet.environment import Environment
from tests.support.forked import pvefleet
from tests.support.in_memory.node import NOW
from tests.support.outages import END, IDLE, OutageWorld

BMC = BmcEntry("redfish", Endpoint("127.0.0.1", 1), "fleet")
LOST = BmcEvent(END + 3600, "PSU 1", "Power Supply / Converter", "1", "Assert", "0x6F03FFFF", "Critical")
SHUTDOWN = [
    (-9, "sudo", "alice : TTY=pts/0 ; PWD=/root ; USER=root ; COMMAND=/usr/bin/sh -c 'unlock hunter2; reboot'"),
    (-8, "systemd-logind", "System is rebooting."),
    (-1, "backup", "retrying with password=hunter2"),
    (0, "systemd", "Shutting down."),
]


def replayed(directory: Path, *, last: str = "5") -> RebootCauseReport:
    return command.node_why(replay_fleet(Environment({}, False), directory), last=last, boot="1")


def test_node_why_replays_a_recording_without_hosts_toml(tmp_path: Path) -> None:
    world = OutageWorld().reboot().with_peer_log().with_bmc_events((0, "Processor #0x60 | IERR | Asserted"), ahead=3600)
    report = world.why(record=tmp_path / "outage")

    result = pvefleet("node.why", "--replay", str(tmp_path / "outage"), "--json", PVEFLEET_HOSTS=str(tmp_path / "none"))

    assert (result.exit, json.loads(result.out)["boots"][0]["verdict"]["cause"]) == (report.exit_code, "hardware-fault")
    assert replayed(tmp_path / "outage") == report
    assert not [path for path in (tmp_path / "outage").rglob("*") if path.stat().st_mode & 0o077]


@pytest.mark.parametrize(
    ("log", "cause"),
    [(BmcLog((LOST,), NOW + 3600), Cause.POWER_LOSS), (BmcError("pve02", "no login", hint="check"), Cause.UNKNOWN)],
)
def test_node_why_replay_includes_the_bmc_and_peer_logs_of_a_dead_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, log: BmcLog | BmcError, cause: Cause
) -> None:
    bmc = Mock(status=lambda: PowerReading(0, Power.OFF, "off"), event_log=Mock(side_effect=[log]))
    monkeypatch.setattr(command, "bmc_of", lambda *_: bmc)
    world = OutageWorld().with_peer_log()
    world.kill("pve02")

    report = world.why(record=tmp_path, bmc=BMC)

    assert (report.boots[0].verdict.cause, report.power) == (cause, Power.OFF)
    assert report.unread == (() if cause is Cause.POWER_LOSS else ("no login; check",))
    assert replayed(tmp_path) == report


def test_a_recording_keeps_the_requester_of_a_reboot_but_no_secret(tmp_path: Path) -> None:
    verdict = OutageWorld().reboot(SHUTDOWN).why(record=tmp_path).boots[0].verdict

    assert not [path for path in tmp_path.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()]
    assert verdict.requested_by == "alice with sudo"
    assert replace(replayed(tmp_path).boots[0].verdict, evidence=verdict.evidence) == verdict


@pytest.mark.parametrize(
    "message",
    [
        "(root) CMD (mysqldump -phunter2 shop)",
        "(root) CMD (KEY=hunter2 /usr/bin/sync)",
        'Started run-u7.service - /usr/bin/backup --password "a hunter2" --all',
        "PBS_PASSWORD='a hunter2' failed",
        "Authorization: PVEAPIToken=root@pam!ci=hunter2",
        "Authorization: Bearer hunter2hunter2",
        "cannot fetch https://alice:hunter2@example.org/",
        'sent {"token": "hunter2"}',
        list(b"\x1b[1m\xff secret: hunter2"),
    ],
)
def test_a_secret_is_removed_from_a_journal_entry(message: str | list[int]) -> None:
    entry = json.loads(without_secrets(json.dumps({"MESSAGE": message, "_PID": "7"}).encode()))

    assert "<redacted>" in entry["MESSAGE"]
    assert "hunter2" not in entry["MESSAGE"]
    assert entry["_PID"] == "7"


def test_the_captured_journals_need_no_redaction() -> None:
    for capture in Path(__file__).with_name("captures").iterdir():
        lines = capture.read_bytes().splitlines()
        assert [line for line in lines if without_secrets(line) != line and b"CMD" not in line] == []


def test_node_why_replay_reports_a_journal_missing_from_the_recording_as_unread(tmp_path: Path) -> None:
    OutageWorld().reboot([IDLE]).why(record=tmp_path)
    (tmp_path / "why.rounds/journals").rename(tmp_path / "moved")

    assert "the journal of pve02: not included in this recording" in replayed(tmp_path).unread


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        (None, "why.json is missing"),
        ({"format": 2}, "unsupported format"),
        ({"node": "pve09"}, "no facts of pve09"),
        ({"now": "nan"}, "not a valid time"),
        ({"bmc": {"log": []}}, "not a valid recording of node.why"),
    ],
)
def test_node_why_refuses_to_replay_a_damaged_recording(
    tmp_path: Path, changes: dict[str, object] | None, reason: str
) -> None:
    OutageWorld().reboot().why(record=tmp_path)
    frame = tmp_path / "why.json"
    frame.write_text(json.dumps(json.loads(frame.read_text()) | (changes or {})))
    if changes is None:
        frame.unlink()

    with pytest.raises(UsageError, match=reason):
        replayed(tmp_path)
