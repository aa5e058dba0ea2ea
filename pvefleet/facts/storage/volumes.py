"""The volumes on non-ZFS storages, as each storage lists them. Used only to find orphaned snapshots.

:mod:`pvefleet.snapshots.volume_snapshots` knows how each storage type names its snapshots. A storage that does not
respond or has an unknown type is still included, and is marked as incompletely read.
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.node_runtime.scripts import shell_script


@dataclass(frozen=True, slots=True)
class StorageVolumes:
    """One storage, as one node sees it.

    Attributes:
        type: ``dir``, ``lvmthin``, ``rbd`` and so on.
        complete: whether the storage was read completely.
        names: the volumes by their native names, such as ``100/vm-100-disk-0.qcow2`` or ``snap_vm-100-disk-0_before``.
        internal_snapshots: the internal snapshots of qcow2 files, each as file name and snapshot name.
        options: the arguments with which ``rbd`` reached the pool. Recordings up to release 0.5.0 have none.
        free_bytes: the free space in the volume group of LVM with ``saferemove``; otherwise, or if unread, None.
    """

    storage: str
    type: str
    complete: bool
    names: tuple[str, ...]
    internal_snapshots: tuple[tuple[str, str], ...]
    options: tuple[str, ...] = ()
    free_bytes: int | None = None


_NAME = "volumes"


# Skips storages that are disabled, restricted to other nodes, or not for disks. The path comes last, because it may
# contain spaces.
_STORAGES = r"""
function out() {
  if (id != "" && !off && disks && (nodes == "" || index("," nodes ",", "," own ",")))
    print type "|" id "|" chain "|" wipe "|" user "|" monitors "|" within "|" place
}
/^[a-z]+: / {
  out(); type = $1; sub(/:$/, "", type); id = $2; disks = 1; if (id == "local") implied = ""
  nodes = off = chain = wipe = user = monitors = within = place = ""; next
}
{ value = $0; sub(/^[ \t]*[^ \t]+[ \t]*/, "", value) }
$1 == "content" { disks = value ~ /images|rootdir/ }
$1 == "disable" { off = value != "0" }
$1 == "nodes" { nodes = value }
$1 == "snapshot-as-volume-chain" { if (value !~ /^(0|no|off|false)$/) chain = "chain" }
$1 == "saferemove" { if (value !~ /^(0|no|off|false)$/) wipe = "wipe" }
$1 == "username" { user = value }
$1 == "monhost" { gsub(/[ ;,]+/, ",", value); monitors = value }
$1 == "namespace" || $1 == "thinpool" { within = value }
$1 == "path" || $1 == "vgname" || $1 == "pool" { place = value }
END { out(); if (implied != "") print "dir|local||||||" implied }
"""

_READ = shell_script(__package__, "volumes.sh", SELECT_STORAGES=_STORAGES)

SOURCES = (Source(_NAME, _READ, 20, needs_pmxcfs=True),)


def parse_volumes(answers: Answers) -> Seen[tuple[StorageVolumes, ...]]:
    """Return the volumes on each storage of a node, except ZFS storages and types that never hold a snapshot."""
    return answers.read(_NAME, "storages", _parse)


def _parse(text: str) -> tuple[StorageVolumes, ...]:
    found: list[tuple[str, str, list[list[str]]]] = []
    for number, line in enumerate(text.splitlines(), 1):
        kind, *columns = line.split("\t")
        if kind == "storage" and len(columns) == 2:
            found.append((columns[0], columns[1], []))
        elif found and (kind, len(columns)) in (("whole", 0), ("name", 1), ("option", 1), ("free", 1), ("inside", 2)):
            found[-1][2].append([kind, *columns])
        else:
            raise ParseError(_NAME, "expected a storage or a volume", line=number, excerpt=line)
    return tuple(
        StorageVolumes(
            storage,
            type_,
            complete=["whole"] in rows,
            # lvs pads its column with spaces. A volume name cannot end with one.
            names=tuple(row[1].rstrip(" ") for row in rows if row[0] == "name"),
            internal_snapshots=tuple((row[1], row[2]) for row in rows if row[0] == "inside"),
            options=tuple(row[1] for row in rows if row[0] == "option"),
            free_bytes=next((int(row[1]) for row in rows if row[0] == "free" and row[1].isdecimal()), None),
        )
        for storage, type_, rows in found
    )


VOLUMES = ParsedSection("volumes", SOURCES, parse_volumes)
"""Volumes and snapshots on non-ZFS storages that support snapshots. Expensive; used to find orphans."""
