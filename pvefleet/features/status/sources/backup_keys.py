"""The encryption keys of Proxmox Backup Server storages, and which of them ``cluster.backup`` has downloaded."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.guests.configs import EXIT_IF_MISSING
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source

EXPORTED_KEYS = "/var/lib/pvefleet/exported-keys"
"""Has a line ``DIGEST STORAGE`` for each exported key. It is outside /etc/pve, because a backup needs no quorum."""


@dataclass(frozen=True, slots=True)
class BackupKeys:
    """The SHA-256 digests of key files. The keys themselves never leave the node.

    Attributes:
        current: the digest of each storage's key, by storage ID.
        exported: the storage ID of each key that was downloaded, by digest.
    """

    current: Mapping[str, str]
    exported: Mapping[str, str]


_READ_KEYS = f"""\
[ ! -e {EXPORTED_KEYS} ] || sed 's/^/exported /' {EXPORTED_KEYS} || exit 3
cd /etc/pve/priv || exit 3
{EXIT_IF_MISSING}there . storage
cd storage || exit 3
set -- *.enc
[ "$1" = '*.enc' ] || sha256sum -- "$@"
"""
_KEYS = Source("backup-keys", _READ_KEYS, 3, needs_pmxcfs=True, quick=True)
_CURRENT = re.compile(r"\\?([0-9a-f]{64})  (.+)\.enc")
_EXPORTED = re.compile(r"exported ([0-9a-f]{64}) (\S+)")


def _keys(text: str) -> BackupKeys:
    current, exported = {}, {}
    for line in text.splitlines():
        if match := _CURRENT.fullmatch(line):
            current[match[2]] = match[1]
        elif match := _EXPORTED.fullmatch(line):
            exported[match[1]] = match[2]
        elif not line.startswith("exported "):  # A damaged record only means that its key counts as not exported.
            raise ParseError(_KEYS.name, "expected the checksum of a key file", excerpt=line[:80])
    return BackupKeys(current, exported)


BACKUP_KEYS = section_of(_KEYS, "/etc/pve/priv/storage", _keys, notes_only=True)
