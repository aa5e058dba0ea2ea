"""The source and the decoding that pvefleet's records of guests in /etc/pve have in common."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any, Generic, TypeVar

from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json, if_listed, read_once

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class GuestRecord(Generic[T]):
    """A JSON file with an entry for each guest, or a directory with a one-line file for each guest.

    Attributes:
        entry_type: the dataclass of an entry. Unknown keys are ignored, and a field without a default is required.
        derived_fields: returns the fields of an entry that are not stored under their own names.
    """

    path: str
    entry_type: type[T]
    derived_fields: Callable[[Any], Mapping[str, object]] = lambda _: {}
    is_directory: bool = False

    def section(self, name: str) -> ParsedSection[Seen[Mapping[int, T]]]:
        """Return the section that reads the record. Its source has the same *name*."""
        read = f"find {self.path} -name '*.json' -exec cat {{}} +" if self.is_directory else read_once(self.path)
        source = Source(name, if_listed(self.path, read), 3, needs_pmxcfs=True, quick=True, inline=True)
        return section_of(source, self.path, self.read, notes_only=True, is_shared=True)

    def read(self, text: str) -> Mapping[int, T]:
        """Return the entries in the file or the concatenated files, by VMID. Raise ParseError if one is invalid."""
        entries: dict[int, T] = {}
        for document in filter(str.strip, text.splitlines() if self.is_directory else [text]):
            entries |= from_json(self.path.rpartition("/")[2], document, self._decode)
        return entries

    def _decode(self, document: Any) -> dict[int, T]:
        if document["format"] != 1:
            raise ValueError(document["format"])
        entries = {document["vmid"]: document} if self.is_directory else document["guests"]
        return {
            int(vmid): _converter().structure({**entry, **self.derived_fields(entry), "vmid": vmid}, self.entry_type)
            for vmid, entry in entries.items()
        }


@cache
def _converter() -> Any:
    # A healthy cluster has no records, so its status does not pay for this import.
    import cattrs

    # Detailed validation would raise exception groups, which from_json does not turn into a ParseError.
    return cattrs.Converter(detailed_validation=False)
