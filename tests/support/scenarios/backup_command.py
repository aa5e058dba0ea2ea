"""A local node whose root file system is a test directory, for configuration backups."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.node import CommandResult
from pvefleet.transport.local import LocalNode


class DirectoryNode(LocalNode):
    """A node that runs commands on the test host, with *root* in place of the root directory."""

    def __init__(self, name: str, root: Path) -> None:
        super().__init__(name)
        self.root = root

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Run a command with its paths redirected to *root*, and with the node's name as the host name."""
        arguments = tuple(argument.replace("/var/lib/pvefleet", f"{self.root}/var/lib/pvefleet") for argument in argv)
        program = stdin.replace(b'Path("/")', f'Path("{self.root}")'.encode())
        program = program.replace(b"os.uname().nodename", f'"{self.name}"'.encode())
        return super().run(arguments, timeout=timeout, stdin=program)
