"""The pve-ha-manager version of each release, and the versions that introduced HA features."""

from __future__ import annotations

from lab.pve import pveversion

RULES = (5, 0, 2)
PURGE = (5, 0, 7)
CHECKS_TYPE = (5, 1, 1)
DISARM = (5, 1, 3)
AVOIDS = (5, 2, 0)
"""Rules can name nodes to avoid. The real package supports this since 5.2.5, which pve-manager 9.2.11 requires."""


def of(release: str) -> tuple[int, ...]:
    """Return the pve-ha-manager version of a release such as "9.2" or "8"."""
    minor = {name.partition(".")[0]: name for name in sorted(pveversion.RELEASES)}
    _, _, packages = pveversion.RELEASES[minor.get(release, release)]
    text = packages.get("pve-ha-manager", pveversion.PACKAGES["pve-ha-manager"])
    return tuple(int(number) for number in text.split("."))
