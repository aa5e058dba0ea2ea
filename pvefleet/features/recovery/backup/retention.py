"""Decide which older downloads ``--keep`` removes. The index of a download is readable without the passphrase."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

INDEX = ".index.json"
"""Hidden, so that a script that globs the directory of a download finds only backups."""
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class Download:
    """The index of a complete download. It is written after every file has been verified.

    Attributes:
        name: the name of the backup and of its directory.
        fingerprints: the cluster fingerprint of each node, by node name.
        files: the SHA-256 digest of each file, by file name.
    """

    name: str
    with_secrets: bool
    fingerprints: Mapping[str, str]
    files: Mapping[str, str]

    @property
    def text(self) -> str:
        """The content of the index file."""
        return json.dumps({"format": _FORMAT, **asdict(self)}, indent=1) + "\n"

    def replaces(self, old: Download) -> bool:
        """Check that this download has everything that the older download *old* has, from the same cluster."""
        return (
            old.name < self.name
            and old.fingerprints.items() <= self.fingerprints.items()
            and all(fingerprint.strip(":") for fingerprint in old.fingerprints.values())
            and (self.with_secrets or not old.with_secrets)
        )

    def is_in_series_of(self, new: Download) -> bool:
        """Check that this download has the same nodes and secrets as *new*, so that it counts toward ``--keep``."""
        return self.fingerprints == new.fingerprints and self.with_secrets == new.with_secrets


def read_index(data: bytes) -> Download | None:
    """Parse an index file. Return None if it is damaged or has a newer format."""
    try:
        index = json.loads(data)
        files = dict(index["files"])
        if index["format"] != _FORMAT or not all(re.fullmatch(r"[^/\0]+\.tar\.gz(\.enc)?", name) for name in files):
            return None
        fingerprints = {node: str(text) for node, text in index["fingerprints"].items()}
        return Download(str(index["name"]), bool(index["with_secrets"]), fingerprints, files)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None


def expired_downloads(new: Download, existing: Sequence[Download], keep: int) -> list[Download]:
    """Return the downloads that *new* replaces, and that have at least *keep* later downloads like *new*."""
    series = [new, *(old for old in existing if new.replaces(old) and old.is_in_series_of(new))]
    return [old for old in existing if new.replaces(old) and sum(later.name > old.name for later in series) >= keep]
