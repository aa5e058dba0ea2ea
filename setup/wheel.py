"""What hatchling does when it makes the wheel: there the command is called ``pvefleet``, and its texts say so.

In a checkout they say ``fab cluster.status``, which is what works there; what is printed has to work as it is pasted.
"""

import re
import struct
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_COMMANDS = re.compile(rb"\bfab(?=\s+(?:-|\{|\"|[a-z]+\.[a-z]|(?:TASK|explain|completion|parse)\b))|\binv(?= lab\.)")
"""A command wherever it stands in a text, also where that goes on in the next line of the source."""


class Wheel(BuildHookInterface):
    """Found by hatchling, as pyproject.toml names this file."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Put a file with our command's name into the place of each that tells somebody what to type."""
        if version == "editable":
            raise SystemExit("pip install -e is not offered: after `make setup` a checkout has .venv/bin/fab")
        self._folder = tempfile.TemporaryDirectory(prefix="pvefleet-wheel-")
        for number, file in enumerate(self.build_config.builder.recurse_included_files()):
            before = Path(file.path).read_bytes()
            after = _catalogue(before) if file.path.endswith(".mo") else _named(before)
            if after != before:
                changed = Path(self._folder.name, str(number))
                changed.write_bytes(after)
                build_data["force_include"][str(changed)] = file.distribution_path

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002
        """Remove what was only needed until now."""
        self._folder.cleanup()


def _named(text: bytes) -> bytes:
    return _COMMANDS.sub(b"pvefleet", text)


def _catalogue(compiled: bytes) -> bytes:
    """Return the translations with the same names: the texts are found by the English ones."""
    count, *tables = struct.unpack_from("<3I", compiled, 8)

    def text(table: int, number: int) -> bytes:
        length, at = struct.unpack_from("<2I", compiled, table + 8 * number)
        return _named(compiled[at : at + length])

    pairs = sorted(tuple(text(table, number) for table in tables) for number in range(count))
    texts = [pair[0] for pair in pairs] + [pair[1] for pair in pairs]
    places, at = b"", 28 + 16 * count
    for one in texts:
        places += struct.pack("<2I", len(one), at)
        at += len(one) + 1
    head = struct.pack("<7I", 0x950412DE, 0, count, 28, 28 + 8 * count, 0, 28 + 16 * count)
    return head + places + b"".join(one + b"\0" for one in texts)
