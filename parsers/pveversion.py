"""``pveversion``: the version of Proxmox VE on this node, and the running kernel. Exit status 0.

Schema::

    {"package": string, "version": string, "repoid": string, "kernel": string}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "pveversion"
info = Info("`pveversion` command parser", magic_commands=("pveversion",))

_LINE = re.compile(r"(pve-manager|proxmox-ve)/([0-9][^/\s]*)/([0-9a-z]+) \(running kernel: (\S+)\)\s*")


@dataclass(frozen=True, slots=True)
class PveVersion:
    """The installed version of Proxmox VE and the running kernel.

    Attributes:
        package: ``pve-manager``.
        version: the package version, such as ``9.2.11``.
        repoid: the commit that the package was built from.
        kernel: release of the running kernel.
    """

    package: str
    version: str
    repoid: str
    kernel: str


def read(text: str) -> PveVersion:
    """Read ``pveversion`` without options.

    Raises:
        ParseError: the text is anything but the single version line.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    match = source.match(_LINE, 1, "expected the version line of pveversion")
    if len(source.lines) > 1:
        raise source.error("unexpected text after the version line", 2)
    return PveVersion(match[1], match[2], match[3], match[4])


parse = jc_parser(read)
