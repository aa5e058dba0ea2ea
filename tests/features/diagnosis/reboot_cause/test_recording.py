"""node.why --record and --replay."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.bmc import BmcError, BmcEvent, BmcLog, Power, PowerReading
from pvefleet.core.errors import UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint
from pvefleet.features.diagnosis.reboot_cause import command, recording, sources
from pvefleet.features.diagnosis.reboot_cause.report import Cause, RebootCauseReport
from pvefleet.transport.environment import Environment
from tests.support.forked import pvefleet
from tests.support.in_memory.node import NOW
from tests.support.local_sources import run_sources
from tests.support.outages import END, IDLE, OLD_BOOT, OutageWorld, journal

BMC = BmcEntry("redfish", Endpoint("127.0.0.1", 1), "fleet")
LOST = BmcEvent(END + 3600, "PSU 1", "Power Supply / Converter", "1", "Assert", "0x6F03FFFF", "Critical")
SHUTDOWN = [
    (-9, "sudo", "alice : TTY=pts/0 ; PWD=/root ; USER=root ; COMMAND=/usr/bin/sh -c 'unlock hunter2; reboot'"),
    (-8, "systemd-logind", "System is rebooting."),
    (-1, "backup", "retrying with password=hunter2"),
    (0, "systemd", "Shutting down."),
]
KVM_FAILED = "start failed: command '/usr/bin/kvm -id 100 -name 'web' -fw_cfg hunter2' failed: got timeout"
WITH_SECRETS = [
    ("CRON", "(root) CMD (mysqldump -phunter2 shop)"),
    ("CRON", "(root) CMD (hunter2; reboot)"),
    ("sudo", "alice : PWD=/hunter2 ; USER=root ; ENV=A=hunter2 ; COMMAND=/hunter2 poweroff"),
    ("sudo", "alice : (command continued) hunter2"),
    ("systemd", "Started run-u7.service - /usr/bin/backup hunter2."),
    ("systemd", "Started /usr/bin/backup hunter2 a.service."),
    ("systemd", "/etc/systemd/system/a.service:3: Unknown key 'hunter2' in section [Service], ignoring."),
    ("systemd-logind", "System is rebooting (hunter2)."),
    ("pvedaemon", "<root@pam> update VM 100: -args hunter2 -description failed"),
    ("pvescheduler", "INFO: starting new backup job: vzdump --notes-template hunter2 --mailnotification failure"),
    ("qm", KVM_FAILED),
    ("sshd", "Invalid user hunter2 from 192.0.2.7 port 4711"),
    ("kernel", "Kernel command line: ro DEBUG key=hunter2"),
    ("kernel", 'audit: type=1309 audit(1.0:2): argc=2 a0="unlock" a1="hunter2"'),
    ("app", "error: Link is Down, hunter2"),
]
UPID = "UPID:pve02:00000001:00000002:6B000001:qmstart:100:root@pam:"
CLUSTER_LOG = '{\n"data": [\n%s\n]\n}\n' % ",\n".join(  # noqa: UP031
    f'{{"uid": 1, "time": {END - age:.0f}, "pri": 6, "tag": "a", "pid": 1, "node": "pve02", "user": "u", '
    f'"msg": "{text}"}}'
    for age, text in enumerate((r"update VM 100: -args \"}, hunter2\"", "hunter2\\", f"end task {UPID} {KVM_FAILED}"))
)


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


def stored(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in directory.rglob("*") if path.is_file())


def test_a_recording_keeps_the_requester_of_a_reboot_but_no_secret(tmp_path: Path) -> None:
    report = OutageWorld().reboot(SHUTDOWN).why(record=tmp_path)

    assert b"hunter2" not in stored(tmp_path)
    assert report.boots[0].verdict.requested_by == "alice with sudo"
    assert replayed(tmp_path) == report


@pytest.mark.parametrize(("program", "message"), WITH_SECRETS)
def test_a_message_that_is_not_on_the_allow_list_is_neither_shown_nor_stored(
    tmp_path: Path, program: str, message: str
) -> None:
    report = OutageWorld().reboot([IDLE, (1, program, message)]).why(record=tmp_path)

    assert report.boots[0].timeline[-1].program == program
    assert "hunter2" not in repr(report)
    assert b"hunter2" not in stored(tmp_path)


@pytest.mark.parametrize(
    ("program", "message"),
    [
        ("kernel", "usb 1-1: device descriptor read/64, error -71"),
        ("pvescheduler", "jobs: cfs-lock 'file-jobs_cfg' error: no quorum!"),
    ],
)
def test_other_kernel_lines_and_native_errors_are_shown_but_not_stored(
    tmp_path: Path, program: str, message: str
) -> None:
    report = OutageWorld().reboot([IDLE, (1, program, message)]).why(record=tmp_path)

    assert report.boots[0].timeline[-1].message == message
    assert message.encode() not in stored(tmp_path)


def test_the_cluster_log_keeps_the_tasks_of_a_dead_node_but_no_options(tmp_path: Path) -> None:
    world = OutageWorld().with_peer_log()
    world.kill("pve02")
    world.set_output("pve01", "cluster-log", CLUSTER_LOG)

    report = world.why(record=tmp_path)

    messages = [event.message for event in report.boots[0].timeline if event.program == "cluster log"]
    assert messages == [f"end task {UPID}", "<redacted>", "update VM 100"]
    assert b"hunter2" not in stored(tmp_path)
    assert replayed(tmp_path) == report


def test_the_replay_of_an_unfiltered_recording_shows_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Up to release 0.6.0, a recording had whole messages."""
    monkeypatch.setattr(recording, "_recorded_output", lambda _source, output: output)
    OutageWorld().reboot(SHUTDOWN).why(record=tmp_path)

    assert b"hunter2" in stored(tmp_path)
    assert replayed(tmp_path).boots[0].verdict.requested_by == "alice with sudo"
    assert "hunter2" not in repr(replayed(tmp_path))


@pytest.mark.clocked
def test_the_node_filters_its_logs_before_it_sends_them(tmp_path: Path) -> None:
    entries = journal([IDLE, *((1, program, message) for program, message in WITH_SECRETS)])
    entries += json.dumps({"__REALTIME_TIMESTAMP": "1", "MESSAGE": list(b"\xff hunter2")})
    (tmp_path / "journal").write_text(entries)
    (tmp_path / "clusterlog").write_text(CLUSTER_LOG)
    end, failing = sources.boot_end_source(1, OLD_BOOT, END), sources.MEMBERSHIPS
    shim = f"journalctl() {{ cat {shlex.quote(str(tmp_path))}/journal; echo; }}\n"
    read_log = sources.CLUSTER_LOG.shell.replace("/etc/pve/.clusterlog", str(tmp_path / "clusterlog"), 1)

    answers = run_sources(
        replace(end, shell=shim + end.shell),
        replace(failing, shell="journalctl() { echo no journal >&2; return 1; }\n" + failing.shell),
        replace(sources.CLUSTER_LOG, shell=read_log.replace(" iflag=direct", ""), seconds=60),
    ).by_name

    assert IDLE[2].encode() in answers[end.name].stdout
    assert UPID.encode() in answers["cluster-log"].stdout
    assert not any(b"hunter2" in answer.stdout for answer in answers.values())
    assert (answers[failing.name].exit, answers[failing.name].stderr) == (1, b"no journal\n")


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
