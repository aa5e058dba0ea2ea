"""The storage backend for real Ceph. It runs the `rbd` commands that Proxmox VE runs for each volume operation.

The nodes cannot map an image, so its content is read and written as a stream in the format of `rbd export-diff`.
"""

from __future__ import annotations

import json
import re
import struct
import subprocess
from pathlib import Path
from typing import Any

from . import cfs
from .ceph_config import ADMIN_KEYRING, CONF
from .cfs import CommandError
from .layout import ETC_PVE
from .storage import CONTENT_BYTES, Backend, Storage, Volume

_SECRETS = ETC_PVE / "priv/ceph"
_DIFF_HEADER = b"rbd diff v1\n"
_EXTENT = struct.Struct("<QQ")


class Rbd(Backend):
    """Volumes as RBD images."""

    def prepare(self, storage: Storage) -> None:
        """Give the storage a copy of the administrator's keyring, and a configuration if its cluster is external."""
        keyring = _SECRETS / f"{storage.name}.keyring"
        _SECRETS.mkdir(exist_ok=True)
        cfs.write(keyring, cfs.read_once(ADMIN_KEYRING))
        if "monhost" in storage.options:
            cfs.write(keyring.with_suffix(".conf"), f"[global]\n\tkeyring = {keyring}\n\n")

    def path(self, volume: Volume) -> Path:
        """Return the address of the image as QEMU takes it. No such file exists."""
        options = volume.storage.options
        return Path(f"rbd:{options.get('pool', 'rbd')}", options.get("namespace", ""), volume.name)

    def exists(self, volume: Volume) -> bool:
        return volume.name in _query(volume.storage, "ls")

    def volumes(self, storage: Storage) -> dict[str, int]:
        images = (row for row in _query(storage, "ls", "-l") if "snapshot" not in row)
        return {row["image"]: row["size"] for row in images if re.match(r"(vm|base)-\d+-", row["image"])}

    def allocate(self, volume: Volume, size: int) -> None:
        mebibytes = str(-(-size >> 20))
        arguments = ("create", "--image-format", "2", "--size", mebibytes, volume.name)
        _run(volume.storage, f"rbd create '{volume.name}' error", *arguments)

    def free(self, volume: Volume) -> None:
        for snapshot in _query(volume.storage, "snap", "ls", volume.name):
            if snapshot["protected"] == "true":
                _unprotect(volume, snapshot["name"])
        _run(volume.storage, f"rbd snap purge '{volume.name}' error", "snap", "purge", volume.name)
        _run(volume.storage, f"rbd rm '{volume.name}' error", "rm", volume.name)

    def take_snapshot(self, volume: Volume, snapshot: str) -> None:
        _run(volume.storage, f"rbd snapshot '{volume.name}' error", "snap", "create", "--snap", snapshot, volume.name)

    def drop_snapshot(self, volume: Volume, snapshot: str) -> None:
        if _query(volume.storage, "info", volume.name, "--snap", snapshot).get("protected") == "true":
            _unprotect(volume, snapshot)
        _run(volume.storage, f"rbd snapshot '{volume.name}' error", "snap", "rm", "--snap", snapshot, volume.name)

    def roll_back(self, volume: Volume, snapshot: str) -> None:
        error = f"rbd snapshot {volume.name} to '{snapshot}' error"
        _run(volume.storage, error, "snap", "rollback", "--snap", snapshot, volume.name)

    def read(self, volume: Volume) -> bytes:
        stream = _run(volume.storage, "could not export image", "export-diff", "--no-progress", volume.name, "-")
        content, position = bytearray(CONTENT_BYTES), len(_DIFF_HEADER)
        while (tag := stream[position : position + 1]) != b"e":
            position += 1
            if tag == b"s":  # The size of the image.
                position += 8
                continue
            offset, length = _EXTENT.unpack_from(stream, position)
            position += _EXTENT.size
            if tag == b"w":
                content[offset : offset + length] = stream[position : position + length]
                position += length
        return bytes(content[:CONTENT_BYTES]).rstrip(b"\0")

    def write(self, volume: Volume, content: bytes) -> None:
        if content:
            stream = b"".join((_DIFF_HEADER, b"w", _EXTENT.pack(0, len(content)), content, b"e"))
            _run(volume.storage, "could not import image", "import-diff", "-", volume.name, stdin=stream)


BACKEND = Rbd()


def _connection_options(storage: Storage) -> list[str]:
    """Return the options that select the storage's cluster, pool and namespace."""
    options = ["-p", storage.options.get("pool", "rbd")]
    if "namespace" in storage.options:
        options += ["--namespace", storage.options["namespace"]]
    conf, keyring = _SECRETS / f"{storage.name}.conf", _SECRETS / f"{storage.name}.keyring"
    if "monhost" in storage.options:
        options += ["-c", str(conf)] if conf.exists() else []
        options += ["-m", re.sub("[ ;,]+", ",", storage.options["monhost"])]
    else:
        options += ["-c", str(CONF)]
    options += ["--auth_supported", "cephx" if keyring.exists() else "none"]
    options += ["-n", f"client.{storage.options.get('username', 'admin')}"]
    return [*options, "--keyring", str(keyring)] if keyring.exists() else options


def _run(storage: Storage, error: str, *arguments: str, stdin: bytes = b"") -> bytes:
    """Run `rbd` and return its output. A failure is reported as *error* and the last line of the error output."""
    argv = ["/usr/bin/rbd", *_connection_options(storage), *arguments]
    result = subprocess.run(argv, input=stdin, capture_output=True, check=False)
    if result.returncode:
        lines = result.stderr.decode(errors="replace").splitlines() or [f"exit code {result.returncode}"]
        raise CommandError(f"{error}: {lines[-1]}")
    return result.stdout


def _query(storage: Storage, *arguments: str) -> Any:
    return json.loads(_run(storage, "rbd error", *arguments, "--format", "json"))


def _unprotect(volume: Volume, snapshot: str) -> None:
    error = f"rbd unprotect {volume.name} snap '{snapshot}' error"
    _run(volume.storage, error, "snap", "unprotect", volume.name, "--snap", snapshot)
