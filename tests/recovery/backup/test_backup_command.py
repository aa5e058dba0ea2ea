"""cluster.backup --to: what leaves the nodes, and what it takes to read it."""

from __future__ import annotations

import io
import resource
import subprocess
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.paths import project_root
from pvefleet.recovery.backup.command import backup
from tests.support.disk import SECRET, fill
from tests.support.scenarios.backup_command import Disk

PASSPHRASE = "correct horse"


def contents(archive: bytes) -> bytes:
    """All that stands in an archive's files."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as made:
        return b"".join(file.read() for one in made if (file := made.extractfile(one)))


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    """Two nodes; the second has no database."""
    store = fill(tmp_path / "pve01")
    (tmp_path / "pve02/var/lib").mkdir(parents=True)
    names = ("pve01", "pve02")
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in names)
    nodes = tuple(Disk(name, tmp_path / name) for name in names)
    yield Fleet(Environment({}, False), "lab", entries, entries, nodes, Policy())
    store.close()


def names(archive: bytes) -> set[str]:
    """The files in an archive, without the backup's name."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as made:
        return {one.name.partition("/")[2] for one in made if one.isfile()}


def test_what_is_fetched_has_no_key_in_it(fleet: Fleet, tmp_path: Path) -> None:
    report = backup(fleet, to=str(tmp_path / "here"), with_secrets=False)

    fetched = Path(report.nodes[0].fetched)
    assert {"etc/pve/storage.cfg", "etc/network/interfaces", "RESTORE", "manifest.json"} <= names(fetched.read_bytes())
    assert SECRET not in contents(fetched.read_bytes())
    assert (fetched.stat().st_mode & 0o777, fetched.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.slow
def test_with_secrets_it_takes_openssl_and_the_passphrase(
    fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{PASSPHRASE}\n"))

    report = backup(fleet, to=str(tmp_path / "here"), with_secrets=True)

    data = Path(report.nodes[0].fetched).read_bytes()
    decrypt = [*report.encrypted.split(), "-pass", f"pass:{PASSPHRASE}"]
    made = subprocess.run(decrypt, input=data, capture_output=True, check=True).stdout
    assert {"config.db", "etc/corosync/authkey", "etc/pve/priv/shadow.cfg"} <= names(made)
    assert SECRET in contents(made)


def test_a_disk_that_is_full_keeps_no_piece_of_an_archive(fleet: Fleet, tmp_path: Path) -> None:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)

    class Fetched(Disk):
        """After its tar, files of this process cannot grow any more."""

        def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
            result = super().run(argv, timeout=timeout, stdin=stdin)
            if argv[0] == "tar":
                resource.setrlimit(resource.RLIMIT_FSIZE, (100, before[1]))
            return result

    fleet = replace(fleet, nodes=(Fetched("pve01", tmp_path / "pve01"), fleet.nodes[1]))
    try:
        report = backup(fleet, to=str(tmp_path / "here"), with_secrets=False)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)

    row = report.nodes[0]
    assert row.path
    assert row.error == f"cannot write {tmp_path / 'here' / report.name / 'pve01.tar.gz'}: File too large"
    assert list((tmp_path / "here" / report.name).iterdir()) == []
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_a_node_without_one_is_named(fleet: Fleet) -> None:
    report = backup(fleet, to="", with_secrets=False)

    assert [bool(row.path) for row in report.nodes] == [True, False]
    assert "unable to open database file" in report.nodes[1].error
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_nothing_is_written_into_the_checkout(fleet: Fleet) -> None:
    with pytest.raises(UsageError, match="inside the pvefleet source directory"):
        backup(fleet, to=str(project_root() / "backups"), with_secrets=False)


def test_without_a_passphrase_nothing_is_begun(fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))

    with pytest.raises(Refused, match="passphrase is empty"):
        backup(fleet, to=str(tmp_path / "here"), with_secrets=True)
    assert not (tmp_path / "here").exists()
