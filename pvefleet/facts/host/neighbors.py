"""The MAC addresses behind the IP addresses that a node talks to. Reading the kernel's table sends no packet."""

from __future__ import annotations

import json
from collections.abc import Mapping

from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting

_COMMAND = "ip -j neigh show"


def _neighbors(text: str) -> Mapping[str, str]:
    with expecting("ip neigh", "expected a list of neighbors", text):
        return {str(entry["dst"]): entry["lladdr"].lower() for entry in json.loads(text) if "lladdr" in entry}


NEIGHBORS = section_of(Source("neighbors", _COMMAND, 3, quick=True), "ip neigh", _neighbors, notes_only=True)
"""The node's ARP and IPv6 neighbor entries."""
