"""The storage model agrees with Proxmox VE's own plugins. See tests/fixtures/verdicts/storage."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from parsers import storage_cfg
from parsers.storage_cfg import Storage
from pvefleet.core.storage import naming, operations, types
from pvefleet.core.storage.types import is_local_zfs

VERDICTS = Path(__file__).parents[2] / "fixtures" / "verdicts" / "storage" / "pve-9.jsonl"


@cache
def recorded() -> tuple[dict[str, Storage], list[dict[str, Any]]]:
    files, *rows = map(json.loads, VERDICTS.read_text().splitlines())
    return {storage.id: storage for storage in storage_cfg.read(files["storage.cfg"])}, rows


def cases(key: str) -> Iterator[tuple[Storage, str, dict[str, Any]]]:
    """Yield the storage, the volume name and the row of each verdict that has *key*."""
    storages, rows = recorded()
    matching = [row for row in rows if key in row]
    assert matching, key
    for row in matching:
        storage, _, volume = (row.get("volume") or row["storage"]).partition(":")
        yield storages[storage], volume, row


def test_the_model_knows_the_sharing_directory_and_replication_of_every_type() -> None:
    for storage, _, row in cases("shared"):
        assert types.backend_of(storage) is not types.Backend.UNKNOWN, row
        assert (types.is_shared(storage), types.is_local(storage)) == (row["shared"], not row["shared"]), row
        assert types.directory_of(storage) == (row["path"] or ""), row
        assert (is_local_zfs(storage)) == row["replicable"], row


def test_a_zfs_volume_is_thin_only_on_a_sparse_storage() -> None:
    for storage, _, row in cases("sparse"):
        assert operations.allocates_thinly(storage, "qemu") == row["sparse"], row


def test_the_model_allows_the_snapshots_that_the_plugins_allow() -> None:
    for storage, volume, row in cases("can_snapshot"):
        assert operations.can_snapshot(storage, volume) == row["can_snapshot"], row


def test_the_model_expects_each_snapshot_where_the_plugin_creates_it() -> None:
    for storage, volume, row in cases("snapshot"):
        place = (row["inside"], row["snapshot"]) if "inside" in row else (row["created"], "")

        assert place in naming.snapshot_places(storage.type, volume, row["snapshot"]), row
        assert operations.has_internal_snapshots(storage, volume) == ("inside" in row), row


def test_a_listing_recognizes_each_snapshot_that_a_plugin_creates() -> None:
    for storage, _, row in cases("created"):
        if operations.has_listed_snapshots(storage):
            assert naming.snapshot_pattern(storage.type).fullmatch(row["created"]), row


def test_newer_snapshots_block_the_rollbacks_that_the_plugins_refuse() -> None:
    for storage, volume, row in cases("newer_blocks_rollback"):
        assert operations.rolls_back_only_to_newest(storage, volume) == row["newer_blocks_rollback"], row


def test_a_rollback_needs_free_space_if_the_plugin_allocates_before_it_removes() -> None:
    for storage, volume, row in cases("rollback"):
        allocates_first = "lvremove" not in row["rollback"][: row["rollback"].index("lvcreate")]

        assert (operations.rollback_bytes(storage, volume, 2**30) >= 2**30) == allocates_first, row


@pytest.mark.parametrize("key", ["copied", "copied_with_snapshots"])
def test_the_model_copies_a_volume_to_the_same_storages_and_names_as_the_plugins(key: str) -> None:
    storages, _ = recorded()
    for source, volume, row in cases(key):
        for target_id, name in row[key].items():
            target = storages[target_id]
            why = operations.why_not_importable(volume, source, target, has_snapshots=key != "copied")
            is_copied = operations.can_export(source, volume) and not why
            # ZFS over iSCSI inherits the import of local ZFS, which runs zfs recv on the node instead of the server.
            expected = None if target.type == "zfs" else name

            assert (naming.copied_name(volume, 100, source, target) if is_copied else None) == expected, (row, target)
