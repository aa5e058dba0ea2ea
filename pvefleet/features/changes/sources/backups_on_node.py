"""Read former values from the configuration backups that pvefleet keeps on a node."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from pvefleet.facts.changes.file_content import file_value, is_volatile, key_of_file
from pvefleet.facts.changes.items import ItemKind, Key, Observation, Value, plain_value
from pvefleet.features.changes.sources.scan_on_node import host_item

_DIRECTORY = "var/lib/pvefleet/backups"
_NAME = re.compile(r"\d{8}-\d{6}-\w+")
_MAX_BACKUPS = 6


def recent_backups(root: Path, since: float) -> dict[float, Path]:
    """Return a few backups by their times: the newest ones, and the one that shows the state at *since*."""
    backups = {}
    with suppress(OSError):
        for backup in (root / _DIRECTORY).iterdir():
            if _NAME.fullmatch(backup.name) and (backup / "manifest.json").is_file():
                # The name has the time by the clock of the workstation.
                backups[(backup / "manifest.json").stat().st_mtime] = backup
    times = sorted(backups)
    first = max((at for at in times if at <= since), default=min(times, default=0.0))
    chosen = {first, *[at for at in times if at > first][-_MAX_BACKUPS + 1 :]}
    return {at: backups[at] for at in times if at in chosen}


def backed_up_values(backup: Path, at: float, present: Mapping[Key, Value]) -> Iterator[Observation]:
    """Yield the values in a backup. It has all of /etc/pve, but only some of the host's files, without their owners."""
    values = dict(_files(backup))
    has_cluster_files = any(key.is_shared for key in values)
    with suppress(FileNotFoundError):
        values |= dict(_packages((backup / "layout/packages.tsv").read_text(errors="replace")))
    has_packages = any(key.kind is ItemKind.PACKAGE for key in values)
    for key in values.keys() | present.keys():
        if key in values or (key.is_shared and has_cluster_files) or (key.kind is ItemKind.PACKAGE and has_packages):
            yield Observation(key, at, values.get(key), "backup")


def _files(backup: Path) -> Iterator[tuple[Key, Value]]:
    for name in json.loads((backup / "manifest.json").read_bytes())["files"]:
        path, location = f"/{name}", backup / name
        if not path.startswith("/etc/") or is_volatile(path):
            continue
        if path.startswith("/etc/pve/"):
            yield key_of_file(path), file_value(path, location.read_bytes())
        else:
            key, value = host_item(path, location, location.lstat())
            yield key, replace(value, access="", changed_at=0.0)


def _packages(text: str) -> Iterator[tuple[Key, Value]]:
    for line in text.splitlines():
        state, package, version = line.split("\t")
        if state[1:2] not in ("n", "c"):
            yield Key(ItemKind.PACKAGE, package.partition(":")[0]), plain_value([version])
