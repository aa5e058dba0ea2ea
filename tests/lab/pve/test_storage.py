"""Test the storage layer of a lab node: the paths of volumes, and the snapshot support of each storage type."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from lab.pve import copies, storage
from lab.pve.cfs import CommandError
from lab.pve.storage import Storage, Volume
from lab.pve.zfs_plugin import ZfsPlugin

CFG = """\
dir: local
\tpath {top}
\tcontent iso,vztmpl

zfspool: local-zfs
\tpool rpool/data
\tsparse
\tnodes pve01,pve02

nfs: nas
\tpath /mnt/pve/nas
\tdisable
"""


@pytest.fixture
def storages(tmp_path: Path) -> dict[str, Storage]:
    (tmp_path / "storage.cfg").write_text(CFG.format(top=tmp_path / "vz"))
    return storage.read(tmp_path / "storage.cfg")


@pytest.fixture
def zfs(tmp_path: Path) -> ZfsPlugin:
    return ZfsPlugin(tmp_path / "node")


@pytest.mark.parametrize(
    ("volid", "path", "owner"),
    [
        ("local-zfs:vm-100-disk-0", "/dev/zvol/rpool/data/vm-100-disk-0", 100),
        ("local-zfs:subvol-200-disk-0", "/rpool/data/subvol-200-disk-0", 200),
        ("nas:100/vm-100-disk-0.qcow2", "/mnt/pve/nas/images/100/vm-100-disk-0.qcow2", 100),
        ("nas:iso/debian.iso", "/mnt/pve/nas/template/iso/debian.iso", 0),
    ],
)
def test_volume_id_resolves_to_its_path_and_owning_vmid(
    storages: dict[str, Storage], volid: str, path: str, owner: int
) -> None:
    found = storage.volume(volid, storages)
    assert (str(found.path), found.owner) == (path, owner)


def test_storage_availability_and_shared_flag_follow_storage_cfg(storages: dict[str, Storage]) -> None:
    assert [name for name, entry in storages.items() if entry.is_on("pve03")] == ["local"]
    assert [name for name, entry in storages.items() if entry.is_shared] == ["nas"]


@pytest.mark.parametrize(
    ("volid", "expected_error"), [("none:x", "storage 'none' does not exist"), ("x", "unable to parse")]
)
def test_volume_id_that_is_malformed_or_names_an_unknown_storage_is_rejected(
    storages: dict[str, Storage], volid: str, expected_error: str
) -> None:
    with pytest.raises(CommandError, match=expected_error):
        storage.volume(volid, storages)


def test_zfs_storage_reports_newer_snapshots_as_rollback_blockers(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
    disk = storage.volume("local-zfs:vm-100-disk-0", storages)
    storage.allocate(disk, 1 << 30, zfs)
    for name in ("one", "two"):
        storage.take_snapshot(disk, name, zfs)
    assert storage.newer_snapshots(disk, "one", zfs) == ["two"]
    assert storage.newer_snapshots(disk, "two", zfs) == []
    with pytest.raises(CommandError, match="snapshot 'none' does not exist on 'local-zfs:vm-100-disk-0'"):
        storage.newer_snapshots(disk, "none", zfs)
    with pytest.raises(CommandError, match="zfs error: could not find any snapshots to destroy"):
        storage.drop_snapshot(disk, "none", zfs)


def test_qcow2_volume_rolls_back_to_an_older_snapshot(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
    disk = storage.volume("local:100/vm-100-disk-0.qcow2", storages)
    storage.allocate(disk, 1 << 30, zfs)
    for text in ("one", "two"):
        disk.path.write_text(text)
        storage.take_snapshot(disk, text, zfs)
    assert storage.newer_snapshots(disk, "one", zfs) == []
    storage.rollback(disk, "one", zfs)
    assert disk.path.read_text() == "one"
    storage.free(disk, zfs)
    assert list(disk.path.parent.iterdir()) == []


OTHERS = """\
lvmthin: thin
\tvgname pve
\tthinpool data

rbd: ceph
\tpool guests

btrfs: btr
\tpath {top}/btr
"""


@pytest.fixture
def other_storages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Storage]:
    monkeypatch.setattr(copies, "_ROOT", tmp_path / "volumes")
    (tmp_path / "others.cfg").write_text(OTHERS.format(top=tmp_path))
    return storage.read(tmp_path / "others.cfg")


@pytest.mark.parametrize(
    ("volid", "snapshot_file"),
    [
        ("thin:vm-100-disk-0", "snap_vm-100-disk-0_one"),
        ("ceph:vm-100-disk-0", "vm-100-disk-0@one"),
        ("btr:100/vm-100-disk-0.raw", "vm-100-disk-0@one"),
        ("btr:100/subvol-100-disk-0.subvol", "subvol-100-disk-0.subvol@one"),
    ],
)
def test_lvm_thin_rbd_and_btrfs_roll_back_to_any_snapshot_and_keep_the_others(
    other_storages: dict[str, Storage], zfs: ZfsPlugin, volid: str, snapshot_file: str
) -> None:
    disk = storage.volume(volid, other_storages)
    storage.allocate(disk, 1 << 30, zfs)
    data_file = disk.path / "file" if disk.path.is_dir() else disk.path
    for text in ("one", "two"):
        data_file.write_text(text)
        storage.take_snapshot(disk, text, zfs)
    directory = disk.path.parents[1] if disk.path.name == "disk.raw" else disk.path.parent
    assert (disk.can_snapshot, (directory / snapshot_file).exists()) == (True, True)
    assert list(disk.storage.backend.volumes(disk.storage)) == [disk.name]
    assert storage.newer_snapshots(disk, "one", zfs) == []

    for name in ("one", "two"):
        storage.rollback(disk, name, zfs)
        assert data_file.read_text() == name
    storage.drop_snapshot(disk, "one", zfs)
    with pytest.raises(CommandError, match="not found"):
        storage.drop_snapshot(disk, "one", zfs)
    storage.free(disk, zfs)
    assert list(directory.iterdir()) == []


def test_lvm_thin_rollback_to_a_missing_snapshot_deletes_the_volume_before_failing(
    other_storages: dict[str, Storage], zfs: ZfsPlugin
) -> None:
    disk = storage.volume("thin:vm-100-disk-0", other_storages)
    storage.allocate(disk, 1 << 30, zfs)
    assert storage.newer_snapshots(disk, "none", zfs) == []
    with pytest.raises(CommandError, match="lvm rollback 'pve/snap_vm-100-disk-0_none' error"):
        storage.rollback(disk, "none", zfs)
    assert not storage.exists(disk, zfs)


@pytest.mark.parametrize(
    ("volid", "can"),
    [
        ("local:100/vm-100-disk-0.raw", False),
        ("local:100/vm-100-disk-0.qcow2", True),
        ("local-zfs:vm-100-disk-0", True),
    ],
)
def test_qcow2_and_zfs_volumes_support_snapshots_but_raw_files_do_not(
    storages: dict[str, Storage], volid: str, can: bool
) -> None:
    assert storage.volume(volid, storages).can_snapshot is can


def test_zvol_has_a_refreservation_unless_its_storage_is_sparse(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
    thick = Volume(Storage("thick", "zfspool", {"pool": "rpool/data"}), "vm-100-disk-1")
    thin = storage.volume("local-zfs:vm-100-disk-0", storages)
    for disk in (thick, thin):
        storage.allocate(disk, 1 << 30, zfs)
    assert int(zfs.get("refreservation", thick.dataset)[0]) >= 1 << 30
    assert zfs.get("refreservation", thin.dataset) == ["0"]


@pytest.mark.parametrize(
    ("option", "newer", "snapshot_file"),
    [
        ("", [], ".vm-1-disk-0.qcow2@one"),
        ("\tsnapshot-as-volume-chain 1\n", ["snap-two-vm-1-disk-0.qcow2"], "snap-one-vm-1-disk-0.qcow2"),
    ],
    ids=["inside the file", "a chain of volumes"],
)
def test_newer_qcow2_snapshots_block_a_rollback_only_in_a_volume_chain(
    tmp_path: Path, zfs: ZfsPlugin, option: str, newer: list[str], snapshot_file: str
) -> None:
    (tmp_path / "cfg").write_text(f"dir: files\n\tpath {tmp_path}/files\n{option}")
    disk = storage.volume("files:1/vm-1-disk-0.qcow2", storage.read(tmp_path / "cfg"))
    storage.allocate(disk, 1 << 20, zfs)
    storage.take_snapshot(disk, "one", zfs)
    os.utime(disk.path.with_name(snapshot_file), (1, 1))
    storage.take_snapshot(disk, "two", zfs)

    assert storage.newer_snapshots(disk, "one", zfs) == newer
    storage.free(disk, zfs)
    assert list(disk.path.parent.iterdir()) == []
