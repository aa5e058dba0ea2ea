"""Setup and helpers that tests/recovery/backup/test_backup_command.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.fleet.local import LocalNode


class Disk(LocalNode):
    """This machine, with a folder in the place of the root directory."""

    def __init__(self, name: str, root: Path) -> None:
        super().__init__(name)
        self.root = root

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run it on that folder."""
        words = tuple(word.replace("/var/lib/pvefleet", f"{self.root}/var/lib/pvefleet") for word in argv)
        program = stdin.replace(b'Path("/")', f'Path("{self.root}")'.encode())
        program = program.replace(b"os.uname().nodename", f'"{self.name}"'.encode())
        return super().run(words, timeout=timeout, stdin=program)
