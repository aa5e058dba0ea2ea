"""``--offline`` with a zip file or a config.db, and with each kind of file that it cannot read."""

from __future__ import annotations

import bz2
import gzip
import lzma
import os
import random
import shutil
import sqlite3
import tarfile
import zipfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.facts.replay import file_limits, offline, saved_files
from pvefleet.facts.replay.file_format import FileFormat
from pvefleet.features.runbooks.drill_command import run_drill
from tests.support.etc_pve import SECRET, write_etc_pve
from tests.support.offline_reports import NOT_CHECKED, RECOVERIES, check, codes, fleet_of

SCHEMA = """CREATE TABLE tree (inode INTEGER PRIMARY KEY NOT NULL, parent INTEGER NOT NULL, version INTEGER NOT NULL,
writer INTEGER NOT NULL, mtime INTEGER NOT NULL, type INTEGER NOT NULL, name TEXT NOT NULL, data BLOB)"""
MOVE_103 = """UPDATE tree SET parent = (SELECT parent FROM tree WHERE name = '100.conf') WHERE name = '103.conf'"""


@pytest.fixture
def pve(tmp_path: Path) -> Path:
    return write_etc_pve(tmp_path / "pve")


def write_zip(pve: Path, *, prefix: str = "pve/", separator: str = "/", links: str = "stored") -> Path:
    with zipfile.ZipFile(file := pve.with_suffix(".zip"), "w", zipfile.ZIP_DEFLATED) as archive:
        for directory, directories, files in os.walk(pve, followlinks=links == "followed"):
            for path in (Path(directory, name) for name in (*directories, *files)):
                name = f"{prefix}{path.relative_to(pve)}".replace("/", separator)
                if path.is_symlink() and links == "stored":
                    link = zipfile.ZipInfo(name)
                    link.external_attr = path.lstat().st_mode << 16
                    archive.writestr(link, str(path.readlink()))
                else:
                    archive.write(path, name)
    return file


def write_database(pve: Path, *changes: str) -> Path:
    """Return a copy of the config.db of a running pmxcfs. The *changes* are only in the config.db-wal beside it."""
    live, saved = pve.parent / "live", pve.parent / "disk/var/lib/pve-cluster"
    live.mkdir()
    paths = [path for path in sorted(pve.rglob("*")) if not path.is_symlink() and path.name != ".members"]
    inodes = {pve: 0} | {path: inode for inode, path in enumerate(paths, 2)}
    with closing(sqlite3.connect(live / "config.db", isolation_level=None)) as database:
        database.executescript(f"PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; {SCHEMA}; BEGIN")
        database.execute("INSERT INTO tree VALUES (0, 0, 1000, 1, 1700000900, 8, '__version__', NULL)")
        for path in paths:
            kind, data = (4, None) if path.is_dir() else (8, path.read_bytes())
            row = (inodes[path], inodes[path.parent], inodes[path], 1, 1700000900, kind, path.name, data)
            database.execute("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
        database.execute("COMMIT")
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
        for change in changes:
            database.execute(change)
        shutil.copytree(live, saved, ignore=shutil.ignore_patterns("*-shm"))
    return saved / "config.db"


def recoveries(path: Path) -> list[tuple[int, str, str]]:
    return [(row.vmid, row.way, row.target) for row in run_drill(fleet_of(path), "").guests]


def owners(path: Path) -> dict[int, str]:
    return {guest.vmid: guest.node for guest in fleet_of(path).facts().nodes[0].guests_owned.value.guests}


def caveats(path: Path) -> str:
    return "\n".join(next(found for found in check(path).findings if found.code == NOT_CHECKED).evidence)


def overwrite(file: Path, offset: int, data: bytes) -> None:
    with file.open("r+b") as stream:
        stream.seek(offset)
        stream.write(data)


@pytest.mark.parametrize(
    "options", [{}, {"prefix": ""}, {"links": "followed"}, {"separator": "\\", "links": "followed"}], ids=str
)
def test_zip_file_gives_the_same_findings_and_drill_as_the_directory(pve: Path, options: dict[str, str]) -> None:
    file = write_zip(pve, **options)

    assert codes(check(file)) == [NOT_CHECKED]
    assert recoveries(file) == RECOVERIES


def test_zip_file_with_a_link_in_place_of_a_configuration_file_is_refused(pve: Path) -> None:
    (pve / "jobs.cfg").unlink()
    (pve / "jobs.cfg").symlink_to("priv/shadow.cfg")

    with pytest.raises(UsageError, match="is a link"):
        offline.load(write_zip(pve))


def test_zip_file_with_a_path_outside_the_archive_is_refused(pve: Path) -> None:
    with pytest.raises(UsageError, match="invalid path"):
        offline.load(write_zip(pve, prefix="../"))


def test_encrypted_zip_file_is_refused(pve: Path) -> None:
    file = write_zip(pve)
    overwrite(file, file.read_bytes().index(b"PK\x01\x02") + 8, b"\x01")

    with pytest.raises(UsageError, match="is encrypted"):
        offline.load(file)


def packed(directory: Path, kind: str) -> Path:
    return Path(shutil.make_archive(str(directory.parent / "packed"), kind, directory.parent, directory.name))


@pytest.mark.parametrize(
    "given",
    [
        pytest.param(lambda file: file, id="file"),
        pytest.param(lambda file: file.parent, id="directory"),
        pytest.param(lambda file: file.parents[3], id="mounted disk"),
        pytest.param(lambda file: packed(file.parent, "gztar"), id="tar"),
        pytest.param(lambda file: packed(file.parent, "zip"), id="zip"),
    ],
)
def test_database_is_read_with_its_write_ahead_log(pve: Path, given: Callable[[Path], Path]) -> None:
    assert owners(given(write_database(pve, MOVE_103))) == {100: "pve01", 101: "pve02", 102: "pve03", 103: "pve01"}


def test_database_gives_the_same_findings_and_drill_as_the_directory(pve: Path) -> None:
    file = write_database(pve)

    assert codes(check(file)) == [NOT_CHECKED]
    assert "config.db" not in caveats(file)
    assert recoveries(file) == RECOVERIES


def test_report_says_that_a_database_without_its_log_may_be_outdated(pve: Path) -> None:
    file = write_database(pve, MOVE_103)
    file.with_name("config.db-wal").unlink()

    assert owners(file)[103] == "pve03"
    assert "if the node has a config.db-wal" in caveats(file)


def test_report_names_the_changes_that_a_damaged_log_has_lost(pve: Path) -> None:
    file = write_database(pve, MOVE_103, "DELETE FROM tree WHERE name = '102.conf'")
    overwrite(file.with_name("config.db-wal"), 100, b"damage")

    assert owners(file)[103] == owners(file)[102] == "pve03"
    assert "config.db-wal is damaged" in caveats(file)


def test_reading_a_database_writes_nothing_and_keeps_no_secret(pve: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = write_database(pve, MOVE_103)
    before = {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in file.parent.iterdir()}
    monkeypatch.setattr("tempfile.tempdir", str(pve / "missing"))

    saved = saved_files.read_saved_files(file, FileFormat.DATABASE)

    assert {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in file.parent.iterdir()} == before
    assert [name for name, entry in saved.files.items() if "priv" in name or entry.data == SECRET.encode()] == []
    assert SECRET not in repr(offline.load(file)) + repr(check(file))


def test_database_of_a_standalone_host_belongs_to_the_node_that_wrote_last(pve: Path) -> None:
    (pve / "corosync.conf").unlink()
    heartbeat = "UPDATE tree SET version = 999 WHERE parent = (SELECT inode FROM tree WHERE name = 'pve02')"

    assert check(write_database(pve, heartbeat)).here == "pve02"


@pytest.mark.parametrize(
    ("change", "vmids", "caveat"),
    [
        ("UPDATE tree SET parent = inode WHERE name = 'lxc'", [100, 101, 103], "102.conf is not reachable"),
        ("DELETE FROM tree WHERE name = 'pve01'", [101, 102, 103], "qemu-server is missing"),
        (
            "INSERT INTO tree SELECT 900, parent, 900, 1, mtime, 8, name, data FROM tree WHERE name = '100.conf'",
            [100, 101, 102, 103],
            "2 entries have this name",
        ),
    ],
)
def test_inconsistent_database_is_read_and_its_defect_is_named(
    pve: Path, change: str, vmids: list[int], caveat: str
) -> None:
    file = write_database(pve, change)

    assert sorted(owners(file)) == vmids
    assert caveat in caveats(file)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        (["DELETE FROM tree"], "is an empty database"),
        (["ALTER TABLE tree RENAME TO other"], "not the config.db of pmxcfs"),
        (["ALTER TABLE tree RENAME TO t", "CREATE VIEW tree AS SELECT * FROM t"], "not the config.db of pmxcfs"),
        (["UPDATE tree SET parent = inode - 1, type = 4 WHERE inode > 2"], "nested more than 16 levels"),
        (["UPDATE tree SET name = printf('%300s', 'x') WHERE inode = 2"], "more than 255 characters"),
    ],
)
def test_database_with_unusable_content_is_refused(pve: Path, changes: list[str], reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        offline.load(write_database(pve, *changes))


@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda file: os.truncate(file, file.stat().st_size - 1), "the database is truncated"),
        (lambda file: overwrite(file, 0, bytes(100)), "no valid SQLite header"),
        (lambda file: overwrite(file, 28, b"\xff" * 4), "impossible size"),
        (lambda file: overwrite(file, 8192, bytes(4096)), "is a damaged database"),
    ],
)
def test_damaged_database_is_refused(pve: Path, damage: Callable[[Path], object], reason: str) -> None:
    damage(file := write_database(pve))

    with pytest.raises(UsageError, match=reason):
        offline.load(file)


@pytest.mark.parametrize("limit", ["MAX_FILES", "MAX_CONFIGS", "MAX_UNPACKED"])
def test_database_above_a_limit_is_refused(pve: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(file_limits, limit, 10)

    with pytest.raises(UsageError, match="exceeds the limit"):
        offline.load(write_database(pve))


@pytest.mark.slow
@pytest.mark.parametrize("write", [write_zip, write_database, lambda pve: packed(pve, "gztar")])
def test_file_with_random_damage_is_read_or_refused_without_a_crash(pve: Path, write: Callable[[Path], Path]) -> None:
    file, chance, refusals = write(pve), random.Random(1), 0
    intact = file.read_bytes()
    for _ in range(150):
        file.write_bytes(intact)
        overwrite(file, chance.randrange(len(intact)), chance.randbytes(8))
        try:
            offline.load(file)
        except UsageError:
            refusals += 1

    assert refusals


@pytest.mark.parametrize("kind", ["tar", "gztar", "bztar", "xztar", "zip"])
def test_truncated_archive_is_refused(pve: Path, kind: str) -> None:
    file = packed(pve, kind)
    os.truncate(file, file.stat().st_size // 2)

    with pytest.raises(UsageError, match="the archive is truncated"):
        offline.load(file)


@pytest.mark.parametrize(
    ("name", "content", "reason"),
    [
        ("pve.tar.zst", b"\x28\xb5\x2f\xfd\x04", "compressed with zstd"),
        ("pve.7z", b"7z\xbc\xaf\x27\x1c", "7z archive"),
        ("pve.tgz", b"", "is an empty file"),
        ("config.db.gz", gzip.compress(b"SQLite format 3\0" * 64), "not a tar archive"),
        ("config.db.bz2", bz2.compress(b"SQLite format 3\0"), "not a tar archive"),
        ("config.db.xz", lzma.compress(b"SQLite format 3\0"), "not a tar archive"),
        ("config.db-wal", b"\x37\x7f\x06\x82", "only the write-ahead log"),
        ("storage.cfg", b"dir: local\n", "single configuration file"),
        ("pve.zip", b"PK\x05\x06" + bytes(18), "is an empty archive"),
        ("notes", b"text", "unknown format"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_each_wrong_file_has_its_own_message(tmp_path: Path, name: str, content: bytes, reason: str) -> None:
    (tmp_path / name).write_bytes(content)

    with pytest.raises(UsageError, match=reason):
        offline.load(tmp_path / name)


def test_error_for_an_empty_directory_leads_to_the_database(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is an empty directory") as raised:
        offline.load(tmp_path)

    assert "/var/lib/pve-cluster" in raised.value.hint


def test_pipe_is_refused_without_waiting_for_a_writer(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")

    with pytest.raises(UsageError, match="is a pipe or a device"):
        offline.load(tmp_path / "pipe")


def test_disk_image_is_refused_by_its_first_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (image := tmp_path / "zeros.img").touch()
    os.truncate(image, 3 << 30)
    monkeypatch.delattr(tarfile, "open")

    with pytest.raises(UsageError, match="unknown format"):
        offline.load(image)
