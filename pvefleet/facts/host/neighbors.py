"""The MAC addresses behind the IP addresses that a node talks to. Reading the kernel's table sends no packet."""

from __future__ import annotations

import json
from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_COMMAND = "ip -j neigh show"
_SOURCE = Source("neighbors", _COMMAND, 3, quick=True)


def parse_neighbors(answers: Answers) -> Seen[Mapping[str, str]]:
    """Return the MAC address of each resolved neighbor, in lower case, by its IP address."""
    return answers.read(_SOURCE.name, "ip neigh", _neighbors)


def _neighbors(text: str) -> Mapping[str, str]:
    try:
        return {str(entry["dst"]): entry["lladdr"].lower() for entry in json.loads(text) if "lladdr" in entry}
    except (ValueError, KeyError, TypeError, AttributeError):
        raise ParseError("ip neigh", "expected a list of neighbors", excerpt=text[:80]) from None


NEIGHBORS = ParsedSection("neighbors", (_SOURCE,), parse_neighbors, notes_only=True)
"""The node's ARP and IPv6 neighbor entries."""
