"""One downloaded file restores every node, and a file that cannot be used gives one clear error."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import shutil
import subprocess
import tarfile
import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.fingerprint import UNKNOWN_FINGERPRINT
from pvefleet.facts.replay import file_limits, offline
from pvefleet.features.recovery.backup import encryption
from pvefleet.features.recovery.backup.archive import read_archive
from pvefleet.features.recovery.backup.command import backup
from pvefleet.features.recovery.backup.contents import INTERFACES, BackupFile, HostFiles, Nic
from pvefleet.features.recovery.backup.open_command import open_backup, passphrase_source
from pvefleet.features.recovery.backup.report import BackupReport
from tests.support.config_backups import PBS_KEY, create_node_files, fleet_of
from tests.support.node_files import SECRET, STORAGE_CFG
from tests.support.report_output import present

RELEASED = Path(__file__).parents[3] / "fixtures/released"
HOST_KEY = "etc/ssh/ssh_host_ed25519_key"


def passphrase() -> bytes:
    return b"correct horse"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """pve01 and pve02 form a cluster, in which pve02 has the newer database. pve09 belongs to another cluster."""
    directory = tmp_path_factory.mktemp("site")
    create_node_files(directory / "pve01")
    create_node_files(directory / "pve02", extra=("user.cfg",))
    create_node_files(directory / "pve09", authkey=b"another key", extra=("user.cfg", "jobs.cfg"))
    (directory / "passphrase").write_bytes(passphrase() + b"\r\n")
    return directory


@pytest.fixture(scope="module")
def plain(site: Path) -> BackupReport:
    report = backup(fleet_of(site, "pve01", "pve02", "pve09"), to=str(site / "plain"), with_secrets=False)
    assert not (site / "pve01/var/lib/pvefleet/exported-keys").exists()
    return report


@pytest.fixture(scope="module")
def encrypted(site: Path, plain: BackupReport) -> Path:
    fleet = fleet_of(site, "pve01", "pve02")
    report = backup(fleet, to=str(site / "secret"), with_secrets=False, passphrase_file=str(site / "passphrase"))
    assert report.exit_code is ExitCode.OK, report
    return Path(report.nodes[0].fetched)


@pytest.mark.slow
def test_one_encrypted_cluster_backup_file_has_the_host_files_and_secrets_of_every_node(encrypted: Path) -> None:
    opened = open_backup(str(encrypted), passphrase)

    assert (opened.node, sorted(opened.hosts), opened.missing_secrets_of("pve02")) == ("pve01", ["pve01", "pve02"], ())
    assert opened.database is not None
    assert opened.pve_files["priv/storage/pbs.enc"] == PBS_KEY
    assert opened.fingerprint.authkey == hashlib.sha256(SECRET).hexdigest()
    peer = opened.hosts["pve02"]
    assert peer.files[HOST_KEY] == BackupFile(SECRET + b"pve02", 0o600)
    assert {"etc/fstab", "usr/local/lib/systemd/network/50-pve-nic0.link", "layout/mounts.txt"} <= peer.files.keys()
    assert (peer.links, peer.has_host_settings) == ({"etc/modules": "/etc/pve/modules"}, True)
    assert SECRET.decode() not in repr(opened)


@pytest.mark.slow
def test_backup_download_with_secrets_records_the_export_of_the_pbs_key_on_each_node(
    site: Path, encrypted: Path
) -> None:
    for node in ("pve01", "pve02"):
        record = (site / node / "var/lib/pvefleet/exported-keys").read_text()
        assert record == f"{hashlib.sha256(PBS_KEY).hexdigest()} pbs\n"


@pytest.mark.slow
def test_backup_download_to_a_nodes_own_disk_is_not_recorded_as_a_key_export(site: Path, tmp_path: Path) -> None:
    fleet = replace(fleet_of(site, "pve09"), origin_node="pve09")

    report = backup(fleet, to=str(tmp_path), with_secrets=True, passphrase_file=str(site / "passphrase"))

    assert "still only on this cluster's disks" in report.notes[0]
    assert not (site / "pve09/var/lib/pvefleet/exported-keys").exists()


def test_backup_without_secrets_lists_the_secrets_that_a_restore_will_lack(plain: BackupReport) -> None:
    file = Path(plain.nodes[0].fetched)
    opened = open_backup(str(file), passphrase)
    present(plain, as_json=False, out=(out := io.StringIO()), width=400)

    assert SECRET not in gzip.decompress(file.read_bytes())
    assert set(opened.missing_secrets_of("pve02")) >= {
        *("config.db", "etc/corosync/authkey", "etc/pve/priv/storage/pbs.enc", HOST_KEY),
        "etc/systemd/network/wg0.netdev",
    }
    assert "the corosync key, the encryption keys of backup storages, SSH host keys" in out.getvalue()


def test_backup_file_includes_no_peers_from_another_cluster(plain: BackupReport) -> None:
    assert [row.peers for row in plain.nodes] == [("pve02",), ("pve01",), ()]


def test_opening_a_backup_directory_selects_the_newest_database_of_the_nodes_cluster(plain: BackupReport) -> None:
    file = Path(plain.nodes[0].fetched)

    assert open_backup(str(file), passphrase).nodes_with_newer_database == ("pve02",)
    assert plain.notes == ("The file of pve01 has an outdated /etc/pve. Keep the file of pve02 instead.",)
    assert open_backup(str(file.parent), passphrase, node="pve01").node == "pve02"
    assert list(open_backup(str(file.parent), passphrase, node="pve09").hosts) == ["pve09"]
    with pytest.raises(UsageError, match="is not a backup") as raised:
        open_backup(str(file.parent.parent), passphrase)
    assert str(file.parent) in raised.value.hint


@pytest.mark.slow
def test_peer_database_with_only_a_newer_ha_status_does_not_make_a_cluster_backup_outdated(tmp_path: Path) -> None:
    create_node_files(tmp_path / "pve01")
    create_node_files(tmp_path / "pve02", extra=("ha/manager_status",))

    own, peer = backup(fleet_of(tmp_path, "pve01", "pve02"), to=str(tmp_path / "to"), with_secrets=False).nodes

    assert peer.database_version > own.database_version
    assert open_backup(own.fetched, passphrase).nodes_with_newer_database == ()


@pytest.mark.slow
def test_backup_includes_the_job_files_of_pve_zsync_and_sanoid(tmp_path: Path) -> None:
    jobs = ("etc/cron.d/pve-zsync", "etc/sanoid/sanoid.conf")
    create_node_files(tmp_path / "pve01")
    for path in jobs:
        (tmp_path / "pve01" / path).parent.mkdir()
        (tmp_path / "pve01" / path).write_text(path)

    report = backup(fleet_of(tmp_path, "pve01"), to="", with_secrets=False)

    files = open_backup(f"{tmp_path}/pve01{report.nodes[0].path}", passphrase).hosts["pve01"].files
    assert tuple(files[path].data.decode() for path in jobs) == jobs


def test_offline_reports_can_load_a_backup_that_includes_peers(plain: BackupReport) -> None:
    assert offline.load(Path(plain.nodes[0].fetched))[2] == "backup of pve01"


@pytest.mark.slow
def test_wrong_passphrase_and_truncated_backup_give_different_errors(encrypted: Path, tmp_path: Path) -> None:
    (tmp_path / "cut").write_bytes(encrypted.read_bytes()[:-101])

    with pytest.raises(UsageError, match="wrong passphrase"):
        open_backup(str(encrypted), lambda: b"wrong")
    with pytest.raises(UsageError, match="the file is truncated"):
        open_backup(str(tmp_path / "cut"), passphrase)


def test_backup_archive_is_refused_wherever_it_is_truncated(plain: BackupReport) -> None:
    data = Path(plain.nodes[0].fetched).read_bytes()

    for length in (*range(0, len(data), len(data) // 20), len(data) - 1):
        with pytest.raises(UsageError, match="truncated"):
            read_archive(data[:length], "FILE")


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("echo x >>peers/pve02/etc/fstab", "peers/pve02/etc/fstab does not match its checksum"),
        ("rm etc/pve/storage.cfg", "etc/pve/storage.cfg is missing"),
        ("echo x >>etc/network/interfaces", "etc/network/interfaces does not match its checksum"),
        ("rm etc/network/interfaces", "etc/network/interfaces is missing"),
        ("echo [] >manifest.json", "manifest.json is not valid"),
        ('sed -i \'s/"format": 1/"format": 2/\' manifest.json', "created by a newer pvefleet"),
    ],
)
def test_opening_an_unpacked_backup_fails_if_a_file_or_the_manifest_is_changed_missing_or_too_new(
    plain: BackupReport, tmp_path: Path, command: str, error: str
) -> None:
    subprocess.run(["tar", "-xzf", plain.nodes[0].fetched, "--strip-components=1"], cwd=tmp_path, check=True)
    assert open_backup(str(tmp_path), passphrase).pve_files["storage.cfg"] == STORAGE_CFG
    subprocess.run(["/bin/sh", "-c", command], cwd=tmp_path, check=True)

    with pytest.raises(UsageError, match=error):
        open_backup(str(tmp_path), passphrase)


@pytest.mark.parametrize("release", ["3c29f6f", "82c1e515"])
def test_cluster_backup_made_by_an_earlier_pvefleet_release_can_be_opened(release: str, tmp_path: Path) -> None:
    file = shutil.make_archive(str(tmp_path / "pve02"), "gztar", RELEASED / release, "backup")

    opened = open_backup(file, passphrase)

    assert (opened.made_at, opened.database_version) == ("2026-11-21T03:21:04Z", 8)
    assert (opened.hosts["pve02"].has_host_settings, opened.hosts["pve02"].nics) == (False, None)


def test_download_of_an_earlier_release_without_a_guest_configuration_is_damaged(tmp_path: Path) -> None:
    (file,) = RELEASED.glob("0aa8ecf2/downloads/*/pve01.tar.gz")
    subprocess.run(["tar", "-xzf", file, "--strip-components=1"], cwd=tmp_path, check=True)
    assert "config.db" in open_backup(str(tmp_path), passphrase).missing_secrets
    (tmp_path / "etc/pve/nodes/pve01/qemu-server/100.conf").unlink()

    with pytest.raises(UsageError, match=r"100\.conf is missing"):
        open_backup(str(tmp_path), passphrase)


@pytest.mark.slow
def test_downloaded_backup_that_fails_verification_is_deleted(
    site: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "pvefleet.features.recovery.backup.store_command.encrypt", lambda data, _key: encryption.encrypt(data, b"other")
    )

    report = backup(
        fleet_of(site, "pve09"), to=str(tmp_path), with_secrets=True, passphrase_file=str(site / "passphrase")
    )

    assert "failed verification" in report.nodes[0].error
    assert (report.exit_code, list((tmp_path / report.name).iterdir())) == (ExitCode.STOPPED_MIDWAY, [])
    assert not (site / "pve09/var/lib/pvefleet/exported-keys").exists()


@pytest.mark.parametrize("content", [b"", b"\nsecond line", "word".encode("utf-16"), b"x" * 2000])
def test_passphrase_file_that_is_empty_too_long_or_utf16_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "file").write_bytes(content)

    with pytest.raises(UsageError, match="passphrase file"):
        passphrase_source(interactive=False, file=str(tmp_path / "file"))()


def test_backup_reports_the_permanent_mac_address_of_a_bond_member() -> None:
    entry = {"ifname": "nic1", "link_type": "ether", "address": "aa:00", "permaddr": "AA:01", "master": "bond0"}
    files = {INTERFACES: BackupFile(json.dumps([{"ifname": "lo", "link_type": "loopback"}, entry]).encode())}

    host = HostFiles("pve01", "", UNKNOWN_FINGERPRINT, 1, files, {}, (), {}, True)

    assert host.nics == (Nic("nic1", "aa:01", master="bond0"),)


def test_opening_a_backup_directory_ignores_hidden_macos_metadata_files(plain: BackupReport, tmp_path: Path) -> None:
    run = shutil.copytree(Path(plain.nodes[0].fetched).parent, tmp_path / "run")
    (run / "._pve01.tar.gz").write_bytes(b"\0\5\26\7 Mac OS X")

    assert open_backup(str(run), passphrase, node="pve01").node == "pve02"


def test_error_for_a_truncated_backup_suggests_an_intact_file_of_the_same_run(
    plain: BackupReport, tmp_path: Path
) -> None:
    run = shutil.copytree(Path(plain.nodes[0].fetched).parent, tmp_path / "run")
    (run / "pve01.tar.gz").write_bytes((run / "pve01.tar.gz").read_bytes()[:-99])

    with pytest.raises(UsageError, match="truncated") as raised:
        open_backup(str(run), passphrase, node="pve01")

    assert "pve01" in open_backup(raised.value.hint.rpartition(" ")[2], passphrase).hosts


def test_error_for_an_uncompressed_backup_gives_the_command_that_compresses_it(
    plain: BackupReport, tmp_path: Path
) -> None:
    (file := tmp_path / "pve01.tar").write_bytes(gzip.decompress(Path(plain.nodes[0].fetched).read_bytes()))

    with pytest.raises(UsageError, match="is not compressed") as raised:
        open_backup(str(file), passphrase)

    subprocess.run(raised.value.hint.partition(": ")[2].split(), check=True)
    assert open_backup(f"{file}.gz", passphrase).node == "pve01"


@pytest.mark.slow
def test_offline_mode_refuses_an_encrypted_backup_and_says_why(encrypted: Path) -> None:
    with pytest.raises(UsageError, match="is encrypted"):
        offline.load(encrypted)


@pytest.mark.slow
def test_opening_a_backup_uses_little_memory_even_if_it_exceeds_the_size_limit(
    plain: BackupReport, tmp_path: Path
) -> None:
    with gzip.open(tmp_path / "zeros.tar.gz", "wb", compresslevel=1) as zeros:
        zeros.writelines(bytes(1_000_000) for _ in range(301))
    tracemalloc.start()
    try:
        open_backup(plain.nodes[0].fetched, passphrase)
        with pytest.raises(UsageError, match="exceeds the limit of 300 MB"):
            open_backup(str(tmp_path / "zeros.tar.gz"), passphrase)
        assert tracemalloc.get_traced_memory()[1] < 20_000_000
    finally:
        tracemalloc.stop()


def test_reading_a_backup_archive_with_too_many_files_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_limits, "MAX_FILES", 10)

    with pytest.raises(UsageError, match="exceeds the limit of 10 files"):
        read_archive(gzip.compress(tarfile.TarInfo("backup/empty").tobuf() * 11), "FILE")
