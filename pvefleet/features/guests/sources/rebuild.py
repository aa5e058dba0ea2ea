"""When /etc/pve was last rebuilt from a backup."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

ORIGIN = "pvefleet-restored-from"
"""A file in /etc/pve with the fingerprint of the backup from which it was rebuilt. Its keys may be new since.

The second line has the two times of :class:`Rebuild`. Releases up to 0.5.0 wrote only the first line.
"""


@dataclass(frozen=True, slots=True)
class Rebuild:
    """When /etc/pve was rebuilt from a backup, in seconds since the epoch. Both times are 0 if they were not recorded.

    Attributes:
        config_time: when the backup was made. /etc/pve lacks the changes between this time and *time*.
    """

    config_time: int = 0
    time: int = 0

    def has_missed(self, moment: int) -> bool:
        """Return whether /etc/pve may lack what happened at *moment*."""
        return not self.time or self.config_time < moment <= self.time


_ORIGIN = f"[ ! -e /etc/pve/{ORIGIN} ] || cat /etc/pve/{ORIGIN}"


def _rebuild(text: str) -> Rebuild | None:
    times = text.partition("\n")[2].split()
    if len(times) not in (0, 2) or not all(map(str.isdecimal, times)):
        raise ParseError(ORIGIN, "expected two times", line=2, excerpt=" ".join(times)[:80])
    return Rebuild(*map(int, times)) if text.strip() else None


ORIGIN_SOURCE = Source("restore-origin", _ORIGIN, 3, needs_pmxcfs=True, quick=True)
REBUILD = section_of(ORIGIN_SOURCE, f"/etc/pve/{ORIGIN}", _rebuild, name="rebuild", notes_only=True)
"""The last rebuild of /etc/pve from a backup; None without a problem if there was none."""
