"""A node's software RAID arrays."""

from __future__ import annotations

import re

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source
from pvefleet.facts.storage.device_mapper import INACTIVE, RaidArray

_MDSTAT = Source("mdstat", "[ ! -e /proc/mdstat ] || cat /proc/mdstat", 3)
_ARRAY = re.compile(r"^(md\S*) : (\S+)(?: \([a-z-]+\))?(?: ([^\s\[]+)(?!\S))?(.*)((?:\n[ \t]+\S.*)*)", re.MULTILINE)
"""The name, state, level and members of an array, and its indented lines."""
_MEMBER = re.compile(r"(\S+)\[\d+\]((?:\([A-Z]\))*)")
_CONTAINER = re.compile(r"super external:\w")
"""An IMSM or DDF container holds only metadata and is always inactive. The arrays in it have ``external:/mdN/M``."""


def _arrays(text: str) -> tuple[RaidArray, ...]:
    if text and not text.startswith("Personalities :"):
        raise ParseError("mdstat", "expected the list of personalities", excerpt=text[:80])
    arrays = []
    for name, state, level, devices, details in _ARRAY.findall(text):
        if state == INACTIVE and _CONTAINER.search(details):
            continue
        flags = dict(sorted(_MEMBER.findall(devices)))
        failed = tuple(member for member in flags if "(F)" in flags[member])
        counts, recovery = re.search(r"\[(\d+)/(\d+)\]", details), re.search(r"recovery *= *([\d.]+%)", details)
        wanted, working = map(int, counts.groups()) if counts else (0, 0)
        progress = recovery[1] if recovery else ""
        arrays.append(RaidArray(name, level, tuple(flags), failed, wanted, working, progress, state))
    return tuple(arrays)


RAID_ARRAYS = section_of(_MDSTAT, "/proc/mdstat", _arrays, name="md-raid", notes_only=True)
"""The node's md arrays. jc parses only ``mdadm --detail``, which needs mdadm and reads the disks."""
