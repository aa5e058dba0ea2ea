"""An encrypted download is refused if it was modified, and its authentication cannot be removed unnoticed."""

from __future__ import annotations

import gzip
import random
import shutil
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.recovery.backup import encryption
from pvefleet.features.recovery.backup.command import backup
from pvefleet.features.recovery.backup.open_command import open_backup, passphrase_source
from tests.support.config_backups import create_node_files, fleet_of

pytestmark = pytest.mark.slow

RELEASED = Path(__file__).parents[3] / "fixtures/released"
PASSPHRASE = b"correct horse"


def passphrase() -> bytes:
    return PASSPHRASE


def by_hand(file: Path, program: str = "cat") -> subprocess.CompletedProcess[bytes]:
    command = f"{encryption.DECRYPT} -pass 'pass:{PASSPHRASE.decode()}' <{file} | {program}"
    return subprocess.run(["bash", "-o", "pipefail", "-c", command], capture_output=True, check=True)


@pytest.fixture(scope="module")
def download(tmp_path_factory: pytest.TempPathFactory) -> Path:
    site = tmp_path_factory.mktemp("site")
    for node in ("pve01", "pve02"):
        create_node_files(site / node)
    (site / "passphrase").write_bytes(PASSPHRASE)
    fleet = fleet_of(site, "pve01", "pve02")
    report = backup(fleet, to=str(site / "to"), with_secrets=True, passphrase_file=str(site / "passphrase"))
    return Path(report.nodes[0].fetched)


def test_authenticated_download_opens_without_a_note(download: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert open_backup(str(download.parent), passphrase).database
    assert capsys.readouterr().err == ""


def test_authenticated_download_is_unpacked_by_openssl_and_tar_without_a_warning(download: Path) -> None:
    result = by_hand(download, "tar -tz")

    assert (b"/config.db\n" in result.stdout, result.stderr) == (True, b"")


def test_every_modification_of_an_encrypted_file_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encryption, "_ROUNDS", 1)
    monkeypatch.setattr(encryption, "_CIPHER", tuple(word.replace("600000", "1") for word in encryption._CIPHER))
    content = random.Random(1).randbytes(60)
    data, other = (encryption.encrypt(gzip.compress(content), PASSPHRASE) for _ in range(2))
    blocks = range(16, len(data), 16)
    modified = [data[:at] + bytes((data[at] ^ 1,)) + data[at + 1 :] for at in range(8, len(data), 3)]
    modified += [data[:at] for at in blocks[1:]] + [data[:at] + data[at + 16 :] for at in blocks]
    modified += [data[:at] + other[at:] for at in blocks] + [data + b"x", data + data[-16:]]

    plain, is_authenticated = encryption.decrypt(data, PASSPHRASE, "FILE")
    assert (gzip.decompress(plain[: -plain[-1]]), is_authenticated) == (content, True)
    for candidate in modified:
        with pytest.raises(UsageError, match=r"authentication failed|the start of the file is damaged"):
            encryption.decrypt(candidate, PASSPHRASE, "FILE")


def test_unencrypted_file_with_the_name_of_an_encrypted_one_is_refused(download: Path, tmp_path: Path) -> None:
    (file := tmp_path / download.name).write_bytes(by_hand(download).stdout)

    with pytest.raises(UsageError, match="is not encrypted"):
        open_backup(str(file), passphrase)


def test_unauthenticated_file_among_authenticated_ones_is_refused(download: Path, tmp_path: Path) -> None:
    run = shutil.copytree(download.parent, tmp_path / "run")
    (run / "pve00.tar.gz").write_bytes(by_hand(download).stdout)

    with pytest.raises(UsageError, match=r"pve00\.tar\.gz: it is not authenticated") as raised:
        open_backup(str(run), passphrase)

    assert raised.value.hint.endswith(".tar.gz.enc")


def test_file_that_was_decrypted_by_hand_opens_with_a_note(
    download: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (file := tmp_path / "pve01.tar.gz").write_bytes(by_hand(download).stdout)

    assert open_backup(str(file), passphrase) == open_backup(str(download), passphrase)
    assert capsys.readouterr().err.count("is not authenticated") == 1


def test_encrypted_download_of_an_earlier_release_opens_with_a_note(capsys: pytest.CaptureFixture[str]) -> None:
    secret = passphrase_source(interactive=False, file=str(RELEASED / "0aa8ecf2/passphrase"))

    assert open_backup(str(RELEASED / "0aa8ecf2/pve01.tar.gz.enc"), secret).node == "pve01"
    assert "is not authenticated" in capsys.readouterr().err


def test_encrypted_download_without_openssl_is_refused_before_a_backup_is_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "which", lambda *_args, **_options: None)

    with pytest.raises(UsageError, match="require the openssl program"):
        backup(fleet_of(tmp_path, "pve01"), to=str(tmp_path / "to"), with_secrets=True)
    assert not (tmp_path / "to").exists()
