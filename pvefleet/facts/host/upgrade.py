"""What ``apt-get dist-upgrade`` would do on a node."""

from __future__ import annotations

from parsers import apt_get_s
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

_SECONDS = 30
"""apt takes a second or two, and much longer on a busy node with a slow disk."""


UPGRADE = section_of(Source("upgrade", "apt-get -s dist-upgrade", _SECONDS), "apt-get -s dist-upgrade", apt_get_s.read)
"""What an upgrade of all packages would do. It costs a second of CPU time."""
