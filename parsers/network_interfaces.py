"""``/etc/network/interfaces``: the network configuration that ifupdown2 applies.

The files that ``source`` lines name are listed, not read. Names, keys and values are kept as they are written.

Schema::

    {"auto": [string], "sources": [string], "other": [string],
     "stanzas": [{"name": string, "family": string or null, "method": string or null, "options": [[string, string]]}]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import ConfigurationFile, Source

NAME = "network_interfaces"
info = Info("`/etc/network/interfaces` file parser", ("file",))

_AUTO = ("auto", "allow-auto")
_SOURCE = ("source", "source-directory")
_OTHER_STANZAS = ("vlan", "mapping", "rename", "no-auto-down", "no-scripts")


@dataclass(frozen=True, slots=True)
class Stanza:
    """One ``iface`` stanza. An interface may have several, such as one for IPv4 and one for IPv6.

    Attributes:
        family: ``inet`` or ``inet6``; None if the line omits it.
        method: ``static``, ``manual``, ``dhcp`` and so on; None if the line omits it.
        options: pairs of key and value, in order. A key may occur several times.
    """

    name: str
    family: str | None
    method: str | None
    options: tuple[tuple[str, str], ...]

    def values(self, key: str) -> tuple[str, ...]:
        """Return the values of *key*, such as ``bridge-ports``. As in ifupdown2, ``bridge_ports`` is the same key."""
        return tuple(value for name, value in self.options if name.replace("_", "-") == key)


@dataclass(frozen=True, slots=True)
class InterfacesFile:
    """One configuration file.

    Attributes:
        auto: the interfaces that are brought up at boot.
        sources: the patterns of the ``source`` and ``source-directory`` lines.
        other: all remaining lines outside ``iface`` stanzas, such as ``allow-hotplug eno1``.
    """

    auto: tuple[str, ...]
    sources: tuple[str, ...]
    other: tuple[str, ...]
    stanzas: tuple[Stanza, ...]


def read(text: str) -> InterfacesFile:
    """Read ``/etc/network/interfaces`` or a file that it includes.

    Raises:
        ParseError: an ``iface`` line has no name, or the text has no ``auto``, ``source`` or ``iface`` line.
    """
    source = ConfigurationFile(NAME, text)
    source.refuse_nothing()
    source.refuse_complaint()
    auto: list[str] = []
    sources: list[str] = []
    other: list[str] = []
    stanzas: list[tuple[list[str], list[tuple[str, str]]]] = []
    options: list[tuple[str, str]] | None = None
    for line in _logical_lines(source):
        key, *words = line.split()
        if key == "iface":
            if not words:
                raise source.error("an iface line has no interface name")
            options = []
            stanzas.append((words, options))
        elif key in _AUTO or key in _SOURCE:
            (auto if key in _AUTO else sources).extend(words)
            options = None
        elif options is None or key in _OTHER_STANZAS or key.startswith("allow-"):
            other.append(line)
            options = None
        else:
            options.append((key, line.removeprefix(key).strip()))
    if not (auto or sources or stanzas):
        raise source.error("no auto, source or iface line found")
    return InterfacesFile(tuple(auto), tuple(sources), tuple(other), tuple(_stanza(*stanza) for stanza in stanzas))


def _logical_lines(source: Source) -> list[str]:
    """Return the lines without comments and blank lines. A line that ends in a backslash continues on the next."""
    lines = (line.strip() for line in re.sub(r"\\\n", "", source.text).split("\n"))
    return [line for line in lines if line and not line.startswith("#")]


def _stanza(words: list[str], options: list[tuple[str, str]]) -> Stanza:
    family, method = (*words[1:], None, None)[:2]
    return Stanza(words[0], family, method, tuple(options))


parse = jc_parser(read)
