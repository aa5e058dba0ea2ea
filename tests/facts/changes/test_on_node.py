"""What leaves a node about its files and logs, and how the agent keeps its record."""

from __future__ import annotations

import gzip
import json
import os
import subprocess
from base64 import b64encode
from pathlib import Path
from random import Random

import pytest

from pvefleet.facts.agent.black_box import CHANGE_RECORD
from pvefleet.facts.changes import journal_on_node, program, scan_on_node
from pvefleet.facts.changes.file_content import SECRET, file_value, without_secrets
from pvefleet.facts.changes.items import Value
from pvefleet.facts.guests.actions import ACTION_TASKS, UPDATES
from tests.support.node_tree import DAY, NodeTree

RECORD = f"{CHANGE_RECORD}/changes.json.gz"


@pytest.fixture
def node(tmp_path: Path) -> NodeTree:
    return NodeTree(tmp_path)


@pytest.mark.parametrize(
    "line",
    [
        "\tpassword kiwi",
        "cipassword: kiwi",
        "DB_PASSWORD_PROD='kiwi'",
        "pwd = kiwi",
        "http_proxy: http://joe:p@kiwi@proxy:3128",
        "//nas/vm /mnt cifs user=joe%kiwi,rw 0 0",
        "\turl https://chat.example.test/hooks/kiwi",
        "user:joe@pve:1:0:Joe:Smith:joe@example.test::kiwi:",
        "args: -spice kiwi",
        "host nas\r# the login is kiwi",
        "\ufeffpassword: kiwi\r",
        "\ufeff# the login is kiwi\r",
        "\ufeffargs: -spice kiwi",
    ],
)
def test_secret_in_a_readable_file_does_not_leave_the_node(line: str):
    value = file_value("/etc/example.conf", f"{line}\nport 22\n".encode(), is_readable=True)

    assert value.lines[-1] == "port 22"
    assert "kiwi" not in "".join(value.lines)


def test_base64_key_with_slashes_is_hidden_as_a_whole():
    keys = [b64encode(Random(seed).randbytes(32)).decode() for seed in range(500)]

    shown = [without_secrets(f"peer {key}") for key in keys]

    assert sum("/" in key for key in keys) > 100
    assert {SECRET.sub("", line) for line in shown} == {"peer "}


@pytest.mark.parametrize(
    "path", ["/usr/share/perl5/PVE/Storage/Custom/ZFSPool", "/sys/class/net/enp3s0f1/device/sriov"]
)
def test_long_path_is_not_taken_for_a_key(path: str):
    assert without_secrets(f"include {path}") == f"include {path}"


def test_line_endings_that_changed_are_a_visible_change():
    unix, windows = (file_value("/etc/hosts", text, is_readable=True) for text in (b"a b\n", b"a b\r\n\r\n"))

    assert (unix.lines, windows.lines) == (("a b",), ("a b\\r",))


@pytest.mark.parametrize("length", [32, 256])
def test_readable_binary_key_without_a_nul_byte_does_not_leave_the_node(length: int):
    keys = [key for seed in range(500) if b"\0" not in (key := Random(seed).randbytes(length))]

    assert {file_value("/etc/example/seed", key, is_readable=True).lines for key in keys} == {None}


def test_corosync_key_in_plain_text_does_not_leave_the_node():
    assert file_value("/etc/corosync/authkey", b"kiwi plum\n" * 20, is_readable=True).lines is None


def test_text_in_a_legacy_encoding_is_shown():
    value = file_value("/etc/example.conf", "location Zürich, rack 12\n".encode("latin-1"), is_readable=True)

    assert value.lines == ("location Z\\xfcrich, rack 12",)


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
    return file_value("/etc/pve/priv/tfa.cfg", json.dumps(settings).encode(), is_readable=True).checksum


def test_totp_login_is_no_change_but_a_new_secret_or_a_lockout_is():
    before = tfa_checksum("otpauth://kiwi")

    assert tfa_checksum({"totp": "otpauth://kiwi", "last-count": 7}, users=("ann@pve", "joe@pve")) == before
    assert tfa_checksum({"totp": "otpauth://plum", "last-count": 7}) != before
    assert tfa_checksum("otpauth://kiwi", **{"totp-locked": True}) != before


def subscription(checktime: int, status: str = "active", key: str = "pve2c-kiwi") -> Value:
    details = b64encode(json.dumps({"status": status, "checktime": checktime}).encode())
    return file_value("/etc/subscription", b"%s\nsum%d\n%s\n" % (key.encode(), checktime, details), is_readable=True)


def test_subscription_check_is_no_change_but_a_new_key_or_status_is():
    before = subscription(1)

    assert (subscription(2), before.lines) == (before, None)
    assert before not in (subscription(2, status="expired"), subscription(2, key="pve2c-plum"))


@pytest.mark.parametrize("path", ["/etc/subscription", "/etc/pve/priv/tfa.cfg"])
def test_each_damaged_state_file_has_its_own_checksum(path: str):
    damaged = (b"", b"{", b"key\nsum\nA", b"key\nsum\n" + b64encode(b"[]"), b"[" * 100_000)

    assert len({file_value(path, data, is_readable=True).checksum for data in damaged}) == len(damaged)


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
    node.path(RECORD).write_bytes(newer := gzip.compress(b'{"format": 2}'))

    with pytest.raises(ValueError, match="needs a newer pvefleet"):
        node.record()

    assert node.path(RECORD).read_bytes() == newer


def test_record_and_report_stay_within_their_size_limits(node, monkeypatch):
    monkeypatch.setattr(journal_on_node, "MAX_BYTES", 20_000)
    monkeypatch.setattr(program, "_MAX_CONTENT_BYTES", 10_000)
    for day in range(12):
        node.write("/etc/busy.conf", os.urandom(2000).hex("\n", 8))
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
