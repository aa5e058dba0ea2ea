"""The guest backups on the storages that a node may use.

A listing makes Proxmox Backup Server read the manifest of every snapshot, and may spin up a disk. Each section runs
one script with its own scope. :func:`.model.copies.restore_points.restore_points` merges the listings.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from typing import Any, Literal

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.facts.guests.configs import EXIT_IF_MISSING, ONLINE_MEMBERS
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, PollAnswers, Section
from pvefleet.facts.sources import Source

SERVER_LIST_SECONDS = 130
"""Proxmox VE waits 120 s for the listing of a backup server. An unreachable server fails within 10 s."""
UNKNOWN_FINGERPRINT = "1"
"""What Proxmox VE reports instead of the fingerprint of a key that has none."""


class Verification(StrEnum):
    """The result of the last verification by Proxmox Backup Server. A vzdump file is never verified."""

    OK = "ok"
    FAILED = "failed"
    NONE = "none"


class KeyState(StrEnum):
    """Whether the cluster has the key that is needed to read a backup."""

    NOT_NEEDED = "not-needed"
    PRESENT = "present"
    MISSING = "missing"
    DIFFERENT = "different"


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """One backup of a guest. *nodes*, *storage_type* and *key_state* are set when the nodes' listings are merged.

    Attributes:
        volid: the volume ID to pass to ``qmrestore`` or ``pct restore``.
        type: ``qemu`` or ``lxc``.
        taken: the start of the backup, in seconds since the epoch.
        size: in bytes; the compressed size of a file, and the size of the data on Proxmox Backup Server.
        key: the fingerprint of the encryption key or UNKNOWN_FINGERPRINT; empty if the backup is not encrypted.
        nodes: the nodes that list the backup, by their names in hosts.toml.
    """

    volid: str
    vmid: int
    type: str
    taken: int
    size: int
    notes: str = ""
    protected: bool = False
    verification: Verification = Verification.NONE
    key: str = ""
    nodes: tuple[str, ...] = ()
    storage_type: str = ""
    key_state: KeyState = KeyState.NOT_NEEDED

    @property
    def storage(self) -> str:
        """The storage that holds the backup."""
        return self.volid.partition(":")[0]

    @property
    def key_file(self) -> str:
        """Where Proxmox VE expects the encryption key."""
        return f"/etc/pve/priv/storage/{self.storage}.enc"

    @property
    def lacks_key(self) -> bool:
        """Whether the backup cannot be read until the right key is in :attr:`key_file`."""
        return self.key_state in (KeyState.MISSING, KeyState.DIFFERENT)

    @property
    def is_usable(self) -> bool:
        """Whether nothing is known to prevent a restore from this backup."""
        return not self.lacks_key and self.verification is not Verification.FAILED


@dataclass(frozen=True, slots=True)
class StorageListing:
    """One backup storage, as one node sees it.

    Attributes:
        type: ``dir``, ``nfs``, ``pbs`` and so on.
        backups: None if the storage could not be listed; *error* then has the reason.
        undated: the VMID of each further backup by volume ID. Its time or guest type is unknown: for a renamed file,
            Proxmox VE reports only when the file was last changed or copied.
        listed_at: the start of the listing, in seconds since the epoch; None in some older recordings.
        key: the fingerprint of the storage's key file or UNKNOWN_FINGERPRINT; empty if there is no key file.
        expects_key: storage.cfg names a key. Without the key file, Proxmox VE then reads no backup of this storage.
        lacks_password: the storage is a Proxmox Backup Server whose password file is missing.
        is_delegated: the node can read this backup server, but has left the listing to another node.
    """

    storage: str
    type: str
    shared: bool
    backups: tuple[RestorePoint, ...] | None
    error: str = ""
    undated: Mapping[str, int] = field(default_factory=dict)
    listed_at: int | None = None
    key: str = ""
    expects_key: bool = False
    lacks_password: bool = False
    is_delegated: bool = False


@dataclass(frozen=True, slots=True)
class BackupStorages:
    """The backup storages of one node.

    Attributes:
        disabled: the disabled storages, which no node lists.
        delegated: the shared storages that the node has left to another node, without accessing them.
    """

    listings: tuple[StorageListing, ...]
    disabled: tuple[str, ...] = ()
    delegated: tuple[str, ...] = ()

    @property
    def unread(self) -> tuple[str, ...]:
        """The storages that the node could not list."""
        return tuple(listing.storage for listing in self.listings if listing.backups is None)


BackupScope = ParsedSection[Seen[BackupStorages]]
"""RESTORE_POINTS, BACKUPS or BACKUP_LIST."""

# Prints "list NAME TYPE SHARED", "delegated NAME" or "disabled NAME" for each backup storage. A shared storage is
# listed by the first of the listers that may use it. "local" exists on every node, even if storage.cfg omits it.
_ASSIGN_STORAGES = r"""
function allowed(node) { return nodes == "" || name == "local" || index("," nodes ",", "," node ",") }
function assign(  lister, count, member, i) {
  if (name == "" || !backup) return
  if (disabled) { print "disabled", name; return }
  count = split(listers, member, " ")
  for (i = count; i > 0; i--) if (allowed(member[i])) lister = member[i]
  if (shared && lister != own) print "delegated", name
  else if (allowed(own)) print "list", name, type, shared
}
/^[a-z][^ \t]*:/ {
  assign()
  type = name = $0; sub(/:.*/, "", type); sub(/^[^:]*:/, "", name); gsub(/[ \t\r]/, "", name)
  backup = type ~ /^(pbs|cephfs)$/; shared = type ~ /^(nfs|cifs|cephfs|glusterfs|pbs)$/; disabled = 0; nodes = ""
  if (name == "local") has_local = 1
}
$1 == "content" { backup = /backup/ }
$1 == "nodes" { nodes = $0; gsub(/^[ \t]*nodes/, "", nodes); gsub(/[ \t\r;]+/, ",", nodes) }
$1 == "shared" && $2 !~ /^(0|off|no|false)$/ { shared = 1 }
$1 == "disable" { disabled = $2 !~ /^(0|off|no|false)$/ }
END { assign(); if (!has_local) print "list local dir 0" }
"""
# A backup server may have tens of thousands of snapshots. This keeps each guest's newest finished backup, and its
# newest backup that is neither damaged nor renamed. Notes, protection and a passed verification are omitted.
_KEEP_NEWEST = r"""
import json, re, sys
date = re.compile(r"\d{4}[-_]\d\d[-_]\d\d")
standard = re.compile(r"[-T]\d\d[_:]\d\d[_:]\d\d(Z|\.vma|\.tar|\.tgz)")
fields = "volid", "vmid", "subtype", "format", "ctime", "size", "approximate-size", "encrypted"
items, newest, intact = json.loads(sys.stdin.buffer.readlines()[-1].decode(errors="replace")), {}, {}
items.sort(key=lambda item: item["volid"], reverse=True)
for item in items:
    series = date.split(item["volid"], maxsplit=1)[0], item.get("vmid")
    if series in intact or (item["format"].startswith("pbs-") and item.get("size", 1) == 1):
        continue
    short = {key: item[key] for key in fields if key in item}
    newest.setdefault(series, short)
    if (item.get("verification") or {}).get("state") == "failed":
        short["verification"] = {"state": "failed"}
    elif standard.search(item["volid"]):
        intact[series] = short
kept = {item["volid"]: item for item in (*intact.values(), *newest.values())}
print("content", json.dumps(list(kept.values()), separators=",:"))
"""

_TYPES = {"qemu": "qemu", "lxc": "lxc", "openvz": "lxc"}
_FILE_FORMAT = re.compile(r"vma|tar|tgz")
_STANDARD_NAME = re.compile(r"/vzdump-[a-z]+-\d+-\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d\.(?:vma|tar|tgz)(?:\.\w+)?$")

_Content = tuple[tuple[RestorePoint, ...], Mapping[str, int]]
"""The *backups* and *undated* of a :class:`StorageListing`."""


def _parse_answer(name: str, answers: PollAnswers) -> Seen[BackupStorages]:
    """Return the backup storages of a node. The listing of a shared storage is parsed once for all nodes."""
    parse_content = answers.alike.cached(_parse_content)
    return answers.read(name, "the backup storages", lambda text: _parse(text, parse_content))


def _parse(text: str, parse_content: Callable[[str], _Content]) -> BackupStorages:
    blocks: list[dict[str, str]] = []
    skipped: dict[str, list[str]] = {"disabled": [], "delegated": []}
    for line in filter(None, text.split("\n")):
        key, _, value = line.partition(" ")
        if key in skipped and value:
            skipped[key].append(value)
        elif key == "storage" and len(value.split()) == 3:
            blocks.append({key: value})
        elif blocks and key == "content" and key in blocks[-1]:
            blocks[-1][key] += f"\n{value}"
        elif blocks and key in ("time", "no-password", "expects-key", "key", "content", "delegated", "error"):
            blocks[-1][key] = value
        else:
            raise ParseError("backups", "expected a storage or its content", excerpt=line[:80])
    listings = tuple(_listing(block, parse_content) for block in blocks)
    return BackupStorages(listings, tuple(skipped["disabled"]), tuple(skipped["delegated"]))


def _listing(block: dict[str, str], parse_content: Callable[[str], _Content]) -> StorageListing:
    storage, storage_type, shared = block["storage"].split()
    default = "the node that lists the storage was not read" if "delegated" in block else "pvesh failed"
    backups, error = None, block.get("error") or default
    undated: Mapping[str, int] = {}
    if "content" in block:
        try:
            backups, undated = parse_content(block["content"])
            error = ""
        except (ValueError, TypeError, KeyError, AttributeError):
            error = "the output of pvesh could not be parsed"
    return StorageListing(
        storage,
        storage_type,
        shared == "1",
        backups,
        error,
        undated,
        listed_at=int(block["time"]) if block.get("time", "").isdecimal() else None,
        key=(block["key"] or UNKNOWN_FINGERPRINT) if "key" in block else "",
        expects_key="expects-key" in block,
        lacks_password="no-password" in block,
        is_delegated="delegated" in block,
    )


def _parse_content(text: str) -> _Content:
    """Parse the JSON lists of pvesh, one on each line."""
    backups, undated = [], {}
    for items in map(json.loads, text.split("\n")):
        if not isinstance(items, list):
            raise TypeError("expected a list")
        for item in filter(_is_finished_guest_backup, items):
            is_renamed = _FILE_FORMAT.match(item["format"]) and not _STANDARD_NAME.search(item["volid"])
            if is_renamed or "ctime" not in item or item.get("subtype") not in _TYPES:
                undated[item["volid"]] = int(item["vmid"])
            else:
                backups.append(_restore_point(item))
    return tuple(backups), undated


def _is_finished_guest_backup(item: dict[str, Any]) -> bool:
    # A backup server lists a running or interrupted backup with the size 1.
    is_unfinished = item["format"].startswith("pbs-") and item.get("size") == 1
    return bool(item.get("vmid")) and not is_unfinished


def _restore_point(item: dict[str, Any]) -> RestorePoint:
    state = (item.get("verification") or {}).get("state")
    return RestorePoint(
        volid=item["volid"],
        vmid=int(item["vmid"]),
        type=_TYPES[item["subtype"]],
        taken=int(item["ctime"]),
        size=int(item.get("size") or item.get("approximate-size") or 0),
        notes=str(item.get("notes", "")),
        protected=bool(item.get("protected")),
        verification=Verification(state) if state in ("ok", "failed") else Verification.NONE,
        key=str(item.get("encrypted", "")),
    )


def _source(
    name: str,
    *,
    vmids: Collection[int] = (),
    once: Literal["", "shared", "servers"] = "",
    newest: bool = False,
    cache: str = "",
    server_seconds: int = SERVER_LIST_SECONDS,
) -> Source:
    """Return the listing for one scope. backups.sh explains the arguments."""
    script = shell_script(
        __package__,
        "backups.sh",
        EXIT_IF_MISSING,
        f"read_online_members() {{\n{ONLINE_MEMBERS}}}",
        SOURCE=name,
        VMIDS=" ".join(map(str, sorted(vmids))),
        ONCE=once,
        REDUCE=_KEEP_NEWEST if newest else "",
        CACHE=cache,
        LIST_SECONDS=20 if newest else 40,
        SERVER_SECONDS=server_seconds,
        SINGLE_READ=SINGLE_READ,
        ASSIGN_STORAGES=_ASSIGN_STORAGES,
    )
    return Source(name, script, server_seconds + 5, needs_pmxcfs=True)


def _scope(source: Source, *, notes_only: bool = False) -> BackupScope:
    return ParsedSection(source.name, (source,), partial(_parse_answer, source.name), notes_only=notes_only)


def server_snapshots_of(vmids: Collection[int]) -> Section:
    """Return a section to request with RESTORE_POINTS. A backup server then lists only the snapshots of *vmids*."""
    return Section("restore-points-of-guests", (_source(RESTORE_POINTS.name, vmids=vmids),), is_variant=True)


RESTORE_POINTS = _scope(_source("restore-points"))
"""All backups that each node can read. It is slow on a large backup server, so a step should not poll it."""
SERVERS_LISTED_ONCE = Section("restore-points-once", (_source(RESTORE_POINTS.name, once="servers"),), is_variant=True)
"""Request this with RESTORE_POINTS: only one node lists a backup server, and the others check that they can read it."""
BACKUPS = _scope(_source("backups", newest=True))
"""The newest backups that each node can read, for runbooks and drills."""
BACKUP_LIST = _scope(_source("backup-list", newest=True, once="shared"), notes_only=True)
"""The newest backups, for a check of their age. Only one node lists each shared storage."""
CACHED_BACKUP_LIST = Section(
    "backup-list-cached",
    (_source(BACKUP_LIST.name, newest=True, once="shared", cache="/run/pvefleet-backups", server_seconds=20),),
    notes_only=True,
    is_variant=True,
)
"""Request this with BACKUP_LIST in periodic polls: hourly listings, with a timeout that keeps alerts prompt."""
