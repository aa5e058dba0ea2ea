"""The volumes on non-ZFS storages, as each storage lists them.

:mod:`pvefleet.core.storage.naming` knows how each storage type names its snapshots. A storage that does not
respond or has an unknown type is still included, and is marked as incompletely read.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.storage.listing import awk_listers
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import split_probes, with_probes
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class StorageVolumes:
    """One storage, as one node sees it.

    Attributes:
        type: ``dir``, ``lvmthin``, ``rbd`` and so on.
        complete: whether the storage was read completely.
        names: the volumes by their native names, such as ``100/vm-100-disk-0.qcow2`` or ``snap_vm-100-disk-0_before``.
        internal_snapshots: the internal snapshots of qcow2 files, each as file name and snapshot name.
        options: the arguments with which ``rbd`` reached the pool. Empty if they are not known.
        free_bytes: the free space in the volume group of LVM with ``saferemove``; otherwise, or if unread, None.
        image_ids: the name and ID of each RBD image. The ID is the same on every storage that has the image.
        protected: the RBD snapshots that are protected from deletion, which linked clones need.
    """

    storage: str
    type: str
    complete: bool
    names: tuple[str, ...]
    internal_snapshots: tuple[tuple[str, str], ...]
    options: tuple[str, ...] = ()
    free_bytes: int | None = None
    image_ids: tuple[tuple[str, str], ...] = ()
    protected: tuple[str, ...] = ()


_NAME = "volumes"


# Skips storages that are disabled, restricted to other nodes, or not for disks. The path comes last, because it may
# contain spaces. A storage whose images are in another directory than "images" gets no lister.
_STORAGES = r"""
function out() {
  if (id != "" && !off && disks && (nodes == "" || index("," nodes ",", "," own ",")))
    print (moved ? "" : lister[type]) "|" type "|" id "|" chain "|" wipe "|" user "|" monitors "|" within "|" place
}
/^[^ \t#]+:[ \t]/ {
  out(); type = $1; sub(/:$/, "", type); id = $2; disks = 1; if (id == "local") implied = ""
  nodes = off = moved = chain = wipe = user = monitors = within = place = ""; next
}
{ value = $0; sub(/^[ \t]*[^ \t]+[ \t]*/, "", value) }
$1 == "content" { disks = value ~ /images|rootdir/ }
$1 == "content-dirs" { moved = value ~ /(^|,)images=/ && value !~ /(^|,)images=\/?images\/?(,|$)/ }
$1 == "disable" { off = value != "0" }
$1 == "nodes" { nodes = value }
$1 == "snapshot-as-volume-chain" { if (value !~ /^(0|no|off|false)$/) chain = "chain" }
$1 == "saferemove" { if (value !~ /^(0|no|off|false)$/) wipe = "wipe" }
$1 == "username" { user = value }
$1 == "monhost" { gsub(/[ ;,]+/, ",", value); monitors = value }
$1 == "namespace" || $1 == "thinpool" { within = value }
$1 == "path" || $1 == "vgname" || $1 == "pool" { place = value }
END { out(); if (implied != "") print lister["dir"] "|dir|local||||||" implied }
"""


def volumes_source(name: str, *, names_only: bool = False) -> Source:
    """Return the source that lists the storages. With *names_only*, it omits the snapshots inside qcow2 files."""
    script = shell_script(
        __package__,
        "volumes.sh",
        SELECT_STORAGES=awk_listers() + _STORAGES,
        LIST_STORAGE=shell_script(__package__, "list_storage.sh", NAMES_ONLY="yes" if names_only else ""),
    )
    return Source(name, with_probes(name, 17, script), 20, needs_pmxcfs=True)


SOURCES = (volumes_source(_NAME),)


def parse_volumes(answers: Answers, source: str = _NAME) -> Seen[tuple[StorageVolumes, ...]]:
    """Return the volumes on each storage of a node, except ZFS storages and types that never hold a snapshot."""
    return answers.read(source, "storages", _parse)


def _parse(text: str) -> tuple[StorageVolumes, ...]:
    found: list[_Listing] = []
    for number, line in enumerate(_rows(text), 1):
        match line.split("\t"):
            case ["storage", storage, storage_type]:
                found.append(_Listing(storage, storage_type))
            case row if found:
                try:
                    found[-1].add(row)
                except (ValueError, LookupError, TypeError, AttributeError):
                    raise ParseError(_NAME, "expected a storage or a volume", line=number, excerpt=line) from None
            case _:
                raise ParseError(_NAME, "expected a storage", line=number, excerpt=line)
    return tuple(listing.result() for listing in found)


def _rows(text: str) -> Iterator[str]:
    """Yield the row of each storage, followed by the rows that its probe has finished."""
    outputs = {key: answer.stdout.decode() for key, answer in split_probes(text).by_name.items()}
    if "script" not in outputs:
        raise ParseError(_NAME, "expected the end of the listing", excerpt=text[:80])
    for row in outputs["script"].splitlines():
        yield row
        if row.startswith("storage\t"):
            storage = row.split("\t")[1]
            yield from outputs.get(f"storage-{storage}", "").split("\n")[:-1]


class _Listing:
    """Collects the rows of one storage."""

    def __init__(self, storage: str, storage_type: str) -> None:
        self._storage, self._type = storage, storage_type
        self._is_complete = self._lacks_pool = False
        self._free_bytes: int | None = None
        self._names: list[str] = []
        self._options: list[str] = []
        self._protected: list[str] = []
        self._internal_snapshots: list[tuple[str, str]] = []
        self._image_ids: dict[str, str] = {}

    def add(self, row: list[str]) -> None:
        match row:
            case ["whole"]:
                self._is_complete = True
            case ["name", name]:
                self._names.append(name)
            case ["option", option]:
                self._options.append(option)
            case ["free", number]:
                self._free_bytes = int(number) if number.isdecimal() else None
            case ["qemu-img", file, document]:
                snapshots = json.loads(document).get("snapshots", ())
                self._internal_snapshots += [(file, str(snapshot["name"])) for snapshot in snapshots]
            case ["lvs", thin_pool, document]:
                self._add_logical_volumes(thin_pool, document)
            case ["rbd", document]:
                self._add_rbd_images(document)
            case _:
                raise ValueError(row)

    def _add_logical_volumes(self, thin_pool: str, document: str) -> None:
        """Add the volumes in *thin_pool*, or the thick volumes if *thin_pool* is empty."""
        reports = json.loads(document)["report"]
        pools = {str(volume["lv_name"]): volume["pool_lv"] for report in reports for volume in report["lv"]}
        self._names += [name for name, pool in pools.items() if pool == thin_pool]
        self._lacks_pool = bool(thin_pool) and thin_pool not in pools

    def _add_rbd_images(self, document: str) -> None:
        for image in json.loads(document):
            name = f"{image['image']}@{image['snapshot']}" if "snapshot" in image else str(image["image"])
            self._names.append(name)
            if image.get("id"):
                self._image_ids[str(image["image"])] = str(image["id"])
            if image.get("protected") == "true":
                self._protected.append(name)

    def result(self) -> StorageVolumes:
        return StorageVolumes(
            self._storage,
            self._type,
            complete=self._is_complete and not self._lacks_pool,
            names=tuple(self._names),
            internal_snapshots=tuple(self._internal_snapshots),
            options=tuple(self._options),
            free_bytes=self._free_bytes,
            image_ids=tuple(self._image_ids.items()),
            protected=tuple(self._protected),
        )


VOLUMES = ParsedSection("volumes", SOURCES, parse_volumes)
"""Volumes and snapshots on non-ZFS storages that support snapshots. Expensive; used to find orphans."""
