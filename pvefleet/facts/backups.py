"""The guest backups that a node can restore, under the names that vzdump and Proxmox Backup Server give them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from parsers.errors import ParseError
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.facts.guest_configs import EXIT_IF_MISSING, ONLINE_MEMBERS
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source, scaled_timeout
from pvefleet.node_runtime.scripts import shell_script


@dataclass(frozen=True, slots=True)
class Backup:
    """One backup.

    Attributes:
        volid: the volume ID to pass to ``qmrestore`` or ``pct restore``.
        taken: the start time, in seconds since the epoch. vzdump names its files in the node's local time. The current
            UTC offset is assumed, so a backup from before a daylight saving change is off by an hour.
        size: in bytes.
    """

    volid: str
    vmid: int
    taken: int
    size: int

    @property
    def type(self) -> str:
        """The type of the guest: ``qemu`` or ``lxc``."""
        return "lxc" if "/vzdump-lxc-" in self.volid or ":backup/ct/" in self.volid else "qemu"


@dataclass(frozen=True, slots=True)
class Backups:
    """The backups that a node found, and the backup storages that could not be listed.

    *undated* has the guests with a backup whose name contains no time, as an external backup provider may list them.
    """

    found: tuple[Backup, ...]
    unread: tuple[str, ...]
    undated: frozenset[int] = frozenset()


@dataclass(frozen=True, slots=True)
class BackupList:
    """One node's share of the cluster's backup storages, with only the newest backups of each guest on each storage.

    Attributes:
        listed_at: the storages that the node listed, each with the time of the listing in seconds since the epoch.
        errors: the reason for each storage in ``backups.unread``.
        delegated: the shared storages that the node left to another node.
        disabled: the disabled backup storages, which no node lists.
    """

    backups: Backups
    listed_at: Mapping[str, int]
    errors: Mapping[str, str]
    delegated: tuple[str, ...]
    disabled: tuple[str, ...]


SERVER_LIST_SECONDS = 130
"""Proxmox VE waits 120 s for the listing of a backup server. An unreachable server fails within 10 s."""

_NAME = "backups"
_READ = f"""\
echo "zone $(unset TZ; date +%z)"
all=$(pvesm status --content backup) || exit
printf '%s\\n' "$all" | while read -r name type status _; do
  [ "$type" = pbs ] && seconds={scaled_timeout(SERVER_LIST_SECONDS)} || seconds={scaled_timeout(15)}
  case $status in
  active) timeout "$seconds" pvesm list "$name" --content backup </dev/null || echo "unread $name" ;;
  inactive) echo "unread $name" ;;
  esac
done
"""
SOURCES = (Source(_NAME, _READ, SERVER_LIST_SECONDS + 30, needs_pmxcfs=True),)

# Prints "list", "delegated" or "disabled" and the name of each backup storage. A shared storage is listed by the online
# member with the lowest ID that may use it. "local" exists on every node, even if storage.cfg does not define it.
# With the variable "details", a "list" line also has the storage's type and 1 if it is shared.
ASSIGN_STORAGES = r"""
function allowed(node) { return nodes == "" || name == "local" || index("," nodes ",", "," node ",") }
function assign(  lister, count, member, i) {
  if (name == "" || !backup) return
  if (disabled) { print "disabled", name; return }
  count = split(online == "" ? own : online, member, " ")
  for (i = count; i > 0; i--) if (allowed(member[i])) lister = member[i]
  if (shared && lister != own) print "delegated", name
  else if (allowed(own)) print "list", name (details ? " " type " " shared : "")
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
END { assign(); if (!has_local) print "list local" }
"""
# A backup server may have tens of thousands of snapshots. An unfinished one has the size 1.
_KEEP_NEWEST = r"""
$3 == "backup" && !($2 ~ /^pbs-/ && $4 == 1) {
  series = $1; sub(/[0-9][0-9][0-9][0-9][-_][0-9][0-9][-_][0-9][0-9].*/, "", series)
  if ($0 > newest[series]) newest[series] = $0
}
END { for (series in newest) print newest[series] }
"""
# pvesm list omits the verification state, so a backup server is listed as JSON. This prints the rows of pvesm list.
_USABLE_ROWS = r"""
import json, sys
for item in json.loads(sys.stdin.readlines()[-1]):
    if (item.get("verification") or {}).get("state") != "failed":
        print(item["volid"], item["format"], "backup", item.get("size", 1), item.get("vmid", ""))
"""
READ_ONLINE_MEMBERS = f"read_online_members() {{\n{ONLINE_MEMBERS}}}"
_LIST_SECONDS = 20


def _list_source(name: str, cache: str, server_seconds: int) -> Source:
    script = shell_script(
        __package__,
        "backup_list.sh",
        EXIT_IF_MISSING,
        READ_ONLINE_MEMBERS,
        CACHE=cache,
        LIST_SECONDS=_LIST_SECONDS,
        SERVER_SECONDS=server_seconds,
        SINGLE_READ=SINGLE_READ,
        ASSIGN_STORAGES=ASSIGN_STORAGES,
        KEEP_NEWEST=_KEEP_NEWEST,
        USABLE_ROWS=_USABLE_ROWS,
    )
    return Source(name, script, server_seconds + 5, needs_pmxcfs=True)


_LIST_SOURCE = _list_source("backup-list", "", SERVER_LIST_SECONDS)
# A periodic poll must not delay the alerts by minutes.
_CACHED_LIST_SOURCE = _list_source("backup-list-cached", "/run/pvefleet-backups", _LIST_SECONDS)

_ZONE = re.compile(r"zone ([+-]\d{4})")
_ROW = re.compile(r"(?P<volid>\S+:\S+) +(?P<format>\S+) +backup +(?:~?(?P<size>\d+)|-)(?: +(?P<vmid>\d+))? *")
_FILE = re.compile(r"/vzdump-(?:qemu|lxc)-(\d+)-(\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d)\.")
_SERVER = re.compile(r":backup/(?:vm|ct)/(\d+)/(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)$")


def parse_backups(answers: Answers) -> Seen[Backups]:
    """Return the backups on a node's storages. A renamed archive has no date and is omitted."""
    return answers.read(_NAME, "pvesm list", _parse)


def _parse(text: str) -> Backups:
    first, *lines = text.splitlines() or [""]
    zone = _ZONE.fullmatch(first)
    if zone is None:
        raise ParseError(_NAME, "the time zone is missing", excerpt=first[:80])
    found, undated = [], set()
    for row in filter(None, map(_ROW.fullmatch, lines)):
        if row["format"].startswith("pbs-") and row["size"] == "1":
            continue  # The backup is still running, or was interrupted.
        try:
            if named := _FILE.search(row["volid"]):
                taken = datetime.strptime(named[2] + zone[1], "%Y_%m_%d-%H_%M_%S%z")
            elif named := _SERVER.search(row["volid"]):
                taken = datetime.fromisoformat(named[2])
            else:
                undated |= {int(row["vmid"])} if row["vmid"] else set()
                continue
        except ValueError:
            continue
        found.append(Backup(row["volid"], int(named[1]), int(taken.timestamp()), int(row["size"] or 0)))
    return Backups(tuple(found), _values(lines, "unread"), frozenset(undated))


def parse_backup_list(answers: Answers) -> Seen[BackupList]:
    """Return the newest backups on the storages that are assigned to a node."""
    source = _CACHED_LIST_SOURCE if _CACHED_LIST_SOURCE.name in answers.by_name else _LIST_SOURCE
    return answers.read(source.name, "pvesm list", _parse_list)


def _parse_list(text: str) -> BackupList:
    lines = text.splitlines()
    listed, errors = (dict(value.partition(" ")[::2] for value in _values(lines, key)) for key in ("listed", "error"))
    if not all(time.isdecimal() for time in listed.values()):
        raise ParseError(_LIST_SOURCE.name, "the time of a listing is missing", excerpt=text[:80])
    listed_at = {storage: int(time) for storage, time in listed.items()}
    return BackupList(_parse(text), listed_at, errors, _values(lines, "delegated"), _values(lines, "disabled"))


def _values(lines: list[str], key: str) -> tuple[str, ...]:
    return tuple(line.partition(" ")[2] for line in lines if line.startswith(f"{key} "))


BACKUPS = ParsedSection("backups", SOURCES, parse_backups)
"""The guest backups on each of the node's backup storages. A restore needs to know which node can read a backup."""
BACKUP_LIST = ParsedSection("backup-list", (_LIST_SOURCE,), parse_backup_list, notes_only=True)
"""The newest backups, for a check of their age. Only one node lists each shared storage."""
CACHED_BACKUP_LIST = Section("backup-list-cached", (_CACHED_LIST_SOURCE,), notes_only=True)
"""Requested with BACKUP_LIST by periodic polls: a node then lists a storage once an hour, and keeps the result in /run.

A listing makes Proxmox Backup Server read the manifest of every snapshot, and may spin up a disk.
"""
