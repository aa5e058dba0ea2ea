"""Test the emulated `zfs` and `zpool` on a pool in a temporary directory, which stores real file contents."""

from __future__ import annotations

import io
import json
import os
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from lab.pve.zfs import busy, content, main, receive, stream, transaction, values, zpool
from lab.pve.zfs.store import Store, ZfsError

DISK = "rpool/data/vm-100-disk-0"
Zfs = Callable[..., tuple[int, str, str]]


@pytest.fixture
def store(tmp_path: Path) -> Store:
    return Store(tmp_path / "node")


@pytest.fixture
def zfs(store: Store, capfd: pytest.CaptureFixture[str]) -> Zfs:
    def run(*argv: str) -> tuple[int, str, str]:
        code = main.run(store, list(argv))
        out, err = capfd.readouterr()
        return code, out, err.rstrip("\n")

    return run


def disk(store: Store, name: str = DISK) -> Path:
    return store.live(name) / "disk"


def send(store: Store, full: str, base: str = "") -> bytes:
    out = io.BytesIO()
    stream.send(store, stream.Sending(full, base, between=True, replicate=True), out)
    return out.getvalue()


def test_new_emulated_zfs_pool_has_the_datasets_that_the_installer_creates(zfs: Zfs) -> None:
    code, out, _ = zfs("list", "-H", "-o", "name,mountpoint")
    assert (code, out) == (0, "rpool\t/rpool\nrpool/data\t/rpool/data\n")


def test_emulated_zvol_is_writable_through_its_dev_zvol_path(zfs: Zfs, store: Store, tmp_path: Path) -> None:
    assert zfs("create", "-s", "-V", "8G", DISK)[0] == 0
    (tmp_path / "node/dev/zvol" / DISK).write_bytes(b"a guest's data")
    assert disk(store).read_bytes() == b"a guest's data"
    assert zfs("get", "-Hp", "-o", "value", "volsize", DISK)[1] == f"{8 << 30}\n"


def test_zfs_list_prints_aligned_columns_with_human_readable_sizes(zfs: Zfs) -> None:
    zfs("create", "-V", "8G", DISK)
    lines = zfs("list", DISK)[1].splitlines()
    assert lines == [
        "NAME                       USED  AVAIL  REFER  MOUNTPOINT",
        f"{DISK}  8.13G   100G    56K  -",
    ]


def test_zfs_snapshot_has_its_own_user_properties_and_inherits_its_datasets(zfs: Zfs) -> None:
    zfs("create", "-V", "8G", DISK)
    zfs("set", "org.example:owner=shop", "rpool/data")
    zfs("snapshot", "-o", "org.example:why=upgrade", f"{DISK}@a")
    zfs("snapshot", f"{DISK}@b")
    assert zfs("set", "org.example:owner=me", f"{DISK}@b") == (0, "", "")

    columns = "name,org.example:owner,org.example:why"
    assert zfs("list", "-H", "-t", "snapshot", "-o", columns)[1] == f"{DISK}@a\tshop\tupgrade\n{DISK}@b\tme\t-\n"
    output = zfs("get", "-H", "-o", "value,source", "org.example:owner", f"{DISK}@a", f"{DISK}@b", DISK)[1]
    assert output == "shop\tinherited from rpool/data\nshop\tinherited from rpool/data\nme\tlocal\n"
    assert "org.example:why\tupgrade\tlocal\n" in zfs("get", "-H", "all", f"{DISK}@a")[1]


def test_zfs_refuses_to_set_a_native_property_on_a_snapshot(zfs: Zfs) -> None:
    zfs("create", "-V", "8G", DISK)
    zfs("snapshot", f"{DISK}@a")
    why = "this property can not be modified for snapshots"

    assert zfs("set", "compression=off", f"{DISK}@a") == (255, "", f"cannot set property for '{DISK}@a': {why}")
    assert zfs("snapshot", "-o", "compression=off", f"{DISK}@b") == (1, "", f"cannot create snapshots : {why}")
    assert zfs("set", "org.example:owner=me", f"{DISK}@c")[0] == 1


def test_zfs_replication_stream_carries_the_user_properties_of_a_snapshot(
    zfs: Zfs, store: Store, tmp_path: Path
) -> None:
    zfs("create", "-V", "8G", DISK)
    zfs("snapshot", "-o", "org.example:why=upgrade", f"{DISK}@a")
    other = Store(tmp_path / "other")

    receive.receive(other, DISK, io.BytesIO(send(store, f"{DISK}@a")), force=True)

    assert other.get_snapshot(f"{DISK}@a")[1].properties == {"org.example:why": "upgrade"}


@pytest.mark.parametrize(
    ("number", "shown"),
    [(0, "0B"), (624, "624B"), (98304, "96K"), (1 << 30, "1G"), (12902, "12.6K"), (1304428544, "1.21G")],
)
def test_zfs_sizes_are_formatted_with_binary_unit_suffixes(number: int, shown: str) -> None:
    assert values.nice(number) == shown


def test_zfs_snapshots_have_distinct_guids_and_increasing_createtxg(zfs: Zfs) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    for name in ("a", "b"):
        zfs("snapshot", f"{DISK}@{name}")
    columns = "name,guid,creation,createtxg,used"
    code, out, _ = zfs("list", "-Hp", "-t", "snapshot", "-o", columns, "-r", DISK)
    rows = [line.split("\t") for line in out.splitlines()]
    assert code == 0
    assert [row[0] for row in rows] == [f"{DISK}@a", f"{DISK}@b"]
    assert rows[0][1] != rows[1][1]
    assert int(rows[0][3]) < int(rows[1][3])


def test_zfs_rollback_restores_the_content_but_needs_r_to_discard_newer_snapshots(zfs: Zfs, store: Store) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    for text in (b"one", b"two"):
        disk(store).write_bytes(text)
        zfs("snapshot", f"{DISK}@{text.decode()}")
    disk(store).write_bytes(b"three")
    code, _, err = zfs("rollback", f"{DISK}@one")
    assert (code, err) == (
        1,
        f"cannot rollback to '{DISK}@one': more recent snapshots or bookmarks exist\n"
        f"use '-r' to force deletion of the following snapshots and bookmarks:\n{DISK}@two",
    )
    assert disk(store).read_bytes() == b"three"
    assert zfs("rollback", "-r", f"{DISK}@one")[0] == 0
    assert disk(store).read_bytes() == b"one"
    assert zfs("list", "-H", "-o", "name", "-t", "snapshot")[1] == f"{DISK}@one\n"


def test_zfs_written_property_is_zero_until_data_is_written_after_a_snapshot(zfs: Zfs, store: Store) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    zfs("snapshot", f"{DISK}@a")
    get_written = ("get", "-Hp", "-o", "value", "written", DISK)
    assert zfs(*get_written)[1] == "0\n"
    disk(store).write_bytes(b"x")
    assert int(zfs(*get_written)[1]) > 0


@pytest.mark.parametrize(
    ("argv", "expected_error"),
    [
        (("list", "rpool/none"), "cannot open 'rpool/none': dataset does not exist"),
        (("create", "-V", "1G", DISK), f"cannot create '{DISK}': dataset already exists"),
        (("snapshot", f"{DISK}@a"), f"cannot create snapshot '{DISK}@a': dataset already exists"),
        (("destroy", f"{DISK}@none"), "could not find any snapshots to destroy; check snapshot names."),
        (("rollback", f"{DISK}@none"), f"cannot open '{DISK}@none': dataset does not exist"),
        (
            ("destroy", DISK),
            f"cannot destroy '{DISK}': volume has children\nuse '-r' to destroy the following datasets:\n{DISK}@a",
        ),
    ],
)
def test_zfs_errors_exit_with_1_and_the_openzfs_message(zfs: Zfs, argv: tuple[str, ...], expected_error: str) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    zfs("snapshot", f"{DISK}@a")
    assert zfs(*argv) == (1, "", expected_error)


@pytest.mark.parametrize(("wanted", "left"), [("a%b", "cd"), ("b%c", "ad"), ("a,d", "bc"), ("%b", "cd"), ("c%", "ab")])
def test_zfs_destroy_accepts_ranges_and_lists_of_snapshots(zfs: Zfs, wanted: str, left: str) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    for name in "abcd":
        zfs("snapshot", f"{DISK}@{name}")
    assert zfs("destroy", f"{DISK}@{wanted}")[0] == 0
    names = zfs("list", "-H", "-o", "name", "-t", "snapshot", DISK)[1].split()
    assert "".join(name[-1] for name in names) == left


def test_zfs_receive_of_a_full_stream_creates_the_dataset_with_every_snapshot(
    zfs: Zfs, store: Store, tmp_path: Path
) -> None:
    other = Store(tmp_path / "other")
    zfs("create", "-s", "-V", "1G", DISK)
    disk(store).write_bytes(b"first")
    zfs("snapshot", f"{DISK}@a")
    disk(store).write_bytes(b"second")
    zfs("snapshot", f"{DISK}@b")

    receive.receive(other, DISK, io.BytesIO(send(store, f"{DISK}@b")), force=True)

    source, target = store.get(DISK), other.get(DISK)
    assert [(snapshot.name, snapshot.guid, snapshot.creation) for snapshot in target.snapshots] == [
        (snapshot.name, snapshot.guid, snapshot.creation) for snapshot in source.snapshots
    ]
    assert disk(other).read_bytes() == b"second"
    assert (other.kept(DISK, "a") / "disk").read_bytes() == b"first"


def test_forced_incremental_zfs_receive_overwrites_changes_on_the_target(
    zfs: Zfs, store: Store, tmp_path: Path
) -> None:
    """When the old source returns after a failover, it loses its unreplicated data and its newer snapshots."""
    other = Store(tmp_path / "other")
    zfs("create", "-s", "-V", "1G", DISK)
    zfs("snapshot", f"{DISK}@a")
    receive.receive(other, DISK, io.BytesIO(send(store, f"{DISK}@a")), force=True)
    disk(other).write_bytes(b"written after the last sync")
    other.take_snapshot(DISK, "mine")
    disk(store).write_bytes(b"the survivor's")
    zfs("snapshot", f"{DISK}@b")
    data = send(store, f"{DISK}@b", "a")

    with pytest.raises(ZfsError, match="has been modified"):
        receive.receive(other, DISK, io.BytesIO(data), force=False)
    assert disk(other).read_bytes() == b"written after the last sync"
    receive.receive(other, DISK, io.BytesIO(data), force=True)

    assert disk(other).read_bytes() == b"the survivor's"
    assert [snapshot.name for snapshot in other.get(DISK).snapshots] == ["a", "b"]


def test_zfs_receive_of_a_truncated_stream_leaves_only_complete_snapshots(
    zfs: Zfs, store: Store, tmp_path: Path
) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    for name in "ab":
        disk(store).write_bytes(name.encode() * 300)
        zfs("snapshot", f"{DISK}@{name}")
    full_stream = send(store, f"{DISK}@b")
    for number, length in enumerate(range(0, len(full_stream) - 1, 97)):
        other = Store(tmp_path / f"cut{number}")
        with pytest.raises(ZfsError, match=r"failed to read from stream|incomplete stream"):
            receive.receive(other, DISK, io.BytesIO(full_stream[:length]), force=True)
        found = other.find(DISK)
        kept = [snapshot.name for snapshot in found.snapshots] if found else []
        assert kept in ([], ["a"], ["a", "b"])
        if kept:
            assert disk(other).read_bytes() == kept[-1].encode() * 300
        assert not list(other.base.glob("receiving/*"))


def test_zfs_destroy_refuses_a_snapshot_that_is_being_sent(zfs: Zfs, store: Store) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    zfs("snapshot", f"{DISK}@a")
    held = busy.pin(store.kept(DISK, "a"))
    assert zfs("destroy", f"{DISK}@a") == (1, "", f"cannot destroy snapshot {DISK}@a: dataset is busy")
    os.close(held)
    assert zfs("destroy", f"{DISK}@a")[0] == 0


def test_zfs_file_system_keeps_its_directory_tree_through_send_and_rollback(
    zfs: Zfs, store: Store, tmp_path: Path
) -> None:
    name = "rpool/data/subvol-200-disk-0"
    zfs("create", "-o", "refquota=4G", name)
    top = tmp_path / "node" / name
    (top / "etc").mkdir()
    (top / "etc/hostname").write_text("ct\n")
    (top / "bin").symlink_to("usr/bin")
    zfs("snapshot", f"{name}@a")
    (top / "etc/hostname").unlink()
    other = Store(tmp_path / "other")
    receive.receive(other, name, io.BytesIO(send(store, f"{name}@a")), force=True)
    assert (tmp_path / "other" / name / "etc/hostname").read_text() == "ct\n"
    assert (tmp_path / "other" / name / "bin").readlink() == Path("usr/bin")
    zfs("rollback", f"{name}@a")
    assert (top / "etc/hostname").read_text() == "ct\n"


def test_emulated_zfs_content_copy_preserves_holes_in_sparse_files(tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.mkdir()
    with (source / "disk").open("wb") as file:
        file.seek(1 << 32)
        file.write(b"far out")
    content.copy(source, tmp_path / "copy")
    assert (tmp_path / "copy/disk").stat().st_size == (1 << 32) + 7
    assert content.measure(tmp_path / "copy") < 1 << 20


def test_renamed_zfs_dataset_keeps_its_snapshots_and_content(zfs: Zfs, store: Store) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    disk(store).write_bytes(b"last minutes")
    zfs("snapshot", f"{DISK}@a")
    assert zfs("rename", DISK, "rpool/data/salvage-100")[0] == 0
    assert disk(store, "rpool/data/salvage-100").read_bytes() == b"last minutes"
    assert zfs("list", DISK)[0] == 1
    assert zfs("list", "-H", "-o", "name", "rpool/data/salvage-100@a")[0] == 0


def test_zpool_list_capacity_does_not_count_reservations(
    zfs: Zfs, store: Store, capfd: pytest.CaptureFixture[str]
) -> None:
    zfs("create", "-V", "90G", "rpool/data/ballast")
    assert zpool.run(store, ["list", "-H", "-o", "name,size,cap,health"]) == 0
    assert capfd.readouterr().out == "rpool\t100G\t0%\tONLINE\n"
    assert zpool.run(store, ["status", "-x"]) == 0
    assert capfd.readouterr().out == "all pools are healthy\n"
    assert zpool.run(store, ["list", "tank"]) == 1
    assert capfd.readouterr().err == "cannot open 'tank': no such pool\n"


def test_zfs_send_refuses_encrypted_data_with_properties_unless_explicitly_allowed(zfs: Zfs, store: Store) -> None:
    disk_ = "rpool/vault/vm-100-disk-0"
    zfs("create", "-o", "encryption=on", "rpool/vault")
    zfs("create", "-s", "-V", "1G", disk_)
    zfs("snapshot", f"{disk_}@a")
    assert zfs("get", "-H", "-o", "value", "encryption", disk_)[1] == "aes-256-gcm\n"

    with pytest.raises(ZfsError) as refused:
        send(store, f"{disk_}@a")
    assert str(refused.value) == (
        f"cannot send {disk_}@a: encrypted dataset {disk_} may not be sent with properties without the raw flag"
    )
    out = io.BytesIO()
    stream.send(store, stream.Sending(f"{disk_}@a", replicate=True, plain=True), out)
    receive.receive(store, DISK, io.BytesIO(out.getvalue()), force=True)
    assert zfs("get", "-H", "-o", "value", "encryption", DISK)[1] == "off\n"


def test_zfs_load_key_accepts_only_the_correct_passphrase(zfs: Zfs, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("right\nwrong\nright\n"))
    status = ("get", "-H", "-o", "value", "keystatus", "rpool/safe/below")
    zfs("create", "-o", "encryption=on", "-o", "keyformat=passphrase", "rpool/safe")
    zfs("create", "rpool/safe/below")
    zfs("unmount", "rpool/safe")
    zfs("unload-key", "rpool/safe")

    assert "Incorrect key" in zfs("load-key", "rpool/safe")[2]
    assert zfs(*status)[1] == "unavailable\n"
    assert zfs("load-key", "-a")[0] == 0
    assert zfs(*status)[1] == "available\n"


class PowerLoss(BaseException):
    """A simulated power loss that interrupts a command in the middle of a transaction."""


@pytest.mark.parametrize("completed", range(4))
@pytest.mark.parametrize(
    ("argv", "name", "snapshots", "data"),
    [
        (("rename", DISK, f"{DISK}-old"), f"{DISK}-old", "a", b"unreplicated"),
        (("rollback", f"{DISK}@a"), DISK, "a", b"a"),
        (("recv", "-F", DISK), DISK, "ab", b"b"),
    ],
)
def test_zfs_change_interrupted_by_a_power_loss_is_completed_at_boot(
    zfs: Zfs, store: Store, *, argv: tuple[str, ...], name: str, snapshots: str, data: bytes, completed: int
) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    for snapshot in "ab":
        disk(store).write_text(snapshot)
        zfs("snapshot", f"{DISK}@{snapshot}")
    incremental = send(store, f"{DISK}@b", "a")
    zfs("destroy", f"{DISK}@b")
    disk(store).write_bytes(b"unreplicated")
    replay = transaction.replay

    def replay_partly(log: Path) -> None:
        beginning = log.with_name("beginning")
        beginning.write_text(json.dumps(json.loads(log.read_text())[:completed]))
        replay(beginning)
        raise PowerLoss

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(transaction, "replay", replay_partly)
        patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(incremental)))
        with pytest.raises(PowerLoss):
            zfs(*argv)

    assert zfs("mount", "-a") == (0, "", "")
    listed = zfs("list", "-H", "-o", "name", "-t", "volume,snapshot")[1].split()
    assert listed == [name, *(f"{name}@{snapshot}" for snapshot in snapshots)]
    assert (store.root / "dev/zvol" / name).read_bytes() == data
    assert zfs("list", f"{name}/%recv")[0] == 1


def test_zfs_snapshots_taken_during_writes_contain_only_complete_records(zfs: Zfs, store: Store) -> None:
    zfs("create", "-s", "-V", "1G", DISK)
    stop = threading.Event()

    def write_records() -> None:
        with disk(store).open("ab", buffering=0) as file:
            while not stop.is_set():
                file.write(b"record.\n")

    guest = threading.Thread(target=write_records)
    guest.start()
    try:
        for number in range(20):
            assert zfs("snapshot", f"{DISK}@{number}")[0] == 0
            assert not (store.kept(DISK, str(number)) / "disk").read_bytes().replace(b"record.\n", b"")
    finally:
        stop.set()
        guest.join()


def test_zfs_commands_for_one_volume_do_not_load_other_datasets(zfs: Zfs, store: Store) -> None:
    zfs("create", "rpool/data/other")
    store.live("rpool/data/other").with_name("dataset.json").write_text("unreadable")
    for command in (
        f"create -s -V 1G {DISK}",
        f"snapshot {DISK}@a",
        f"get -o value -Hp volsize,usedbydataset,written {DISK}",
        f"list -Hp -r -t snapshot -o name,guid,creation {DISK}",
        f"rollback -r {DISK}@a",
        f"rename {DISK} {DISK}-old",
        f"destroy -r {DISK}-old",
    ):
        assert zfs(*command.split())[0] == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change the owner of a file")
def test_snapshots_and_streams_keep_the_file_owners_of_an_unprivileged_container(tmp_path: Path) -> None:
    (volume := tmp_path / "volume").mkdir()
    (volume / "file").write_text("data")
    os.chown(volume / "file", 1234, 1235)

    content.restore(volume, tmp_path / "restored")
    content.pack(volume, stream := io.BytesIO())
    content.unpack(io.BytesIO(stream.getvalue()), tmp_path / "received")

    copies = [(tmp_path / name / "file").stat() for name in ("restored", "received")]
    assert [(status.st_uid, status.st_gid) for status in copies] == [(1234, 1235)] * 2
