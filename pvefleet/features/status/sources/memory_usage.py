"""How much of a node's memory is in use."""

from __future__ import annotations

import re

from parsers.errors import ParseError
from pvefleet.facts.host.usage import Usage
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

_MEMORY = """\
while read -r key amount _; do
  case $key in MemTotal: | MemAvailable:) echo "$key $amount" ;; esac
  [ "$key" != MemAvailable: ] || break
done </proc/meminfo
"""


def _memory(text: str) -> Usage:
    match = re.fullmatch(r"MemTotal: (\d{1,20})\nMemAvailable: (\d{1,20})\n", text)
    if match is None:
        raise ParseError("meminfo", "expected MemTotal and MemAvailable", excerpt=text[:80])
    return Usage(int(match[1]) * 1024, (int(match[1]) - int(match[2])) * 1024)


MEMORY_USAGE = section_of(
    Source("memory-usage", _MEMORY, 2, quick=True, inline=True), "/proc/meminfo", _memory, notes_only=True
)
"""The used memory. As in the web interface, the ZFS cache counts as used."""
