"""Observe which writes would survive a power loss."""

from __future__ import annotations

import os
from pathlib import Path
from typing import IO

import pytest


def record_syncs(monkeypatch: pytest.MonkeyPatch) -> list[bytes | list[str]]:
    """Return a list to which each fsync adds the content of its file, or the names in its directory."""
    synced: list[bytes | list[str]] = []

    def fsync(file: int | IO[str]) -> None:
        path = Path(f"/proc/self/fd/{file if isinstance(file, int) else file.fileno()}")
        synced.append(sorted(entry.name for entry in path.iterdir()) if path.is_dir() else path.read_bytes())

    monkeypatch.setattr(os, "fsync", fsync)
    return synced
