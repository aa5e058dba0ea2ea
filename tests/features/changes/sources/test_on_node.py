"""What leaves a node about its files and logs, and how the agent keeps its record."""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import time
from base64 import b64encode
from pathlib import Path

import pytest

from pvefleet.core.node_runtime.allow_list.lines import without_digits
from pvefleet.facts.agent.black_box import CHANGE_RECORD
from pvefleet.facts.changes.file_content import file_value
from pvefleet.facts.changes.items import Value
from pvefleet.features.changes.sources import journal_on_node, packages_on_node, program, scan_on_node
from pvefleet.features.diagnosis.sources.actions import ACTION_TASKS, UPDATES
from tests.support.node_tree import DAY, NodeTree

RECORD = f"{CHANGE_RECORD}/changes.json.gz"


@pytest.fixture
def node(tmp_path: Path) -> NodeTree:
    return NodeTree(tmp_path)


def test_line_endings_that_changed_are_a_visible_change():
    unix, windows = (file_value("/etc/hosts", text) for text in (b"::1 b\n", b"::1 b\r\n\r\n"))

    assert (unix.lines, windows.lines) == (("::1 b",), ("::1 b\\r",))


def test_file_in_a_legacy_encoding_or_with_a_byte_order_mark_is_shown_without_its_comments():
    latin = file_value("/etc/hosts", "192.0.2.1 a # Zürich\n".encode("latin-1"))
    marked = file_value("/etc/hosts", "\ufeff# kiwi\r\n192.0.2.1 a\r# kiwi".encode())

    assert [without_digits(line) for line in latin.lines] == ["192.0.2.1 a #<withheld>"]
    assert marked.lines == ("<byte order mark>", "192.0.2.1 a\\r")


def test_huge_package_log_and_long_lines_do_not_end_the_scan(node, monkeypatch):
    monkeypatch.setattr(packages_on_node, "_MAX_LOG_BYTES", 10_000)
    node.write("/etc/mirrors.conf", "mirrors = " + "https://a@h/ " * 2000)
    node.write("/etc/hosts", "192.0.2.1" + " a" * 10_000 + " $\n")
    node.upgrade("pve-manager", "9.2.12", time.time() + 60)
    log = node.path("/var/log/dpkg.log")
    log.write_text("2020-01-01 00:00:00 status installed a:all 1\n" * 1000 + log.read_text())

    state = node.state(120)

    assert [change.after.lines for change in state.transitions if change.origin == "dpkg"] == [("9.2.12",)]
    assert list(state.unread) == ["dpkg's log"]


def test_run_of_a_realm_sync_job_is_no_change(node):
    node.record()
    state = '{"upid":"UPID:pve03:00000F10:00007E49:6B3BAA54:auth-realm-sync:corp:root@pam:","node":"pve03"}'
    node.write_shared("priv/jobs/realm-sync-corp-sync.json", state)

    assert node.state().transitions == ()


def test_recorded_file_that_became_volatile_is_not_reported_as_deleted(node, monkeypatch):
    node.write_shared("ha/manager_status", "{}")
    with monkeypatch.context() as older_release:
        older_release.setattr(scan_on_node, "is_volatile", lambda _path: False)
        node.record()

    assert node.state().transitions == ()


def tfa_checksum(entry: object, *, users: tuple[str, ...] = ("joe@pve", "ann@pve"), **user_state: object) -> str:
    settings = {"users": {user: {"totp": [{"id": "1", "entry": entry}], **user_state} for user in users}}
    return file_value("/etc/pve/priv/tfa.cfg", json.dumps(settings).encode()).checksum


def test_totp_login_is_no_change_but_a_new_secret_or_a_lockout_is():
    before = tfa_checksum("otpauth://kiwi")

    assert tfa_checksum({"totp": "otpauth://kiwi", "last-count": 7}, users=("ann@pve", "joe@pve")) == before
    assert tfa_checksum({"totp": "otpauth://plum", "last-count": 7}) != before
    assert tfa_checksum("otpauth://kiwi", **{"totp-locked": True}) != before


def subscription(checktime: int, status: str = "active", key: str = "pve2c-kiwi") -> Value:
    details = b64encode(json.dumps({"status": status, "checktime": checktime}).encode())
    return file_value("/etc/subscription", b"%s\nsum%d\n%s\n" % (key.encode(), checktime, details))


def test_subscription_check_is_no_change_but_a_new_key_or_status_is():
    before = subscription(1)

    assert (subscription(2), before.lines) == (before, None)
    assert before not in (subscription(2, status="expired"), subscription(2, key="pve2c-plum"))


@pytest.mark.parametrize("path", ["/etc/subscription", "/etc/pve/priv/tfa.cfg"])
def test_each_damaged_state_file_has_its_own_checksum(path: str):
    damaged = (b"", b"{", b"key\nsum\nA", b"key\nsum\n" + b64encode(b"[]"), b"[" * 100_000)

    assert len({file_value(path, data).checksum for data in damaged}) == len(damaged)


def test_agent_does_not_read_an_unchanged_file_again_but_notices_a_change(node, monkeypatch):
    node.record(later=60)
    node.write("/etc/hostname", "other\n")
    read = []
    monkeypatch.setattr(
        scan_on_node, "file_value", lambda *args, **more: read.append(args[0]) or file_value(*args, **more)
    )

    node.record(later=120)

    assert [path for path in read if not path.startswith("/etc/pve/")] == ["/etc/hostname"]
    assert [change.before.lines for change in node.state(180).transitions] == [("pve01",)]


def test_unhealthy_run_keeps_the_last_healthy_time_and_does_not_write_unchanged_values(node):
    node.record()
    healthy_at, inode = node.state().healthy_at, node.path(RECORD).stat().st_ino

    node.record(is_healthy=False, later=300)

    assert (node.state(400).healthy_at, node.path(RECORD).stat().st_ino) == (healthy_at, inode)


@pytest.mark.parametrize(
    "damaged",
    [b"", b"text", gzip.compress(b"\xff"), gzip.compress(b"[]")],
    ids=["empty", "not gzip", "not text", "not an object"],
)
def test_damaged_record_is_reported_until_the_agent_replaces_it(node, damaged):
    node.record()
    node.path(RECORD).write_bytes(damaged)
    assert list(node.state().unread) == ["the agent's record"]

    node.record()

    assert node.state().unread == {}


def test_record_of_a_newer_release_is_not_replaced(node):
    node.record()
    node.path(RECORD).write_bytes(newer := gzip.compress(b'{"format": 3}'))

    with pytest.raises(ValueError, match="needs a newer pvefleet"):
        node.record()

    assert node.path(RECORD).read_bytes() == newer


def test_record_and_report_stay_within_their_size_limits(node, monkeypatch):
    monkeypatch.setattr(journal_on_node, "MAX_BYTES", 20_000)
    monkeypatch.setattr(program, "_MAX_CONTENT_BYTES", 10_000)
    for day in range(12):
        node.write("/etc/hosts", "::1 " + os.urandom(2000).hex("\n", 8).replace("\n", "\n::1 "))
        node.record(later=day * DAY)

    state = node.state(12 * DAY)

    assert node.path(RECORD).stat().st_size <= 20_000
    assert state.recorded_since > state.now - 10 * DAY
    assert state.transitions[0].before.lines
    assert len(node.output(12 * DAY)) < 20_000


def run_source(section, path: str, replacement: Path) -> str:
    shell = section.sources[0].shell.replace(path, str(replacement))
    return subprocess.run(("sh", "-c", shell), capture_output=True, text=True, check=True).stdout


def test_only_the_time_guest_and_user_of_an_update_leave_the_node(tmp_path):
    entry = {"uid": 7, "time": 1795000000, "pri": 6, "tag": "qm", "pid": 1, "node": "pve01", "user": "alice@pve"}
    rows = (json.dumps(entry | {"msg": text}) for text in ("update VM 100: -args kiwi", "successful auth for user"))
    (tmp_path / "log").write_text('{\n"data": [\n' + ",\n".join(rows) + "\n]\n}\n")

    assert run_source(UPDATES, "/etc/pve/.clusterlog", tmp_path / "log") == "1795000000 100 alice@pve\n"


def test_only_tasks_that_write_a_configuration_leave_the_node_without_their_status(tmp_path):
    upid = "UPID:pve01:00001234:00005678:6AFD7CC0:{}:root@pam:"
    restore, start, backup = map(upid.format, ("qmrestore:100", "qmstart:100", "vzdump:"))
    (tmp_path / "index").write_text(f"{restore} 6AFD7CD0 wrong password kiwi\n{start} 6AFD7CD0 OK\n")
    (tmp_path / "active").write_text(f"{backup} 0\n")

    assert run_source(ACTION_TASKS, "/var/log/pve/tasks", tmp_path) == f"{restore} 6AFD7CD0\n{backup}\n"
