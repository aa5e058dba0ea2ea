"""Proxmox VE's section files: ``type: id``, indented ``key value`` lines, and a blank line at the end of each section.

storage.cfg, replication.cfg and the HA configuration files have this format. ``ha-manager config`` prints it without
the space after the colon. Lines that begin with ``#`` are comments, which Proxmox VE drops when it next writes the
file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._source import ConfigurationFile
from parsers.errors import ParseError

_HEADING = re.compile(r"([a-z][a-z0-9-]*):[ \t]*([A-Za-z0-9_][^\s:]*)[ \t]*")
_OPTION = re.compile(r"[ \t]+([A-Za-z][A-Za-z0-9_.-]*)(?:[ \t]+(.*\S))?[ \t]*")
_PLACEHOLDER = re.compile(r"[ \t]+<[a-z]+-[0-9a-f]+>\s*")
"""An option of which not even the key has left the node."""


@dataclass(frozen=True, slots=True)
class ConfigSection:
    """One section, and the conversions of its options.

    Attributes:
        type: the part of the header before the colon.
        id: the part of the header after the colon.
        line: the line number of the header.
        options: the value and line number for each key; the value is empty for a bare key.
    """

    source: ConfigurationFile
    type: str
    id: str
    line: int
    options: dict[str, tuple[str, int]]

    def get(self, key: str) -> str | None:
        """Return the value of *key*, or None."""
        return self.options[key][0] if key in self.options else None

    def extra(self, known: frozenset[str]) -> tuple[tuple[str, str], ...]:
        """Return the options whose keys are not *known*."""
        return tuple((key, value) for key, (value, _) in self.options.items() if key not in known)

    def required(self, key: str) -> str:
        """Return the value of *key*, which must be present."""
        value = self.get(key)
        if not value:
            raise self.source.error(f"{key!r} is missing in this section", self.line)
        return value

    def integer(self, key: str) -> int | None:
        """Return the integer at *key*, or None if it is not set."""
        if key not in self.options:
            return None
        value, line = self.options[key]
        return self.source.integer(value, key, line)

    def fraction(self, key: str) -> float | None:
        """Return the number at *key*, or None if it is not set."""
        if key not in self.options:
            return None
        value, line = self.options[key]
        return self.source.fraction(value, key, line)

    def flag(self, key: str) -> bool | None:
        """Return the boolean at *key*: a bare key or one of Proxmox VE's spellings. Return None if it is not set."""
        if key not in self.options:
            return None
        value, line = self.options[key]
        return self.source.choice(value.lower(), _TRUTH, key, line)

    def words(self, key: str) -> tuple[str, ...]:
        """Return the entries of the list at *key*, which are separated by commas, semicolons or whitespace."""
        value = self.get(key) or ""
        return tuple(word for word in re.split(r"[,;\s]+", value) if word)

    def priorities(self, key: str) -> tuple[tuple[str, int | None], ...]:
        """Return the entries of a list such as ``pve1:2,pve2``, each with the priority after its colon."""
        found: list[tuple[str, int | None]] = []
        for entry in self.words(key):
            name, colon, number = entry.partition(":")
            line = self.options[key][1]
            if not name:
                raise self.source.error(f"{key} has an entry without a node name", line)
            found.append((name, self.source.integer(number, f"priority of {name}", line) if colon else None))
        return tuple(found)

    def error(self, reason: str) -> ParseError:
        """Return an error about the header of the section."""
        return self.source.error(reason, self.line)


def read_sections(parser: str, text: str) -> list[ConfigSection]:
    """Return the sections of a file, which may be empty. *parser* is the name of the parser, for errors.

    Raises:
        ParseError: a line is not understood, or a section or an option occurs twice.
    """
    source = ConfigurationFile(parser, text)
    source.refuse_complaint()
    sections: dict[tuple[str, str], ConfigSection] = {}
    current: ConfigSection | None = None
    for number, line in enumerate(source.lines, 1):
        if line.lstrip().startswith("#") or _PLACEHOLDER.fullmatch(line):
            continue
        if not line.strip():
            current = None
        elif current is not None and (option := _OPTION.fullmatch(line)):
            if option[1] in current.options:
                raise source.error("duplicate option", number)
            current.options[option[1]] = (option[2] or "", number)
        elif heading := _HEADING.fullmatch(line):
            if (heading[1], heading[2]) in sections:
                raise source.error("duplicate section", number)
            current = sections[heading[1], heading[2]] = ConfigSection(source, heading[1], heading[2], number, {})
        else:
            raise source.error("expected a section header or an option", number)
    return list(sections.values())


_TRUTH = {
    "": True,
    "1": True,
    "on": True,
    "yes": True,
    "true": True,
    "0": False,
    "off": False,
    "no": False,
    "false": False,
}
