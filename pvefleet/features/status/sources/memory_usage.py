"""How much of a node's memory is in use."""

from __future__ import annotations

import re

from parsers.errors import ParseError
from pvefleet.facts.host.usage import Usage
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_MEMORY = """\
while read -r key amount _; do
  case $key in MemTotal: | MemAvailable:) echo "$key $amount" ;; esac
  [ "$key" != MemAvailable: ] || break
done </proc/meminfo
"""


def parse_memory(answers: Answers) -> Seen[Usage]:
    """Return the memory usage. As in the web interface, the ZFS cache counts as used."""
    return answers.read("memory-usage", "/proc/meminfo", _memory)


def _memory(text: str) -> Usage:
    match = re.fullmatch(r"MemTotal: (\d{1,20})\nMemAvailable: (\d{1,20})\n", text)
    if match is None:
        raise ParseError("meminfo", "expected MemTotal and MemAvailable", excerpt=text[:80])
    return Usage(int(match[1]) * 1024, (int(match[1]) - int(match[2])) * 1024)


MEMORY_USAGE = ParsedSection(
    "memory-usage", (Source("memory-usage", _MEMORY, 2, quick=True, inline=True),), parse_memory, notes_only=True
)
"""The used memory."""
