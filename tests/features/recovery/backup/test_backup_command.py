"""``cluster.backup --to``: what a downloaded backup contains, how to decrypt it, and how a download fails."""

from __future__ import annotations

import io
import resource
import subprocess
import tarfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.core.node import CommandResult
from pvefleet.features.recovery.backup.archive import GZIP_MAGIC
from pvefleet.features.recovery.backup.command import backup
from pvefleet.transport.environment import Environment
from pvefleet.transport.paths import project_root
from tests.support.node_files import SECRET, populate_node_root
from tests.support.scenarios.backup_command import DirectoryNode

PASSPHRASE = "correct horse"


def contents(archive: bytes) -> bytes:
    """Return the concatenated contents of all files in an archive."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return b"".join(file.read() for member in tar if (file := tar.extractfile(member)))


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    """Yield a fleet of two nodes, of which pve02 has no config.db."""
    store = populate_node_root(tmp_path / "pve01")
    (tmp_path / "pve02/var/lib").mkdir(parents=True)
    names = ("pve01", "pve02")
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in names)
    nodes = tuple(DirectoryNode(name, tmp_path / name) for name in names)
    yield Fleet(Environment({}, False), "lab", entries, entries, nodes, Policy())
    store.close()


def names(archive: bytes) -> set[str]:
    """Return the paths of the files in an archive, without the top-level directory."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name.partition("/")[2] for member in tar if member.isfile()}


@pytest.mark.slow
def test_downloaded_backup_contains_no_secrets_and_is_readable_only_by_its_owner(fleet: Fleet, tmp_path: Path) -> None:
    report = backup(fleet, to=str(tmp_path / "here"), with_secrets=False)

    fetched = Path(report.nodes[0].fetched)
    assert {"etc/pve/storage.cfg", "etc/network/interfaces", "RESTORE", "manifest.json"} <= names(fetched.read_bytes())
    assert SECRET not in contents(fetched.read_bytes())
    assert (fetched.stat().st_mode & 0o777, fetched.parent.stat().st_mode & 0o777) == (0o600, 0o700)


@pytest.mark.slow
def test_backup_with_secrets_can_be_decrypted_with_openssl_and_the_passphrase(
    fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{PASSPHRASE}\n"))

    report = backup(fleet, to=str(tmp_path / "here"), with_secrets=True)

    data = Path(report.nodes[0].fetched).read_bytes()
    decrypt = [*report.encrypted.split(), "-pass", f"pass:{PASSPHRASE}"]
    decrypted = subprocess.run(decrypt, input=data, capture_output=True, check=True).stdout
    assert {"config.db", "etc/corosync/authkey", "etc/pve/priv/shadow.cfg"} <= names(decrypted)
    assert SECRET in contents(decrypted)


@pytest.mark.slow
def test_backup_download_to_a_full_disk_leaves_no_partial_archive(fleet: Fleet, tmp_path: Path) -> None:
    before = resource.getrlimit(resource.RLIMIT_FSIZE)

    class Fetched(DirectoryNode):
        """A node that limits the file size of this process after the download, to simulate a full local disk."""

        def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
            result = super().run(argv, timeout=timeout, stdin=stdin)
            if result.stdout.startswith(GZIP_MAGIC):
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


@pytest.mark.slow
def test_backup_reports_an_error_for_a_node_without_config_db(fleet: Fleet) -> None:
    report = backup(fleet, to="", with_secrets=False)

    assert [bool(row.path) for row in report.nodes] == [True, False]
    assert "unable to open database file" in report.nodes[1].error
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_backup_refuses_a_target_inside_the_pvefleet_source_directory(fleet: Fleet) -> None:
    with pytest.raises(UsageError, match="inside the pvefleet source directory"):
        backup(fleet, to=str(project_root() / "backups"), with_secrets=False)


def test_backup_with_an_empty_passphrase_is_refused_before_anything_is_downloaded(
    fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))

    with pytest.raises(Refused, match="passphrase is empty"):
        backup(fleet, to=str(tmp_path / "here"), with_secrets=True)
    assert not (tmp_path / "here").exists()
