"""The storage layer of a lab node: where volumes are, and what their snapshots can do."""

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
def test_where_volumes_are(storages: dict[str, Storage], volid: str, path: str, owner: int) -> None:
    found = storage.volume(volid, storages)
    assert (str(found.path), found.owner) == (path, owner)


def test_which_storages_a_node_uses(storages: dict[str, Storage]) -> None:
    assert [name for name, one in storages.items() if one.is_on("pve03")] == ["local"]
    assert [name for name, one in storages.items() if one.is_shared] == ["nas"]


@pytest.mark.parametrize(("volid", "said"), [("none:x", "storage 'none' does not exist"), ("x", "unable to parse")])
def test_what_is_no_volume(storages: dict[str, Storage], volid: str, said: str) -> None:
    with pytest.raises(CommandError, match=said):
        storage.volume(volid, storages)


def test_zfs_goes_back_to_the_newest_snapshot_only(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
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


def test_qcow2_goes_back_to_any(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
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
def others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Storage]:
    monkeypatch.setattr(copies, "_TOP", tmp_path / "volumes")
    (tmp_path / "others.cfg").write_text(OTHERS.format(top=tmp_path))
    return storage.read(tmp_path / "others.cfg")


@pytest.mark.parametrize(
    ("volid", "beside"),
    [
        ("thin:vm-100-disk-0", "snap_vm-100-disk-0_one"),
        ("ceph:vm-100-disk-0", "vm-100-disk-0@one"),
        ("btr:100/vm-100-disk-0.raw", "vm-100-disk-0@one"),
        ("btr:100/subvol-100-disk-0.subvol", "subvol-100-disk-0@one"),
    ],
)
def test_lvm_thin_rbd_and_btrfs_go_back_to_any_and_keep_the_others(
    others: dict[str, Storage], zfs: ZfsPlugin, volid: str, beside: str
) -> None:
    disk = storage.volume(volid, others)
    storage.allocate(disk, 1 << 30, zfs)
    held = disk.path / "file" if disk.path.is_dir() else disk.path
    for text in ("one", "two"):
        held.write_text(text)
        storage.take_snapshot(disk, text, zfs)
    assert (disk.can_snapshot, disk.path.with_name(beside).exists()) == (True, True)
    assert storage.newer_snapshots(disk, "one", zfs) == []

    for name in ("one", "two"):
        storage.rollback(disk, name, zfs)
        assert held.read_text() == name
    storage.drop_snapshot(disk, "one", zfs)
    with pytest.raises(CommandError, match="not found"):
        storage.drop_snapshot(disk, "one", zfs)
    storage.free(disk, zfs)
    assert list(disk.path.parent.iterdir()) == []


def test_lvm_thin_removes_a_volume_before_it_finds_that_there_is_no_such_snapshot(
    others: dict[str, Storage], zfs: ZfsPlugin
) -> None:
    disk = storage.volume("thin:vm-100-disk-0", others)
    storage.allocate(disk, 1 << 30, zfs)
    assert storage.newer_snapshots(disk, "none", zfs) == []
    with pytest.raises(CommandError, match="lvm rollback 'pve/snap_vm-100-disk-0_none' error"):
        storage.rollback(disk, "none", zfs)
    assert not storage.exists(disk, zfs)


@pytest.mark.parametrize(
    ("program", "argv", "volid", "names"),
    [
        (
            "lvs",
            ["--noheadings", "-o", "lv_name", "pve"],
            "thin:vm-100-disk-0",
            ["snap_vm-100-disk-0_one", "vm-100-disk-0"],
        ),
        (
            "rbd",
            ["-p", "guests", "-c", "ceph.conf", "ls", "-l"],
            "ceph:vm-100-disk-0",
            ["NAME", "vm-100-disk-0", "vm-100-disk-0@one"],
        ),
    ],
)
def test_lvs_and_rbd_list_them(
    others: dict[str, Storage],
    zfs: ZfsPlugin,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    program: str,
    argv: list[str],
    volid: str,
    names: list[str],
) -> None:
    monkeypatch.setattr("sys.argv", [f"/usr/bin/{program}"])
    assert copies.main(argv) > 0
    disk = storage.volume(volid, others)
    storage.allocate(disk, 1 << 30, zfs)
    storage.take_snapshot(disk, "one", zfs)

    assert copies.main(argv) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == names


@pytest.mark.parametrize(
    ("volid", "can"),
    [
        ("local:100/vm-100-disk-0.raw", False),
        ("local:100/vm-100-disk-0.qcow2", True),
        ("local-zfs:vm-100-disk-0", True),
    ],
)
def test_what_can_be_snapshotted(storages: dict[str, Storage], volid: str, can: bool) -> None:
    assert storage.volume(volid, storages).can_snapshot is can


def test_a_volume_of_a_sparse_pool_reserves_nothing(storages: dict[str, Storage], zfs: ZfsPlugin) -> None:
    thick = Volume(Storage("thick", "zfspool", {"pool": "rpool/data"}), "vm-100-disk-1")
    thin = storage.volume("local-zfs:vm-100-disk-0", storages)
    for disk in (thick, thin):
        storage.allocate(disk, 1 << 30, zfs)
    assert int(zfs.get("refreservation", thick.dataset)[0]) >= 1 << 30
    assert zfs.get("refreservation", thin.dataset) == ["0"]


@pytest.mark.parametrize(
    ("option", "newer", "beside"),
    [
        ("", [], ".vm-1-disk-0.qcow2@one"),
        ("\tsnapshot-as-volume-chain 1\n", ["snap-two-vm-1-disk-0.qcow2"], "snap-one-vm-1-disk-0.qcow2"),
    ],
    ids=["inside the file", "a chain of volumes"],
)
def test_files_go_back_to_any_snapshot_and_chains_to_the_newest(
    tmp_path: Path, zfs: ZfsPlugin, option: str, newer: list[str], beside: str
) -> None:
    (tmp_path / "cfg").write_text(f"dir: files\n\tpath {tmp_path}/files\n{option}")
    disk = storage.volume("files:1/vm-1-disk-0.qcow2", storage.read(tmp_path / "cfg"))
    storage.allocate(disk, 1 << 20, zfs)
    storage.take_snapshot(disk, "one", zfs)
    os.utime(disk.path.with_name(beside), (1, 1))
    storage.take_snapshot(disk, "two", zfs)

    assert storage.newer_snapshots(disk, "one", zfs) == newer
    storage.free(disk, zfs)
    assert list(disk.path.parent.iterdir()) == []
