"""Every backup on the storages that a node may use, with its notes, verification state and encryption key.

Unlike :data:`~pvefleet.facts.backups.BACKUP_LIST`, each node reads the shared storages too, because a restore must know
which nodes can read a backup. :func:`pvefleet.guests.restore_points.restore_points` merges the listings.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.facts.backups import ASSIGN_STORAGES, READ_ONLINE_MEMBERS, SERVER_LIST_SECONDS
from pvefleet.facts.guest_configs import EXIT_IF_MISSING
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, PollAnswers, Section
from pvefleet.facts.sources import Source
from pvefleet.node_runtime.scripts import shell_script

UNKNOWN_FINGERPRINT = "1"
"""What Proxmox VE reports instead of the fingerprint of a key that has none."""


class Verification(StrEnum):
    """The result of the last verification by Proxmox Backup Server. A vzdump file is never verified."""

    OK = "ok"
    FAILED = "failed"
    NONE = "none"


@dataclass(frozen=True, slots=True)
class StoredBackup:
    """One backup, as its storage lists it.

    Attributes:
        type: ``qemu`` or ``lxc``.
        taken: the start of the backup, in seconds since the epoch. None for a renamed file, for which Proxmox VE
            reports only when the file was last changed or copied.
        size: in bytes; the compressed size of a file, and the size of the data on Proxmox Backup Server.
        key: the fingerprint of the encryption key or UNKNOWN_FINGERPRINT; empty if the backup is not encrypted.
    """

    volid: str
    vmid: int
    type: str
    taken: int | None
    size: int
    notes: str = ""
    protected: bool = False
    verification: Verification = Verification.NONE
    key: str = ""


@dataclass(frozen=True, slots=True)
class StorageListing:
    """One backup storage, as one node sees it.

    Attributes:
        type: ``dir``, ``nfs``, ``pbs`` and so on.
        backups: None if the storage could not be listed; *error* then has the reason.
        key: the fingerprint of the storage's key file or UNKNOWN_FINGERPRINT; empty if there is no key file.
        expects_key: storage.cfg names a key. Without the key file, Proxmox VE then reads no backup of this storage.
        lacks_password: the storage is a Proxmox Backup Server whose password file is missing.
        is_delegated: the node can read this backup server, but has left the listing to another node.
    """

    storage: str
    type: str
    shared: bool
    backups: tuple[StoredBackup, ...] | None
    error: str = ""
    key: str = ""
    expects_key: bool = False
    lacks_password: bool = False
    is_delegated: bool = False


@dataclass(frozen=True, slots=True)
class BackupStorages:
    """The backup storages that a node may use, and the names of the disabled ones."""

    listings: tuple[StorageListing, ...]
    disabled: tuple[str, ...] = ()


_NAME = "restore-points"
_LIST_SECONDS = 40
_TYPES = {"qemu": "qemu", "lxc": "lxc", "openvz": "lxc"}
_FILE_FORMAT = re.compile(r"vma|tar|tgz")
_STANDARD_NAME = re.compile(r"/vzdump-[a-z]+-\d+-\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d\.(?:vma|tar|tgz)(?:\.\w+)?$")

_ContentParser = Callable[[str], tuple[StoredBackup, ...]]


def parse_backup_storages(answers: PollAnswers) -> Seen[BackupStorages]:
    """Return the backup storages of a node. The listing of a shared storage is parsed once for all nodes."""
    parse_content = answers.alike.cached(_parse_content)
    return answers.read(_NAME, "the backup storages", lambda text: _parse(text, parse_content))


def _parse(text: str, parse_content: _ContentParser) -> BackupStorages:
    blocks: list[dict[str, str]] = []
    disabled = []
    for line in filter(None, text.split("\n")):
        key, _, value = line.partition(" ")
        if key == "disabled":
            disabled.append(value)
        elif key == "storage" and len(value.split()) == 3:
            blocks.append({key: value})
        elif blocks and key == "content" and key in blocks[-1]:
            blocks[-1][key] += f"\n{value}"
        elif blocks and key in ("no-password", "expects-key", "key", "content", "delegated", "error"):
            blocks[-1][key] = value
        else:
            raise ParseError(_NAME, "expected a storage or its content", excerpt=line[:80])
    return BackupStorages(tuple(_listing(block, parse_content) for block in blocks), tuple(disabled))


def _listing(block: dict[str, str], parse_content: _ContentParser) -> StorageListing:
    storage, storage_type, shared = block["storage"].split()
    default = "the node that lists the storage was not read" if "delegated" in block else "pvesh failed"
    backups, error = None, block.get("error") or default
    if "content" in block:
        try:
            backups, error = sum(map(parse_content, block["content"].split("\n")), ()), ""
        except (ValueError, TypeError, KeyError, AttributeError):
            error = "the output of pvesh could not be parsed"
    return StorageListing(
        storage,
        storage_type,
        shared == "1",
        backups,
        error,
        key=(block["key"] or UNKNOWN_FINGERPRINT) if "key" in block else "",
        expects_key="expects-key" in block,
        lacks_password="no-password" in block,
        is_delegated="delegated" in block,
    )


def _parse_content(text: str) -> tuple[StoredBackup, ...]:
    items = json.loads(text)
    if not isinstance(items, list):
        raise TypeError("expected a list")
    return tuple(_backup(item) for item in items if _is_restorable(item))


def _is_restorable(item: dict[str, Any]) -> bool:
    """Whether *item* is a finished backup of a known guest. An unfinished snapshot of a backup server has size 1."""
    is_unfinished = item["format"].startswith("pbs-") and item.get("size") == 1
    return bool(item.get("vmid")) and item.get("subtype") in _TYPES and not is_unfinished


def _backup(item: dict[str, Any]) -> StoredBackup:
    is_renamed = _FILE_FORMAT.match(item["format"]) and not _STANDARD_NAME.search(item["volid"])
    state = (item.get("verification") or {}).get("state")
    return StoredBackup(
        volid=item["volid"],
        vmid=int(item["vmid"]),
        type=_TYPES[item["subtype"]],
        taken=None if is_renamed or "ctime" not in item else int(item["ctime"]),
        size=int(item.get("size") or item.get("approximate-size") or 0),
        notes=str(item.get("notes", "")),
        protected=bool(item.get("protected")),
        verification=Verification(state) if state in ("ok", "failed") else Verification.NONE,
        key=str(item.get("encrypted", "")),
    )


def _source(vmids: Collection[int] = (), *, once: bool = False) -> Source:
    script = shell_script(
        __package__,
        "restore_points.sh",
        EXIT_IF_MISSING,
        READ_ONLINE_MEMBERS,
        VMIDS=" ".join(map(str, sorted(vmids))),
        ONCE="yes" if once else "",
        LIST_SECONDS=_LIST_SECONDS,
        SERVER_SECONDS=SERVER_LIST_SECONDS,
        SINGLE_READ=SINGLE_READ,
        ASSIGN_STORAGES=ASSIGN_STORAGES,
    )
    return Source(_NAME, script, SERVER_LIST_SECONDS + 5, needs_pmxcfs=True)


def server_snapshots_of(vmids: Collection[int]) -> Section:
    """Return a section to request with RESTORE_POINTS. A backup server then lists only the snapshots of *vmids*."""
    return Section(f"{_NAME}-of-guests", (_source(vmids),), is_variant=True)


RESTORE_POINTS = ParsedSection(_NAME, (_source(),), parse_backup_storages)
"""All backups that each node can read. It is slow on a large backup server, so a step should not poll it."""
SERVERS_LISTED_ONCE = Section(f"{_NAME}-once", (_source(once=True),), is_variant=True)
"""Request this with RESTORE_POINTS: only one node lists a backup server, and the others check that they can read it."""
