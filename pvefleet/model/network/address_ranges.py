"""Sets of IP addresses, as sorted ranges of integers. IPv6 addresses are numbered after all IPv4 addresses."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network, summarize_address_range
from operator import itemgetter

_IPV6_START = 1 << 33
"""Leaves a gap after the last IPv4 address, so that no range spans both versions."""
_END = _IPV6_START + (1 << 128)
_OCTET = "(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_IPV4_HOST = re.compile(rf"{_OCTET}\.{_OCTET}\.{_OCTET}\.{_OCTET}(?:/32)?")
"""Block lists consist mostly of these, and the ipaddress module takes several times as long to parse them."""


@dataclass(frozen=True, slots=True)
class Addresses:
    """A set of addresses. *edges* ascend, and alternate between the start of a range and the number after its end.

    An operation loops only over the smaller of two sets, because a block list can have tens of thousands of ranges.
    """

    edges: tuple[int, ...] = ()

    @classmethod
    def parse(cls, text: str, *, strict: bool = False) -> Addresses | None:
        """Parse an address, a network or a range ``FIRST-LAST``. *strict* rejects a network with host bits."""
        edges = parse_range(text, strict=strict)
        return cls(edges) if edges else None

    @classmethod
    def of(cls, *texts: str) -> Addresses:
        """Return the union of those *texts* that :meth:`parse` accepts."""
        return cls.union(filter(None, map(cls.parse, texts)))

    @classmethod
    def union(cls, sets: Iterable[Addresses]) -> Addresses:
        """Return the addresses that are in any of *sets*."""
        distinct = set(sets)
        if len(distinct) == 1:
            return distinct.pop()
        return cls.covering(part for addresses in distinct for part in addresses.ranges())

    @classmethod
    def covering(cls, ranges: Iterable[tuple[int, int]]) -> Addresses:
        """Return the addresses that are in any of *ranges*."""
        edges: list[int] = []
        for start, end in sorted(ranges, key=itemgetter(0)):
            if edges and start <= edges[-1]:
                edges[-1] = max(end, edges[-1])
            else:
                edges += (start, end)
        return cls(tuple(edges))

    def __bool__(self) -> bool:
        return bool(self.edges)

    def __or__(self, other: Addresses) -> Addresses:
        return (self._complement() - other)._complement()

    def __sub__(self, other: Addresses) -> Addresses:
        return self & other._complement()

    def __and__(self, other: Addresses) -> Addresses:
        smaller, larger = (self, other.edges) if len(self.edges) < len(other.edges) else (other, self.edges)
        edges: list[int] = []
        for start, end in smaller.ranges():
            # An odd position is inside a range of the larger set.
            first, last = bisect_right(larger, start), bisect_left(larger, end)
            edges += (start,) * (first % 2) + larger[first:last] + (end,) * (last % 2)
        return Addresses(tuple(edges))

    def _complement(self) -> Addresses:
        edges = self.edges[1:] if self.edges[:1] == (0,) else (0, *self.edges)
        return Addresses(edges[:-1] if edges[-1] == _END else (*edges, _END))

    def ranges(self) -> Iterator[tuple[int, int]]:
        """Yield the start of each range, and the number after its end."""
        return zip(self.edges[::2], self.edges[1::2], strict=True)

    def texts(self) -> list[str]:
        """Return each range as an address, a network or ``FIRST-LAST``."""
        found = []
        for start, end in self.ranges():
            first, last = _address(start), _address(end - 1)
            networks = list(summarize_address_range(first, last))
            found.append(str(first) if first == last else str(networks[0]) if len(networks) == 1 else f"{first}-{last}")
        return found


def parse_range(text: str, *, strict: bool = False) -> tuple[int, int] | None:
    """Return the start of what :meth:`Addresses.parse` accepts, and the number after its end."""
    if host := _IPV4_HOST.fullmatch(text):
        start = int(host[1]) << 24 | int(host[2]) << 16 | int(host[3]) << 8 | int(host[4])
        return start, start + 1
    try:
        if "-" in text:
            first, last = map(ip_address, text.split("-"))
        else:
            network = ip_network(text, strict=strict)
            first, last = network[0], network[-1]
    except ValueError:
        return None
    start, end = _number(first), _number(last) + 1
    return (start, end) if first.version == last.version and start < end else None


def all_addresses_like(address: str) -> Addresses:
    """Return all addresses of the IP version that *address* has."""
    return Addresses.of("::/0" if ":" in address else "0.0.0.0/0")


def _number(address: IPv4Address | IPv6Address) -> int:
    return int(address) + (_IPV6_START if address.version == 6 else 0)


def _address(number: int) -> IPv4Address | IPv6Address:
    return IPv6Address(number - _IPV6_START) if number >= _IPV6_START else IPv4Address(number)
