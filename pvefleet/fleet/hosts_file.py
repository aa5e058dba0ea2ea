"""A hosts.toml that is about to be written: as it is now, and as it will be. It is replaced at once, or not at all."""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import Inventory
from pvefleet.fleet.hosts_editing import CannotEditError, Change, edited
from pvefleet.fleet.hosts_schema import SchemaError
from pvefleet.fleet.inventory import built, load
from pvefleet.fleet.toml_file import read_toml, toml_text

_MARK = b"\xef\xbb\xbf"
"""What editors on Windows put in front."""


@dataclass(frozen=True, slots=True)
class HostsFile:
    """One hosts.toml, or the place where there is none yet.

    Attributes:
        data: what is in it; None where it does not exist.
        text: the same with plain line ends.
        inventory: what it says; without a cluster where it says nothing yet.
    """

    path: Path
    data: bytes | None
    text: str
    inventory: Inventory

    def require_writable(self) -> None:
        """Refuse, before anybody is asked anything, where it or the file of the host keys is not ours to write."""
        known_hosts = self.inventory.known_hosts
        places = [next(one for one in self.path.resolve().parents if one.exists())]
        places.append(next(one for one in (known_hosts, *known_hosts.parents) if one.exists()))
        for place, file in zip(places, (self.path, known_hosts), strict=True):
            if not os.access(place, os.W_OK):
                raise UsageError(
                    f"cannot write {file}: permission denied", hint="use a writable file: PVEFLEET_HOSTS=~/hosts.toml"
                )

    def changed(self, changes: Sequence[Change]) -> tuple[str, Inventory]:
        """Return its text with these changes, and what that says.

        Raises:
            Refused: it cannot be written so, or would be no hosts.toml.
        """
        try:
            text = edited(self.text, changes)
            return text, built(self.path, tomllib.loads(text))
        except CannotEditError as error:
            message = f"cannot edit {self.path} automatically without changing the rest of the file"
            raise Refused(message, hint=f"add this setting manually: {error}") from error
        except SchemaError as error:
            raise Refused(
                f"the change would make {self.path} invalid: {'.'.join(error.keys)}: {error.reason}", hint=error.hint
            ) from error

    def write(self, text: str) -> None:
        """Put *text* in its place, with its own line ends; a link stays one.

        Raises:
            UsageError: it cannot be written.
            Refused: somebody has changed it meanwhile.
        """
        file = self.path.resolve()
        new = file.with_name(f".{file.name}.{os.getpid()}")
        try:
            if (file.read_bytes() if file.exists() else None) != self.data:
                message = f"{self.path} was modified by another process and has not been overwritten"
                raise Refused(message, hint="run the command again")
            file.parent.mkdir(parents=True, exist_ok=True)
            with new.open("wb") as stream:
                stream.write(self._encoded(text))
                stream.flush()
                os.fsync(stream.fileno())
            if self.data is not None:
                new.chmod(file.stat().st_mode & 0o7777)
                with suppress(PermissionError):
                    os.chown(new, file.stat().st_uid, file.stat().st_gid)
            new.replace(file)
        except OSError as error:
            raise UsageError(f"cannot write {self.path}: {error.strerror}") from error
        finally:
            with suppress(OSError):
                new.unlink(missing_ok=True)

    def _encoded(self, text: str) -> bytes:
        data = self.data or b""
        ends = re.search(rb"\r\n?|\n", data)
        mark = _MARK if data.startswith(_MARK) else b""
        return mark + text.encode().replace(b"\n", ends[0] if ends else b"\n")


def read_hosts_file(path: Path) -> HostsFile:
    """Return the hosts.toml at *path*, which may not exist yet, or say nothing.

    Raises:
        InventoryError, UsageError: it is no hosts.toml.
    """
    nothing = Inventory(path, (), (), (), path.parent / "known_hosts")
    if not path.exists():
        return HostsFile(path, None, "", nothing)
    said = read_toml(path)
    return HostsFile(path, path.read_bytes(), toml_text(path), load(path) if "clusters" in said else nothing)
