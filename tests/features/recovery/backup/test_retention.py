"""``--keep`` removes only what the new backup replaces, on the nodes and in the download directory."""

from __future__ import annotations

import os
import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.engine.guard import BACKUPS
from pvefleet.engine.journal import CLOSED_PATTERN
from pvefleet.features.recovery.backup import backup_on_node
from pvefleet.features.recovery.backup.command import backup
from pvefleet.features.recovery.backup.retention import Download, expired_downloads, read_index
from tests.support.config_backups import create_node_files, fleet_of

NAMES = [f"20261121-0321{number:02d}-0001" for number in range(30)]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A node without programs, which makes its backups quick."""
    create_node_files(tmp_path / "pve01")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    return tmp_path / "pve01"


def make_backups(node: Path, names: list[str], reason: str = "cluster.backup", keep: int = 0) -> list[str]:
    """Make backups, and return the names of all that remain."""
    for name in names:
        backup_on_node.keep(name, reason, keep, root=node)
    return sorted(path.name for path in (node / "var/lib/pvefleet/backups").iterdir() if path.is_dir())


@pytest.mark.slow
def test_backups_made_with_a_large_keep_survive_automatic_backups_and_those_without_keep(node: Path) -> None:
    make_backups(node, NAMES[:12], keep=14)
    make_backups(node, NAMES[12:23], "cluster.set-totem")

    assert make_backups(node, NAMES[23:24]) == [*NAMES[:12], *NAMES[13:24]]
    assert make_backups(node, NAMES[24:25], keep=2) == NAMES[13:25]


@pytest.mark.slow
def test_backup_retention_keeps_the_backup_of_an_unfinished_run_until_the_run_is_closed(node: Path) -> None:
    make_backups(node, NAMES[:1], "cluster.set-totem")
    journal = node / "var/lib/pvefleet/runs" / NAMES[0] / "journal"
    journal.parent.mkdir(parents=True)
    journal.write_text('{"step":"","phase":"failed"}\n{"step":"","phase":"undoing"}\n')

    assert make_backups(node, NAMES[1:12], "cluster.set-totem") == [NAMES[0], *NAMES[2:12]]
    journal.write_text('{"step":"","phase":"undone"}\n')
    assert make_backups(node, NAMES[12:13], "cluster.set-totem") == NAMES[3:13]
    assert backup_on_node.CLOSED_ENTRY == CLOSED_PATTERN
    assert str(backup_on_node.FOLDER) == BACKUPS


def test_backup_retention_on_a_reinstalled_node_keeps_the_backups_of_the_old_cluster(node: Path) -> None:
    make_backups(node, NAMES[:2])
    (node / "etc/corosync/authkey").unlink()
    database = node / "var/lib/pve-cluster/config.db"
    database.write_bytes(database.read_bytes().replace(b"BEGIN CERT", b"OTHER CERT"))

    assert make_backups(node, NAMES[2:4], keep=1) == [*NAMES[:2], NAMES[3]]


def test_backup_retention_keeps_the_new_backup_after_the_clock_was_set_back(node: Path) -> None:
    assert make_backups(node, [NAMES[5], NAMES[0]], keep=1) == [NAMES[0]]


@pytest.mark.clocked
def test_backup_of_the_disk_layout_skips_a_suspended_pool_and_times_out_a_hung_program(
    node: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for pool, state in (("rpool", "ONLINE"), ("tank", "SUSPENDED")):
        (node / f"proc/spl/kstat/zfs/{pool}").mkdir(parents=True)
        (node / f"proc/spl/kstat/zfs/{pool}/state").write_text(f"{state}\n")
    programs = Path(os.environ["PATH"])
    programs.mkdir()
    for name, text in (("zpool", 'echo "$@"'), ("lsblk", "exec /bin/sleep 600")):
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)
    monkeypatch.setattr(backup_on_node, "_LAYOUT_SECONDS", 0)

    unread = backup_on_node.keep(NAMES[0], "cluster.backup", root=node)["unread"]
    make_backups(node, NAMES[1:2], "cluster.set-totem")

    backups = node / "var/lib/pvefleet/backups"
    assert (backups / NAMES[0] / "layout/zpool-status.txt").read_text() == "status -P rpool\n"
    assert isinstance(unread, dict)
    assert {"lsblk timed out", "the pool is SUSPENDED"} <= set(unread.values())
    assert list((backups / NAMES[1] / "layout").iterdir()) == []


NEW = Download(NAMES[9], True, {"pve01": "key:ca", "pve02": "key:ca"}, {"pve01.tar.gz.enc": "0"})
OLD = replace(NEW, name=NAMES[0])


@pytest.mark.parametrize(
    ("new", "old", "expires"),
    [
        pytest.param(NEW, OLD, True, id="same"),
        pytest.param(NEW, replace(OLD, with_secrets=False, fingerprints={"pve01": "key:ca"}), True, id="had-less"),
        pytest.param(replace(NEW, with_secrets=False), OLD, False, id="had-secrets"),
        pytest.param(replace(NEW, fingerprints={"pve01": "key:ca"}), OLD, False, id="had-more-nodes"),
        pytest.param(replace(NEW, fingerprints={"pve01": ":a", "pve02": ":b"}), OLD, False, id="reinstalled"),
        pytest.param(OLD, NEW, False, id="newer"),
    ],
)
def test_downloaded_backup_expires_only_if_a_newer_one_covers_all_its_contents(
    new: Download, old: Download, expires: bool
) -> None:
    assert expired_downloads(new, [old, new], 1) == ([old] if expires else [])


def test_downloaded_backup_without_secrets_does_not_count_toward_the_retention_of_full_backups() -> None:
    assert expired_downloads(NEW, [OLD, replace(NEW, name=NAMES[1], with_secrets=False)], 2) == []


def test_backup_index_that_names_a_file_in_another_directory_is_ignored() -> None:
    assert read_index(NEW.text.encode()) == NEW
    assert read_index(replace(NEW, files={"../pve01.tar.gz": "0"}).text.encode()) is None


@pytest.mark.slow
def test_backup_with_keep_removes_old_downloads_only_if_the_new_backup_is_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    numbers = count()
    monkeypatch.setattr("pvefleet.features.recovery.backup.command.new_run_id", lambda _fleet: NAMES[next(numbers)])
    create_node_files(tmp_path / "pve01")
    (tmp_path / "pve02/var/lib").mkdir(parents=True)
    target = tmp_path / "downloads"

    def download(keep: str, *nodes: str) -> list[str]:
        backup(fleet_of(tmp_path, *nodes), to=str(target), with_secrets=False, keep=keep)
        return sorted(path.name for path in target.iterdir())

    download("", "pve01")
    download("", "pve01")
    shutil.copytree(target / NAMES[0], target / "before-upgrade")

    assert download("1", "pve01", "pve02") == [*NAMES[:3], "before-upgrade"]
    assert download("2", "pve01") == [*NAMES[1:4], "before-upgrade"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damage", "warning"),
    [
        ("UPDATE tree SET name = 'priv' WHERE name = 'ha'", "two entries named priv"),
        ("DELETE FROM tree WHERE inode != 0", "lacks the cluster's configuration"),
    ],
)
def test_backup_of_a_damaged_database_does_not_expire_older_backups(tmp_path: Path, damage: str, warning: str) -> None:
    create_node_files(tmp_path / "pve01", extra=("corosync.conf",))
    (tmp_path / "pve01/etc/corosync/corosync.conf").write_text("totem {}")
    fleet, target = fleet_of(tmp_path, "pve01"), tmp_path / "downloads"
    good = backup(fleet, to=str(target), with_secrets=False)
    with closing(sqlite3.connect(tmp_path / "pve01/var/lib/pve-cluster/config.db")) as database, database:
        database.execute(damage)

    report = backup(fleet, to=str(target), with_secrets=False, keep="1")

    assert (good.exit_code, report.exit_code) == (ExitCode.OK, ExitCode.WARNING)
    assert warning in report.nodes[0].warnings[0]
    assert (
        make_backups(tmp_path / "pve01", [])
        == sorted(path.name for path in target.iterdir())
        == sorted((good.name, report.name))
    )
    assert not (target / report.name / ".index.json").exists()


@pytest.mark.parametrize("keep", ["0", "-1", "ten", "1.5"])
def test_backup_refuses_a_keep_value_that_is_not_a_positive_integer(tmp_path: Path, keep: str) -> None:
    with pytest.raises(UsageError, match="not a valid number"):
        backup(fleet_of(tmp_path, "pve01"), to="", with_secrets=False, keep=keep)
