"""Test that memdb, the in-memory file tree behind the emulated /etc/pve, follows the rules of pmxcfs."""

from __future__ import annotations

import errno
from collections.abc import Callable

import pytest

from lab.pve.pmxcfs.memdb import MAX_FILE, Entry, Memdb

NODE, OTHER = 1, 2
A, B = "nodes/pve01/qemu-server", "nodes/pve02/qemu-server"


@pytest.fixture
def tree() -> Memdb:
    memdb = Memdb()
    for directory in ("priv", "priv/lock", "nodes", "nodes/pve01", "nodes/pve02", A, B, "nodes/pve02/lxc"):
        assert memdb.mkdir(directory, NODE, 10) == 0
    return memdb


def put(memdb: Memdb, path: str, text: bytes = b"x", node: int = NODE) -> None:
    assert memdb.create(path, node, 20) == 0
    assert memdb.write(path, node, 20, text, 0, truncate=False) == len(text)


def data(memdb: Memdb, path: str) -> bytes:
    entry = memdb.lookup(path)
    assert entry is not None
    return entry.data


def test_memdb_change_increments_the_version_and_records_the_writer_and_mtime(tree: Memdb) -> None:
    before = tree.version
    put(tree, "storage.cfg", b"abc", node=OTHER)
    entry = tree.lookup("storage.cfg")
    assert tree.version == before + 2
    assert entry is not None
    assert (entry.version, entry.writer, entry.mtime) == (tree.version, OTHER, 20)


def test_memdb_version_is_unchanged_by_a_refused_operation(tree: Memdb) -> None:
    before = tree.version
    assert tree.create("nowhere/x", NODE, 1) == -errno.ENOENT
    assert tree.mkdir("priv", NODE, 1) == -errno.EEXIST
    assert tree.delete("nothing", NODE, 1) == -errno.ENOENT
    assert tree.version == before


def test_memdb_create_below_a_regular_file_fails_with_enotdir(tree: Memdb) -> None:
    put(tree, "file")
    assert tree.create("file/x", NODE, 1) == -errno.ENOTDIR


@pytest.mark.parametrize(
    ("offset", "text", "truncate", "result"),
    [
        (0, b"XY", False, b"XYcdef"),
        (2, b"XY", False, b"abXYef"),
        (2, b"XY", True, b"abXY"),
        (8, b"!", False, b"abcdef\0\0!"),
        (3, b"", True, b"abc"),
        (8, b"", True, b"abcdef\0\0"),
    ],
)
def test_memdb_write_honours_the_offset_and_the_truncate_flag(
    tree: Memdb, offset: int, text: bytes, truncate: bool, result: bytes
) -> None:
    put(tree, "f", b"abcdef")
    tree.write("f", NODE, 30, text, offset, truncate=truncate)
    assert data(tree, "f") == result


def test_memdb_write_beyond_one_mebibyte_fails_with_efbig(tree: Memdb) -> None:
    put(tree, "f", b"x" * MAX_FILE)
    assert tree.write("f", NODE, 1, b"x", MAX_FILE, truncate=False) == -errno.EFBIG
    assert tree.usage()[0] == MAX_FILE


def test_memdb_write_to_a_directory_fails_with_eisdir(tree: Memdb) -> None:
    assert tree.write("priv", NODE, 1, b"x", 0, truncate=False) == -errno.EISDIR


@pytest.mark.parametrize("path", [f"{B}/100.conf", "nodes/pve02/lxc/100.conf"])
def test_memdb_refuses_a_second_guest_config_with_the_same_vmid(tree: Memdb, path: str) -> None:
    put(tree, f"{A}/100.conf")
    assert tree.create(path, NODE, 1) == -errno.EEXIST


def test_memdb_vmlist_ignores_files_that_are_not_valid_guest_config_names(tree: Memdb) -> None:
    for name in ("100.conf.tmp.1492", "100.conf.bak", "99.conf", "0100.conf"):
        put(tree, f"{A}/{name}")
    assert tree.vmlist.ordered() == []


def test_memdb_rename_of_a_guest_config_moves_the_guest_to_the_other_node(tree: Memdb) -> None:
    put(tree, f"{A}/100.conf", b"name: web")
    assert tree.rename(f"{A}/100.conf", f"{B}/100.conf", OTHER, 30) == 0
    guest = tree.vmlist.get(100)
    assert guest is not None
    assert guest.node == "pve02"
    assert data(tree, f"{B}/100.conf") == b"name: web"
    assert tree.lookup(f"{A}/100.conf") is None


def test_memdb_rename_onto_another_guests_config_silently_overwrites_it(tree: Memdb) -> None:
    put(tree, f"{A}/101.conf", b"mine")
    put(tree, f"{B}/200.conf", b"yours")
    assert tree.rename(f"{A}/101.conf", f"{B}/200.conf", NODE, 30) == 0
    assert data(tree, f"{B}/200.conf") == b"mine"
    assert tree.vmlist.get(101) is None


def test_memdb_refuses_a_rename_to_a_vmid_that_another_node_owns(tree: Memdb) -> None:
    put(tree, f"{A}/100.conf")
    put(tree, "new")
    assert tree.rename("new", f"{B}/100.conf", NODE, 30) == -errno.EEXIST
    put(tree, f"{A}/101.conf")
    assert tree.rename(f"{A}/101.conf", f"{B}/100.conf", NODE, 30) == -errno.EEXIST


def test_memdb_rename_of_a_temporary_file_replaces_the_guest_config_on_the_same_node(tree: Memdb) -> None:
    put(tree, f"{A}/100.conf", b"old")
    put(tree, f"{A}/100.conf.tmp.7", b"new")
    assert tree.rename(f"{A}/100.conf.tmp.7", f"{A}/100.conf", NODE, 30) == 0
    assert data(tree, f"{A}/100.conf") == b"new"


def test_memdb_rename_of_a_guest_config_to_an_unknown_node_fails_with_enoent(tree: Memdb) -> None:
    put(tree, f"{A}/100.conf")
    assert tree.rename(f"{A}/100.conf", "nodes/pve09/qemu-server/100.conf", NODE, 30) == -errno.ENOENT


def test_memdb_refuses_to_delete_or_rename_a_non_empty_directory(tree: Memdb) -> None:
    put(tree, f"{A}/100.conf")
    assert tree.delete(A, NODE, 1) == -errno.ENOTEMPTY
    assert tree.rename("nodes/pve01", "nodes/pve03", NODE, 1) == -errno.ENOTEMPTY


def test_memdb_refuses_to_move_a_directory_into_itself(tree: Memdb) -> None:
    assert tree.rename(A, f"{A}/x", NODE, 1) == -errno.ENOTEMPTY


def test_memdb_lock_cannot_be_acquired_twice_or_renamed(tree: Memdb) -> None:
    assert tree.mkdir("priv/lock/x", NODE, 100) == 0
    assert tree.mkdir("priv/lock/x", OTHER, 101) == -errno.EEXIST
    assert tree.rename("priv/lock/x", "priv/lock/y", NODE, 101) == -errno.EACCES


def test_memdb_lock_can_be_refreshed_only_by_its_holder(tree: Memdb) -> None:
    tree.mkdir("priv/lock/x", NODE, 100)
    assert tree.set_mtime("priv/lock/x", OTHER, 150) == -errno.EACCES
    assert tree.set_mtime("priv/lock/x", NODE, 150) == 0


def test_memdb_lock_expires_120_seconds_after_its_last_refresh(tree: Memdb) -> None:
    tree.mkdir("priv/lock/x", NODE, 100)
    assert not tree.lock_expired("priv/lock/x", 220.0)
    assert tree.lock_expired("priv/lock/x", 220.5)
    tree.set_mtime("priv/lock/x", NODE, 221)
    assert not tree.lock_expired("priv/lock/x", 230.0)
    assert tree.lock_expired("priv/lock/x", 350.5)


def test_memdb_lock_that_predates_a_restart_gets_a_full_timeout(tree: Memdb) -> None:
    tree.mkdir("priv/lock/x", NODE, 100)
    restarted = Memdb(tree.entries())
    assert not restarted.lock_expired("priv/lock/x", 10_000.0)
    assert restarted.lock_expired("priv/lock/x", 10_121.0)


def test_memdb_last_change_lists_the_inodes_to_delete_and_write_after_a_rename(tree: Memdb) -> None:
    put(tree, "old")
    put(tree, "new")
    old, new = tree.lookup("old"), tree.lookup("new")
    assert old is not None
    assert new is not None
    tree.rename("new", "old", NODE, 30)
    assert tree.last_change.gone == (old.inode,)
    assert [entry.inode for entry in tree.last_change.put] == [0, new.inode]


@pytest.mark.parametrize(
    "change",
    [
        lambda memdb: memdb.write("f", NODE, 1, b"z", 0, truncate=False),
        lambda memdb: memdb.delete("f", NODE, 1),
        lambda memdb: memdb.mkdir("d", NODE, 1),
        lambda memdb: memdb.rename("f", "g", NODE, 1),
    ],
)
def test_memdb_index_differs_after_any_change_to_the_tree(tree: Memdb, change: Callable[[Memdb], int]) -> None:
    put(tree, "f")
    twin = Memdb(tree.entries())
    assert twin.index() == tree.index()
    change(twin)
    assert twin.index() != tree.index()


def test_memdb_replace_all_adopts_the_leaders_tree_and_reports_the_differences(tree: Memdb) -> None:
    put(tree, "kept")
    put(tree, "lost")
    lost = tree.lookup("lost")
    leader = Memdb(tree.entries())
    leader.delete("lost", NODE, 1)
    put(leader, f"{A}/100.conf")
    tree.replace_all(leader.entries())
    assert tree.index() == leader.index()
    assert lost is not None
    assert tree.last_change.gone == (lost.inode,)
    assert tree.vmlist.get(100) is not None
    assert [entry.name for entry in tree.last_change.put if isinstance(entry, Entry)] == ["", "100.conf"]
