"""``apt-get -s dist-upgrade``: what an upgrade of all packages would do. Exit status 0.

Schema::

    {"upgraded": integer, "new": integer, "removed": integer, "kept_back": integer,
     "installs": [{"name": string, "old": string or null, "new": string}],
     "removals": [{"name": string, "old": string or null, "new": null}],
     "held_back": [string]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "apt_get_s"
info = Info("`apt-get -s dist-upgrade` command parser", magic_commands=("apt-get -s dist-upgrade",))

_COUNTS = re.compile(
    r"([0-9]+) upgraded, ([0-9]+) newly installed, (?:[0-9]+ reinstalled, )?(?:[0-9]+ downgraded, )?"
    r"([0-9]+) to remove and ([0-9]+) not upgraded\."
)
_HELD_BACK = (
    "The following packages have been kept back:",
    "The following upgrades have been deferred due to phasing:",
)
_PARTLY_INSTALLED = re.compile(r"[0-9]+ not fully installed or removed\.")
_INSTALL = re.compile(r"Inst (\S+)(?: \[([^\]\s]+)\])? \(([^\s()]+)(?: [^()]*)?\)(?: \[[^\]]*\])*")
_REMOVAL = re.compile(r"(?:Remv|Purg) (\S+)(?: \[([^\]\s]+)\])?(?: \[[^\]]*\])*")
_CONFIGURE = re.compile(r"Conf \S+ \(.*\)(?: \[[^\]]*\])*")


@dataclass(frozen=True, slots=True)
class PackageChange:
    """A package that would be installed, removed or upgraded.

    Attributes:
        name: the package name, with ``:ARCH`` for a foreign architecture.
        old: the installed version; None for a new package.
        new: the version to be installed; None for a package that would be removed.
    """

    name: str
    old: str | None
    new: str | None


@dataclass(frozen=True, slots=True)
class Upgrade:
    """The effect of an upgrade: apt's summary counts, and the individual packages."""

    upgraded: int
    new: int
    removed: int
    kept_back: int
    installs: tuple[PackageChange, ...]
    removals: tuple[PackageChange, ...]
    held_back: tuple[str, ...] = ()


def read(text: str) -> Upgrade:
    """Read ``apt-get -s dist-upgrade``.

    Of the text before apt's summary line, only the names of the packages that are held back are used.

    Raises:
        ParseError: the summary line is missing, a later line is not understood, or too few packages are listed.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    counts = next(filter(None, map(_COUNTS.fullmatch, source.lines)), None)
    if counts is None:
        raise source.error("apt's summary line with the package counts is missing")
    summary_index = source.lines.index(counts[0])
    upgraded, new, removed, kept_back = (
        source.integer(word, "a package count", summary_index + 1) for word in counts.groups()
    )
    installs: dict[str, PackageChange] = {}
    removals: dict[str, PackageChange] = {}
    for number, line in enumerate(source.lines[summary_index + 1 :], summary_index + 2):
        if match := _INSTALL.fullmatch(line):
            installs[match[1]] = PackageChange(match[1], match[2], match[3])
            # A package that is removed only temporarily does not count as a removal.
            removals.pop(match[1], None)
        elif match := _REMOVAL.fullmatch(line):
            removals[match[1]] = PackageChange(match[1], match[2], None)
        elif not (_CONFIGURE.fullmatch(line) or _PARTLY_INSTALLED.fullmatch(line)):
            raise source.error("unrecognized action in the apt-get output", number)
    if len(installs) < upgraded + new or len(removals) < removed:
        raise source.error("fewer packages are listed than apt's summary line reports", summary_index + 1)
    held_back: list[str] = []
    heading = ""
    for line in source.lines[:summary_index]:
        if not line.startswith(" "):
            heading = line
        elif heading in _HELD_BACK:
            held_back += line.split()
    changes = tuple(installs.values()), tuple(removals.values())
    return Upgrade(upgraded, new, removed, kept_back, *changes, tuple(held_back))


parse = jc_parser(read)
