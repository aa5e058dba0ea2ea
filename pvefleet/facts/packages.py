"""PACKAGES and UPGRADE: how far the node's packages are, and what ``apt-get dist-upgrade`` would do to them."""

from __future__ import annotations

from dataclasses import dataclass

from parsers import apt_get_s
from parsers.apt_get_s import Upgrade
from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

BASE = "/var/lib/pvefleet"
LISTS_READ = f"{BASE}/package-lists"
"""Has how often we have read the package lists anew. It is written right after that."""
UPGRADED = f"{BASE}/packages-upgraded"
"""Has the number that the above had when all packages were upgraded last, with nothing left to do."""


@dataclass(frozen=True, slots=True)
class PackageState:
    """How far a node's packages are.

    Attributes:
        lists_read: how often we have read the package lists anew.
        upgraded: after which of these all packages were upgraded last; 0: never.
        half_done: packages that are neither installed nor gone, ``dpkg`` for one that was interrupted.
        kept: configuration files that were changed here and kept since the lists were read; the packages' own versions
            stand beside them.
    """

    lists_read: int = 0
    upgraded: int = 0
    half_done: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()


# apt takes dpkg for interrupted as long as there is a file with a number for a name.
_STATE = f"""\
for what in "lists {LISTS_READ}" "upgraded {UPGRADED}"; do
  [ ! -s "${{what#* }}" ] || echo "${{what%% *}} $(cat "${{what#* }}")"
done
for file in /var/lib/dpkg/updates/[0-9]*; do [ ! -e "$file" ] || {{ echo "half dpkg"; break; }}; done
dpkg-query -W -f '${{db:Status-Status}} ${{Package}}\\n' |
  sed '/^installed /d; /^not-installed /d; /^config-files /d; s/^[^ ]* /half /'
[ ! -e {LISTS_READ} ] ||
  find /etc -path /etc/pve -prune -o \\( -name '*.dpkg-dist' -o -name '*.ucf-dist' \\) -cnewer {LISTS_READ} -print |
  sed 's/^/kept /; s/\\.[a-z]*-dist$//'
"""
_SECONDS = 30
"""apt takes a second or two, and much longer on a node that has a slow disk and much to do."""

SOURCES = (Source("packages", _STATE, 10, needs_pmxcfs=True),)
UPGRADE_SOURCES = (Source("upgrade", "apt-get -s dist-upgrade", _SECONDS),)


def packages(answers: Answers) -> Seen[PackageState]:
    """Return how far the node's packages are."""
    return answers.read("packages", "/var/lib/dpkg", _parse)


def upgrade(answers: Answers) -> Seen[Upgrade]:
    """Return what an upgrade would do, by the package lists that the node has."""
    return answers.read("upgrade", "apt-get -s dist-upgrade", apt_get_s.read)


def _parse(text: str) -> PackageState:
    said: dict[str, list[str]] = {"lists": [], "upgraded": [], "half": [], "kept": []}
    for line in text.splitlines():
        what, _, rest = line.partition(" ")
        if what not in said or not rest:
            raise ParseError("packages", "unexpected line", excerpt=line[:80])
        said[what].append(rest)
    numbers = [int(one) if one.isdecimal() else 0 for one in ("".join(said["lists"]), "".join(said["upgraded"]))]
    return PackageState(numbers[0], numbers[1], tuple(said["half"]), tuple(sorted(said["kept"])))


PACKAGES = ParsedSection("packages", SOURCES, packages)
"""The state of the node's packages: upgrades by pvefleet, half-installed packages and kept configuration files."""
UPGRADE = ParsedSection("upgrade", UPGRADE_SOURCES, upgrade)
"""What an upgrade of all packages would do. It costs a second of CPU time."""
