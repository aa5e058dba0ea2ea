"""Read hosts.toml for editing, compute its new content, and replace it atomically."""

from __future__ import annotations

import os
import re
import tomllib
from codecs import BOM_UTF8
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import Inventory
from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.transport.hosts_editing import CannotEditError, HostsChange, apply_changes
from pvefleet.transport.inventory import build_inventory, load_inventory
from pvefleet.transport.toml_file import read_toml, toml_text
from pvefleet.transport.toml_lines import key_text
from pvefleet.transport.toml_records import SchemaError


@dataclass(frozen=True, slots=True)
class HostsFile:
    """A hosts.toml file, which may not exist yet.

    Attributes:
        data: the file's content, or None if it does not exist.
        text: the content as text with LF line endings.
        inventory: the parsed content. It has no clusters if the file does not define any yet.
    """

    path: Path
    data: bytes | None
    text: str
    inventory: Inventory

    def require_writable(self) -> None:
        """Raise UsageError unless hosts.toml and known_hosts can be written. Call this before any prompt."""
        known_hosts = self.inventory.known_hosts
        directories = [next(parent for parent in self.path.resolve().parents if parent.exists())]
        directories.append(next(path for path in (known_hosts, *known_hosts.parents) if path.exists()))
        for existing, file in zip(directories, (self.path, known_hosts), strict=True):
            if not os.access(existing, os.W_OK):
                raise UsageError(
                    f"cannot write {file}: permission denied", hint="use a writable file: PVEFLEET_HOSTS=~/hosts.toml"
                )

    def with_changes(self, changes: Sequence[HostsChange]) -> tuple[str, Inventory]:
        """Return the text with *changes* applied, and the inventory that it defines.

        Raises:
            Refused: the changes cannot be applied, or would make the file invalid.
        """
        try:
            text = apply_changes(self.text, changes)
            return text, build_inventory(self.path, tomllib.loads(text))
        except CannotEditError as error:
            message = f"cannot edit {self.path} automatically without changing the rest of the file"
            raise Refused(message, hint=f"add this setting manually: {error}") from error
        except SchemaError as error:
            raise Refused(
                f"the change would make {self.path} invalid: {key_text(error.keys)}: {error.reason}", hint=error.hint
            ) from error

    def write(self, text: str) -> None:
        """Replace the file's content with *text*. The line endings, and a symbolic link to the file, are preserved.

        Raises:
            UsageError: the file cannot be written.
            Refused: the file has been modified since it was read.
        """
        file = self.path.resolve()
        try:
            if (file.read_bytes() if file.exists() else None) != self.data:
                message = f"{self.path} was modified by another process and has not been overwritten"
                raise Refused(message, hint="run the command again")
            file.parent.mkdir(parents=True, exist_ok=True)
            mode, owner = None, None
            if self.data is not None:
                status = file.stat()
                mode, owner = status.st_mode & 0o7777, (status.st_uid, status.st_gid)
            replace_file(file, self._encoded(text), mode=mode, owner=owner, require_directory_sync=False)
        except OSError as error:
            raise UsageError(f"cannot write {self.path}: {error.strerror}") from error

    def _encoded(self, text: str) -> bytes:
        data = self.data or b""
        line_ending = re.search(rb"\r\n?|\n", data)
        bom = BOM_UTF8 if data.startswith(BOM_UTF8) else b""  # Editors on Windows write it.
        return bom + text.encode().replace(b"\n", line_ending[0] if line_ending else b"\n")


def read_hosts_file(path: Path) -> HostsFile:
    """Read the hosts.toml at *path*, which may be missing or empty.

    Raises:
        InventoryError, UsageError: the file is not a valid hosts.toml.
    """
    empty = Inventory(path, (), (), (), path.parent / "known_hosts")
    if not path.exists():
        return HostsFile(path, None, "", empty)
    document = read_toml(path)
    return HostsFile(
        path, path.read_bytes(), toml_text(path), load_inventory(path) if "clusters" in document else empty
    )
