"""Captured calls of the real storage programs: lvs, vgs, rbd and qemu-img."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path

_FIXTURES = Path(__file__).parents[1] / "fixtures"
_ORIGINS = {"lvs": "lvm-2.03", "vgs": "lvm-2.03", "rbd": "ceph-18.2", "qemu-img": "qemu-10.0"}


@dataclass(frozen=True, slots=True)
class StorageCapture:
    """One call, with its output and exit code."""

    argv: list[str]
    out: str
    err: str
    code: int


def storage_capture(program: str, case: str) -> StorageCapture:
    """Read a capture. Its error output and exit code have a file only if they are not empty or zero."""
    files = (_FIXTURES / _ORIGINS[program] / program / f"{case}.{suffix}" for suffix in ("cmd", "out", "err", "rc"))
    command, out, err, code = (file.read_text() if file.exists() else "" for file in files)
    assert command, f"{program} has no capture named {case}"
    return StorageCapture(shlex.split(command), out, err, int(code or 0))
