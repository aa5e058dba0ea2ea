"""``cluster.fw`` and ``host.fw``: the configuration of the Proxmox VE firewall.

Like pve-firewall, the parser skips lines that it does not understand; they are listed in ``skipped``. Names, keywords
and values are kept as they are written, and are not validated.

Schema::

    {"options": [[string, string]],
     "aliases": [{"line": integer, "name": string, "network": string}],
     "ipsets": [{"line": integer, "name": string, "entries": [string]}],
     "groups": [{"name": string, "rules": [RULE]}], "rules": [RULE], "skipped": [string]}

    RULE: {"line": integer, "text": string, "enabled": boolean, "type": string, "action": string,
           "macro": string or null, "options": [[string, string]]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import ConfigurationFile, Source

NAME = "firewall_conf"
info = Info("`cluster.fw` and `host.fw` file parser", ("file",))

_HEADER = re.compile(r"\[(options|aliases|rules)\]|\[(ipset|group)\s+(\S+)\]\s*(?:#.*)?", re.IGNORECASE)
_OPTION = re.compile(r"(\w+):\s*(\S+)")
_ALIAS = re.compile(r"(\S+)\s(\S+)")
_ENTRY = re.compile(r"!?\s*\S+")
_RULE = re.compile(r"(\|?)([A-Za-z]+)\s+(?:([^\s(]+)\((\w+)\)|(\S+))((?:\s+-\S+ \S+)*)")

_Lines = list[tuple[int, str]]


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule, such as ``IN SSH(ACCEPT) -source 192.0.2.0/24``.

    Attributes:
        text: the line without its comment.
        type: ``IN``, ``OUT``, ``FORWARD`` or ``GROUP``, in any case.
        action: ``ACCEPT``, ``DROP`` or ``REJECT``, or the name of the security group.
        options: pairs of option and value. The options have no leading dashes.
    """

    line: int
    text: str
    enabled: bool
    type: str
    action: str
    macro: str | None
    options: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Alias:
    """A name for an address or a network."""

    line: int
    name: str
    network: str


@dataclass(frozen=True, slots=True)
class IpSet:
    """A named set of networks and aliases. An entry that begins with ``!`` is excluded from the set."""

    line: int
    name: str
    entries: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Group:
    """A security group: a named list of rules."""

    name: str
    rules: tuple[Rule, ...]


@dataclass(frozen=True, slots=True)
class FirewallConf:
    """One configuration file. Everything is in the order of the file."""

    options: tuple[tuple[str, str], ...] = ()
    aliases: tuple[Alias, ...] = ()
    ipsets: tuple[IpSet, ...] = ()
    groups: tuple[Group, ...] = ()
    rules: tuple[Rule, ...] = ()
    skipped: tuple[str, ...] = ()

    def option(self, key: str) -> str | None:
        """Return the last value of the option *key*, which is in lower case."""
        return next((value for name, value in reversed(self.options) if name.lower() == key), None)


def read(text: str) -> FirewallConf:
    """Read ``cluster.fw`` or ``host.fw``.

    Raises:
        ParseError: the text has no section.
    """
    source = ConfigurationFile(NAME, text)
    source.refuse_nothing()
    source.refuse_complaint()
    sections, skipped = _sections(source)

    def matches(pattern: re.Pattern[str], lines: _Lines, *, comments: bool = True) -> list[tuple[int, re.Match[str]]]:
        found = []
        for number, line in lines:
            if match := pattern.fullmatch(line.partition("#")[0].rstrip() if comments else line):
                found.append((number, match))
            else:
                skipped.append(line)
        return found

    def lines_of(kind: str) -> _Lines:
        return [line for section, _, _, lines in sections if section == kind for line in lines]

    def rules(lines: _Lines) -> tuple[Rule, ...]:
        return tuple(_rule(number, match) for number, match in matches(_RULE, lines))

    return FirewallConf(
        options=tuple((match[1], match[2]) for _, match in matches(_OPTION, lines_of("options"), comments=False)),
        aliases=tuple(Alias(number, match[1], match[2]) for number, match in matches(_ALIAS, lines_of("aliases"))),
        ipsets=tuple(
            IpSet(number, name, tuple(match[0] for _, match in matches(_ENTRY, lines)))
            for kind, name, number, lines in sections
            if kind == "ipset"
        ),
        groups=tuple(Group(name, rules(lines)) for kind, name, _, lines in sections if kind == "group"),
        rules=rules(lines_of("rules")),
        skipped=tuple(skipped),
    )


def has_section(text: str) -> bool:
    """Check whether *text* has a section. pve-firewall treats a file without one as empty."""
    return any(_HEADER.fullmatch(line.strip()) for line in text.split("\n"))


def _sections(source: Source) -> tuple[list[tuple[str, str, int, _Lines]], list[str]]:
    """Return the kind, name, line number and lines of each section, and the lines before the first section."""
    sections: list[tuple[str, str, int, _Lines]] = []
    before = []
    for number, line in enumerate(map(str.strip, source.lines), 1):
        if not line or line.startswith("#"):
            continue
        if header := _HEADER.fullmatch(line):
            sections.append(((header[1] or header[2]).lower(), header[3] or "", number, []))
        elif sections:
            sections[-1][3].append((number, line))
        else:
            before.append(line)
    if not sections:
        raise source.error("no section such as [OPTIONS] or [RULES] found")
    return sections, before


def _rule(number: int, match: re.Match[str]) -> Rule:
    words = match[6].split()
    options = tuple((key.lstrip("-"), value) for key, value in zip(words[::2], words[1::2], strict=True))
    return Rule(number, match[0], not match[1], match[2], match[4] or match[5], match[3], options)


parse = jc_parser(read)
