"""The state of a node's packages, and what pvefleet's last upgrade has changed."""

from __future__ import annotations

from dataclasses import dataclass

from parsers.apt_get_s import PackageChange
from parsers.errors import ParseError
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

STATE_DIRECTORY = "/var/lib/pvefleet"
LISTS_READ = f"{STATE_DIRECTORY}/package-lists"
"""Counts pvefleet's runs of ``apt-get update``. It is written right after each of them."""
UPGRADED = f"{STATE_DIRECTORY}/packages-upgraded"
"""Holds the value of that counter at the last upgrade that left no package to upgrade."""
BEFORE_UPGRADE = f"{STATE_DIRECTORY}/packages-before"
"""Holds the value of that counter when the last upgrade began, and then the output of :data:`LIST_VERSIONS`."""
LIST_VERSIONS = """\
versions() { all=$(dpkg-query -l) && echo "$all" | awk '$1 ~ /^[uihrp][iUFHWt]R?$/ {print $2, $3}'; }
"""
"""Defines ``versions``, which prints the name and version of each installed package."""


@dataclass(frozen=True, slots=True)
class PackageState:
    """The state of a node's packages.

    Attributes:
        lists_read: how often pvefleet has run ``apt-get update``.
        upgraded: the value of *lists_read* at the last complete upgrade; 0 if there was none.
        half_done: packages that are neither installed nor removed, and ``dpkg`` if dpkg was interrupted.
        kept: locally modified configuration files that were kept since the last ``apt-get update``. The packages'
            versions are stored next to them.
    """

    lists_read: int = 0
    upgraded: int = 0
    half_done: tuple[str, ...] = ()
    kept: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class UpgradeRecord:
    """The package changes since the upgrade with this *number* began. The number is 0 if none was recorded."""

    number: int = 0
    changes: tuple[PackageChange, ...] = ()


# apt considers dpkg interrupted as long as its updates directory has a file with a numeric name.
_STATE = f"""\
for what in "lists {LISTS_READ}" "upgraded {UPGRADED}"; do
  [ ! -s "${{what#* }}" ] || echo "${{what%% *}} $(cat "${{what#* }}")"
done
for file in /var/lib/dpkg/updates/[0-9]*; do [ ! -e "$file" ] || {{ echo "half dpkg"; break; }}; done
states=$(dpkg-query -W -f '${{db:Status-Status}} ${{Package}}\\n') || exit
printf '%s\\n' "$states" | sed '/^$/d; /^installed /d; /^not-installed /d; /^config-files /d; s/^[^ ]* /half /'
[ ! -e {LISTS_READ} ] ||
  find /etc -path /etc/pve -prune -o \\( -name '*.dpkg-dist' -o -name '*.ucf-dist' \\) -cnewer {LISTS_READ} -print |
  sed 's/^/kept /; s/\\.[a-z]*-dist$//'
"""

SOURCES = (Source("packages", _STATE, 10, needs_pmxcfs=True),)

_CHANGES = f"{LIST_VERSIONS}[ ! -e {BEFORE_UPGRADE} ] || {{ cat {BEFORE_UPGRADE} && echo now && versions; }}"
CHANGES_SOURCE = Source("package-changes", _CHANGES, 10)
# A list's mtime is the server's, and the mtime of lists/partial also changes when an update fails. The ctime of an
# InRelease file changes whenever apt verifies it, even if it is unchanged. Other Release files give an upper bound.
_AGE = """\
set -- /var/lib/apt/lists/*_InRelease
[ -e "$1" ] || set -- /var/lib/apt/lists/*_Release
[ ! -e "$1" ] || { date +%s && stat -c %Z "$@"; }
"""
AGE_SOURCE = Source("package-lists-age", _AGE, 5)


def _parse(text: str) -> PackageState:
    by_label: dict[str, list[str]] = {"lists": [], "upgraded": [], "half": [], "kept": []}
    for line in text.splitlines():
        label, _, rest = line.partition(" ")
        if label not in by_label or not rest:
            raise ParseError("packages", "unexpected line", excerpt=line[:80])
        by_label[label].append(rest)
    numbers = [
        int(counter) if counter.isdecimal() else 0
        for counter in ("".join(by_label["lists"]), "".join(by_label["upgraded"]))
    ]
    return PackageState(numbers[0], numbers[1], tuple(by_label["half"]), tuple(sorted(by_label["kept"])))


def _upgrade_record(text: str) -> UpgradeRecord:
    if not text:
        return UpgradeRecord()
    number, *lines = text.splitlines()
    if not number.isdecimal() or "now" not in lines:
        raise ParseError("package-changes", "expected a number and two lists of packages", excerpt=text[:80])
    split = lines.index("now")
    old, new = (dict(line.partition(" ")[::2] for line in part) for part in (lines[:split], lines[split + 1 :]))
    names = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
    return UpgradeRecord(int(number), tuple(PackageChange(name, old.get(name), new.get(name)) for name in names))


def _oldest_age(text: str) -> int | None:
    times = text.split()
    if len(times) == 1 or not all(time.isdecimal() for time in times):
        raise ParseError("package-lists-age", "expected the current time and the times of files", excerpt=text[:80])
    return max(0, int(times[0]) - min(map(int, times[1:]))) if times else None


PACKAGES = section_of(SOURCES[0], "/var/lib/dpkg", _parse)
"""The state of the node's packages: upgrades by pvefleet, half-installed packages and kept configuration files."""
PACKAGE_CHANGES = section_of(CHANGES_SOURCE, "dpkg-query -l", _upgrade_record)
"""How the installed packages differ from those before pvefleet's last upgrade."""
LISTS_AGE = section_of(AGE_SOURCE, "/var/lib/apt/lists", _oldest_age)
"""Seconds since apt last verified its oldest package list; None if there are no lists."""
