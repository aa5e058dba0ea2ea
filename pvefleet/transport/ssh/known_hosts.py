"""Read and extend a known_hosts file in which host keys are pinned under the node names of hosts.toml.

A name identifies a host at any address, so one line per node is enough, and an address that moves to another host is
detected. All plain forms are supported: ``NAME``, lists, ``[NAME]:PORT``, hashed names and wildcards. Lines that cannot
be parsed are reported, never silently skipped.
"""

from __future__ import annotations

import base64
import binascii
import fcntl
import hashlib
import hmac
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from pvefleet.core.errors import InventoryError

_TYPE = re.compile(r"[a-z0-9@.-]+\Z")
_PORT = re.compile(r"\[(.*)\]:[0-9]+\Z")


class HostKeysError(InventoryError):
    """A known_hosts file cannot be read or must not be changed."""


@dataclass(frozen=True, slots=True)
class HostKey:
    """A host's public key. *line* is its line number in known_hosts, or 0 if it was received over the network."""

    name: str
    type: str
    base64: str
    line: int = 0

    @property
    def text(self) -> str:
        """``TYPE BASE64``, as in a ``.pub`` file without its comment."""
        return f"{self.type} {self.base64}"

    @property
    def fingerprint(self) -> str:
        """``SHA256:…``, as `ssh-keygen -lf` prints it."""
        digest = hashlib.sha256(base64.b64decode(self.base64)).digest()
        return "SHA256:" + base64.b64encode(digest).decode().rstrip("=")


@dataclass(frozen=True, slots=True)
class _Line:
    number: int
    revoked: bool
    hosts: str
    type: str
    base64: str


@dataclass(frozen=True, slots=True)
class KnownHosts:
    """A parsed known_hosts file. *problems* describes each unparsable line as ``line 7: REASON``."""

    path: Path
    problems: tuple[str, ...]
    _lines: tuple[_Line, ...]

    def keys(self, name: str) -> tuple[HostKey, ...]:
        """Return the keys pinned under *name*, in the order of the file."""
        return tuple(
            HostKey(name, line.type, line.base64, line.number)
            for line in self._lines
            if not line.revoked and _matches(line.hosts, name)
        )

    def key_types(self, name: str) -> tuple[str, ...]:
        """Return the types of the keys pinned under *name*, in the order of the file."""
        return tuple(key.type for key in self.keys(name))

    def with_keys(self, keys: Iterable[HostKey]) -> KnownHosts:
        """Return a copy in which *keys* are also pinned under their names. The file is not changed."""
        added = tuple(_Line(key.line, False, key.name, key.type, key.base64) for key in keys)
        return replace(self, _lines=(*self._lines, *added))

    def revoked(self, name: str, key: HostKey) -> bool:
        """Check whether a ``@revoked`` line revokes *key* for *name*."""
        return any(line.revoked and line.base64 == key.base64 and _matches(line.hosts, name) for line in self._lines)


def read(path: Path) -> KnownHosts:
    """Read a known_hosts file. A missing file is treated as empty."""
    try:
        data = path.read_bytes()
    except FileNotFoundError:
        data = b""
    except OSError as error:
        raise HostKeysError(f"cannot read the SSH host keys in {path}: {error.strerror}") from error
    return _parse(path, data)


def pinned_keys(path: Path, name: str) -> tuple[HostKey, ...]:
    """Return the keys that *path* pins under *name*.

    Raises:
        HostKeysError: the file cannot be read, or it has no key for *name* and contains an unparsable line.
    """
    hosts = read(path)
    keys = hosts.keys(name)
    if not keys and hosts.problems:
        raise HostKeysError(f"{path}: {hosts.problems[0]}", hint="correct or remove that line")
    return keys


def append(path: Path, key: HostKey, *, additional: bool = False) -> bool:
    """Append *key* to *path* under a file lock. Return False if the key was already pinned.

    Raises:
        HostKeysError: the file cannot be written, or it pins another key of the same type under that name and the new
            key is not *additional*.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with open(path, "a+b", buffering=0, opener=partial(os.open, mode=0o644)) as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            file.seek(0)
            data = file.read()
            pinned = _parse(path, data).keys(key.name)
            if any(old.base64 == key.base64 for old in pinned):
                return False
            for old in pinned:
                if old.type == key.type and not additional:
                    raise HostKeysError(
                        f"{path} line {old.line} has a different {key.type} host key for {key.name}: {old.fingerprint}",
                        hint=f"if {key.name} was reinstalled, remove that line first",
                    )
            gap = b"\n" if data and not data.endswith(b"\n") else b""
            file.write(gap + f"{key.name} {key.text}\n".encode())
            os.fsync(file)
    except OSError as error:
        raise HostKeysError(f"cannot write the SSH host keys to {path}: {error.strerror}") from error
    return True


def remove(path: Path, key: HostKey) -> None:
    """Remove the line that :func:`append` wrote for *key*, and keep all other lines.

    Raises:
        HostKeysError: the file cannot be written.
    """
    appended = f"{key.name} {key.text}\n".encode()
    try:
        with path.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            kept = b"".join(line for line in file if line != appended)
            file.seek(0)
            file.write(kept)
            file.truncate()
    except OSError as error:
        raise HostKeysError(f"cannot write the SSH host keys to {path}: {error.strerror}") from error


def _parse(path: Path, data: bytes) -> KnownHosts:
    lines: list[_Line] = []
    problems: list[str] = []
    for number, raw in enumerate(data.splitlines(), 1):
        try:
            line = _line(number, raw.decode("utf-8").strip())
        except ValueError as error:
            problems.append(f"line {number}: {error}")
            continue
        if line is not None:
            lines.append(line)
    return KnownHosts(path, tuple(problems), tuple(lines))


def _line(number: int, text: str) -> _Line | None:
    if not text or text.startswith("#"):
        return None
    fields = text.split()
    marker = fields.pop(0) if fields[0].startswith("@") else ""
    if marker == "@cert-authority":
        raise ValueError("host certificates (@cert-authority) are not supported")
    if marker not in ("", "@revoked"):
        raise ValueError(f"unknown marker {marker}")
    if len(fields) < 3:
        raise ValueError("expected host names, a key type and a key")
    hosts, kind, key = fields[:3]
    try:
        blob = base64.b64decode(key, validate=True)
    except binascii.Error as error:
        raise ValueError("the key is not valid base64") from error
    embedded_type = blob[4 : 4 + int.from_bytes(blob[:4], "big")].decode("ascii", "replace")
    if not _TYPE.match(kind) or embedded_type != kind:
        raise ValueError(f"the key does not match its declared type {kind}")
    return _Line(number, marker == "@revoked", hosts, kind, key)


def _matches(hosts: str, name: str) -> bool:
    found = False
    for pattern in hosts.split(","):
        if pattern.startswith("|"):
            found = found or _hashed(pattern, name)
            continue
        wanted = pattern.removeprefix("!")
        bracketed = _PORT.match(wanted)
        if _glob(bracketed.group(1) if bracketed else wanted, name):
            if pattern.startswith("!"):
                return False
            found = True
    return found


def _glob(pattern: str, name: str) -> bool:
    parts = (".*" if char == "*" else "." if char == "?" else re.escape(char) for char in pattern)
    return re.fullmatch("".join(parts), name, re.IGNORECASE) is not None


def _hashed(pattern: str, name: str) -> bool:
    fields = pattern.split("|")
    if len(fields) != 4 or fields[1] != "1":
        return False
    try:
        salt, digest = base64.b64decode(fields[2]), base64.b64decode(fields[3])
    except binascii.Error:
        return False
    return hmac.compare_digest(hmac.digest(salt, name.encode(), "sha1"), digest)
