"""The holds, clones and bookmarks of guest volumes, which make ``zfs destroy`` and ``zfs rollback`` fail.

This lists every snapshot a second time, so only procedures that delete or roll back snapshots read it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers import zfs_list
from parsers.errors import ParseError
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Source
from pvefleet.facts.storage.zfs import ABSENT


@dataclass(frozen=True, slots=True)
class Reference:
    """A bookmark, or a snapshot that has a hold or a clone.

    Attributes:
        name: ``DATASET@SNAPSHOT`` or ``DATASET#BOOKMARK``.
        txg: the transaction group of the snapshot. A bookmark has that of the snapshot that it was made from.
        holds: the tags of the holds that last until they are released. The temporary holds of a running ``zfs send``
            are omitted, and so are holds whose tags could not be read.
    """

    name: str
    txg: int
    holds: tuple[str, ...]
    clones: tuple[str, ...]

    @property
    def snapshot(self) -> str:
        """The snapshot's name without its dataset; empty for a bookmark."""
        return self.name.partition("@")[2]

    @property
    def is_permanent(self) -> bool:
        """Whether the reference is known to remain until an operator removes it."""
        return bool(self.holds or self.clones or not self.snapshot)


@dataclass(frozen=True, slots=True)
class ZfsReferences:
    """A node's references by dataset, and the pools that were listed: ``zfs list`` omits unavailable pools silently."""

    pools: frozenset[str]
    by_dataset: Mapping[str, tuple[Reference, ...]]


_NAME = "zfs-references"
_SECONDS = 8
_COLUMNS = ("name", "createtxg", "userrefs", "clones")
_LIST = f"zfs list -Hp -t filesystem,snapshot,bookmark -o {','.join(_COLUMNS)}"
_HOLDS_HEADER = "@holds"
_SEND_TAG_PREFIX = ".send-"
_SEPARATOR = re.compile("[@#]")

# zfs holds fails if one snapshot has been deleted since the listing, but still prints the holds of the others.
_READ = f"""\
list=$({exec_unless_stuck(_NAME, _SECONDS, _LIST)}) || exit
list=$(printf '%s\\n' "$list" | awk -F '\\t' '
  $1 ~ "^[^/@#]+$" || ($1 ~ "/(vm|base|subvol|basevol)-[0-9]+-[^/@#]*[@#]" && ($3 != "0" || $4 !~ /^-?$/))') || exit
printf '%s\\n' "$list" {_HOLDS_HEADER}
printf '%s\\n' "$list" | awk -F '\\t' '$3 ~ /^[1-9]/ {{print $1}}' | tr '\\n' '\\0' | xargs -0 -r zfs holds -H || :
"""


def _parse(text: str) -> ZfsReferences:
    listing, header, holds = text.partition(f"\n{_HOLDS_HEADER}\n")
    if not header:
        raise ParseError(_NAME, "the list of holds is missing", excerpt=text[-80:])
    tags = _permanent_tags(holds)
    pools: set[str] = set()
    found: dict[str, list[Reference]] = {}
    for entry in zfs_list.read(f"{listing}\n" if listing else "", _COLUMNS):
        dataset = _SEPARATOR.split(entry.name)[0]
        if dataset == entry.name:
            pools.add(dataset)
            continue
        txg = entry.int("createtxg")
        if txg is None:
            raise ParseError(_NAME, "createtxg is missing", excerpt=entry.name)
        clones = tuple(sorted(filter(None, (entry.get("clones") or "").split(","))))
        found.setdefault(dataset, []).append(
            Reference(entry.name, txg, tuple(sorted(tags.get(entry.name, ()))), clones)
        )
    return ZfsReferences(frozenset(pools), {dataset: tuple(references) for dataset, references in found.items()})


def _permanent_tags(text: str) -> Mapping[str, list[str]]:
    """Parse ``zfs holds -H``, whose columns are snapshot, tag and date. A tag may contain tabs."""
    tags: dict[str, list[str]] = {}
    for line in text.splitlines():
        snapshot, _, rest = line.partition("\t")
        tag = rest.rpartition("\t")[0]
        if not tag:
            raise ParseError(_NAME, "expected a snapshot, a tag and a date", excerpt=line)
        if not tag.startswith(_SEND_TAG_PREFIX):
            tags.setdefault(snapshot, []).append(tag)
    return tags


ZFS_REFERENCES = ParsedSection(
    _NAME,
    (Source(_NAME, _READ, _SECONDS),),
    lambda answers: answers.read(_NAME, "zfs list -t snapshot,bookmark", _parse, absent=ABSENT),
)
"""The holds, clones and bookmarks of guest volumes."""
