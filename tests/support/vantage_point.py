"""A vantage point whose probes return the results that a test specifies."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from pvefleet.core.node import CommandResult
from tests.support.in_memory.node import NOW


@dataclass
class ScriptedVantagePoint:
    """A node whose sources return *answers*. Any other source times out. *broken* omits the output's end marker."""

    answers: dict[str, tuple[str, str, str]] = field(default_factory=dict)
    name: str = "pve01"
    via: str = ""
    broken: bool = False

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        names = re.search(rb"^names='([^']*)'", stdin, re.M)
        assert names
        out = ""
        for source in names[1].decode().split():
            status, text, stderr = self.answers.get(source, ("124", "", ""))
            out += f"\n@{argv[-1]} {source} {status}\n{text}\n@{argv[-1]} stderr\n{stderr}"
        end = "" if self.broken else f"\n@{argv[-1]} end {NOW - 3} {NOW}\n"
        return CommandResult(0, (out + end).encode(), b"")

    def close(self) -> None:
        """Do nothing, because no connection is open."""
