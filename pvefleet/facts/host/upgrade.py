"""What ``apt-get dist-upgrade`` would do on a node."""

from __future__ import annotations

from parsers import apt_get_s
from parsers.apt_get_s import Upgrade
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

_SECONDS = 30
"""apt takes a second or two, and much longer on a busy node with a slow disk."""

UPGRADE_SOURCES = (Source("upgrade", "apt-get -s dist-upgrade", _SECONDS),)


def parse_upgrade(answers: Answers) -> Seen[Upgrade]:
    """Return what an upgrade would do, according to the node's current package lists."""
    return answers.read("upgrade", "apt-get -s dist-upgrade", apt_get_s.read)


UPGRADE = ParsedSection("upgrade", UPGRADE_SOURCES, parse_upgrade)
"""What an upgrade of all packages would do. It costs a second of CPU time."""
