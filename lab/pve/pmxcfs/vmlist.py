"""The content of `.vmlist`, which maps guests to nodes in the iteration order of a GLib hash table."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

# GLib's hash moduli: the largest prime below each power of two, starting at 2**3.
_PRIMES = {3: 7, 4: 13, 5: 31, 6: 61, 7: 127, 8: 251, 9: 509, 10: 1021, 11: 2039, 12: 4093, 13: 8191, 14: 16381}


@dataclass(frozen=True, slots=True)
class Guest:
    """A guest's node and type. `version` is the value of the registration counter, which all guests share."""

    vmid: int
    node: str
    kind: str
    version: int


class VmList:
    """The guests and the two counters that pmxcfs shows: changes to the list, and registrations."""

    def __init__(self) -> None:
        self.version = 0
        self._registered = 0
        self._guests: dict[int, Guest] = {}

    def get(self, vmid: int) -> Guest | None:
        """Return the guest with this VMID, or None."""
        return self._guests.get(vmid)

    def elsewhere(self, node: str, kind: str, vmid: int) -> bool:
        """Return whether the VMID belongs to a guest on another node or of another type."""
        existing = self._guests.get(vmid)
        return existing is not None and (existing.node, existing.kind) != (node, kind)

    def register(self, node: str, kind: str, vmid: int) -> None:
        """Record that a guest's configuration file was created."""
        self.version += 1
        self._registered += 1
        self._guests[vmid] = Guest(vmid, node, kind, self._registered)

    def delete(self, vmid: int) -> None:
        """Record that a guest's configuration file was removed."""
        if self._guests.pop(vmid, None) is not None:
            self.version += 1

    def rebuild(self, guests: Iterable[tuple[str, str, int]]) -> None:
        """Replace the list with the guests of a newly loaded tree. Unchanged guests keep their version."""
        old, self._guests = self._guests, {}
        for node, kind, vmid in guests:
            existing = old.get(vmid)
            if existing is not None and (existing.node, existing.kind) == (node, kind):
                self._guests[vmid] = existing
            else:
                self._registered += 1
                self._guests[vmid] = Guest(vmid, node, kind, self._registered)
        if old != self._guests:
            self.version += 1

    def ordered(self) -> list[Guest]:
        """Return the guests in the iteration order of a GLib hash table."""
        return [self._guests[vmid] for vmid in glib_order(self._guests)]

    def __str__(self) -> str:
        rows = ",\n".join(
            f'"{guest.vmid}": {{ "node": "{guest.node}", "type": "{guest.kind}", "version": {guest.version} }}'
            for guest in self.ordered()
        )
        return f'{{\n"version": {self.version},\n"ids": {{\n{rows}}}\n\n}}\n'


def glib_order(keys: Iterable[int]) -> list[int]:
    """Return the order in which a GHashTable iterates over integer keys that were inserted in the given order."""
    shift = 3
    slots: dict[int, int] = {}
    for key in keys:
        _insert(slots, key, shift)
        if 1 << shift <= len(slots) + len(slots) // 16:
            shift = max(3, int(len(slots) * 1.333).bit_length())
            old, slots = [slots[index] for index in sorted(slots)], {}
            for old_key in old:
                _insert(slots, old_key, shift)
    return [slots[index] for index in sorted(slots)]


def _insert(slots: dict[int, int], key: int, shift: int) -> None:
    index, step = ((key * 11) & 0xFFFFFFFF) % _PRIMES[shift], 0
    while index in slots:
        step += 1
        index = (index + step) & ((1 << shift) - 1)
    slots[index] = key
