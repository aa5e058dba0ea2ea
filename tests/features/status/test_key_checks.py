"""``cluster.check`` warns while the key of an encrypted backup storage exists only in the cluster."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

import pytest

from pvefleet.features.status.sources.backup_keys import BACKUP_KEYS
from tests.support.backup_scenarios import backup_checker, encrypt, make_backed_up_world


@pytest.mark.parametrize(
    ("exported", "problems"),
    [("", ["has never been exported"]), ("b", ["has changed since it was last exported"]), ("a", [])],
)
def test_only_an_export_of_the_current_backup_encryption_key_clears_the_warning(
    exported: str, problems: list[str]
) -> None:
    world = make_backed_up_world()
    encrypt(world, "pbs", "a", exported)

    messages = [finding.message for finding in backup_checker()(world) if finding.code == "BKP-W-0010"]

    assert messages == [f"the encryption key of backup storage pbs {problem}" for problem in problems]


def test_the_backup_keys_source_prints_digests_and_fails_without_pmxcfs(tmp_path: Path) -> None:
    def read() -> tuple[int, str]:
        script = BACKUP_KEYS.sources[0].shell.replace("/etc/pve", str(tmp_path))
        script = script.replace("/var/lib/pvefleet", str(tmp_path))
        result = subprocess.run(["/bin/sh", "-c", script], capture_output=True, text=True, check=False)
        return result.returncode, result.stdout

    assert read() == (3, "")
    (tmp_path / "priv").mkdir()
    assert read() == (0, "")
    (tmp_path / "priv/storage").mkdir()
    (tmp_path / "priv/storage/pbs.pw").write_text("password")
    assert read() == (0, "")
    (tmp_path / "priv/storage/pbs.enc").write_text("key")
    (tmp_path / "exported-keys").write_text("abc pbs\n")
    assert read() == (0, f"exported abc pbs\n{hashlib.sha256(b'key').hexdigest()}  pbs.enc\n")
