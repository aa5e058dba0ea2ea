"""A stage of a node restore is recorded only after its files would survive a power loss."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from pvefleet.features.recovery.node_restore.node_program import DIRECTORY, Restore

DATABASE, INTERFACES = "var/lib/pve-cluster/config.db", "etc/network/interfaces"
RESTORED = ("cmVzdG9yZWQ=", 0o644)


@pytest.fixture
def restore(tmp_path: Path) -> Restore:
    for path in (DATABASE, INTERFACES, f"{INTERFACES}.new"):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text("fresh")
    restore = Restore(tmp_path, lambda *_: (0, ""))
    restore.state.update(attempt="first", login_keys=[])
    return restore


@pytest.fixture
def synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, list[str]]]:
    """The path of each synced directory, with the names that it had at that moment."""
    directories: list[tuple[str, list[str]]] = []

    def fsync(descriptor: int) -> None:
        path = Path(f"/proc/self/fd/{descriptor}").resolve()
        if path.is_dir():
            directories.append((str(path.relative_to(tmp_path)), sorted(entry.name for entry in path.iterdir())))

    monkeypatch.setattr(os, "fsync", fsync)
    return directories


def test_node_restore_syncs_the_saved_old_file_then_the_new_file_then_its_state_record(
    restore: Restore, synced
) -> None:
    restore.payload.update(files={INTERFACES: RESTORED}, review={})

    restore.files()

    directories = [directory for directory, _ in synced]
    new_directories = [str(path) for path in Path(f"{DIRECTORY}/replaced/first/{INTERFACES}").parents]
    assert set(new_directories) <= set(directories[: directories.index("etc/network")])
    assert directories.index("etc/network") < synced.index((DIRECTORY, ["replaced", "state.json"]))


def test_node_restore_syncs_the_removal_of_the_fallback_interfaces_file_when_the_network_is_confirmed(
    restore: Restore, synced
) -> None:
    restore.payload.update(network={})

    restore.keep_network()

    assert synced[0] == ("etc/network", ["interfaces"])


def test_node_restore_syncs_the_rebuilt_database_before_its_state_record(restore: Restore, synced, monkeypatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "pve02")
    restore.payload.update(name="pve02", hosts={}, corosync={}, pve={"priv": None}, keep_own=[], version=9, now=1)

    restore._replace_identity()

    record = synced.index((DIRECTORY, ["replaced", "state.json"]))
    assert synced[record - 1] == ("var/lib/pve-cluster", ["config.db"])


def test_node_restore_writes_a_file_in_etc_pve_without_syncing_its_directory_or_setting_its_mode(
    restore: Restore, synced
) -> None:
    restore._write("etc/pve/storage.cfg", b"restored", 0o644)

    assert (synced, (restore.root / "etc/pve/storage.cfg").stat().st_mode & 0o777) == ([], 0o600)
