"""The guests of one node and which of them are running, read from the same files that ``qm list`` and ``pct list`` use.

Each of those commands starts Perl, which takes 0.7 s on a real node, to read a few files: QEMU's PID files and command
lines, LXC's sockets, and the names in the configurations. Running guests are detected even while pmxcfs is hung.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from parsers import guest_conf
from parsers.errors import ParseError
from parsers.guest_conf import GuestConf, GuestSnapshot
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests import pending_imports
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import CAN_LIST, Answers, Source

_FIND_BACKUP_PROCESSES = shlex.quote(python_program("pvefleet.facts.guests.backup_process_program"))
# A PID file can outlive its process and the PID can be reused, so the `-id` argument of the process decides.
# After a boot or a QEMU upgrade, pvestatd briefly runs a VM with the ID -1 to query the CPU flags.
_PROCESSES = rf"""
set --
for file in /run/qemu-server/[1-9]*.pid; do
  pid=
  {{ read -r pid <"$file"; }} 2>/dev/null
  [ -n "$pid" ] || continue
  echo "$file:$pid"
  set -- "$@" "/proc/$pid/cmdline"
done
[ ! -e /run/vzdump.pid ] ||
  python3 -I -S -c {_FIND_BACKUP_PROCESSES} "$(cat /run/vzdump.pid)" "${{slowdown:-1}}" /run/qemu-server "$@"
LC_ALL=C grep -aHsoP '(?<=\x00-id\x00)[0-9]+(?=\x00)|^Num(?= )|@/var/lib/lxc/[0-9]+/command$' "$@" /proc/net/unix
"""
_SOCKETS_HEADER = "/proc/net/unix:Num"
"""Proves that the socket table was read. grep's exit status cannot: it is also 2 for a stale PID file."""
NAMES = "guest-names"
_NAMED = r"^(name|hostname|lock|onboot|template|snapstate|snaptime): |^\["
_READ_NAMES = rf"""
{CAN_LIST}cd /etc/pve/local/ || exit 3
set -- *
can_list . || exit 3
found=
for folder; do
  case $folder in qemu-server | lxc) ;; *) continue ;; esac
  set -- "./$folder"/*.conf
  can_list "$folder" || exit 3
  [ "$1" = "./$folder/*.conf" ] || found="$found $*"
done
[ -n "$found" ] || exit 0
printf '%s\n' $found
grep -HEs '{_NAMED}' -- $found || :
"""

SOURCES = (
    Source("guest-processes", _PROCESSES, 3),
    Source(NAMES, _READ_NAMES, 6, needs_pmxcfs=True),
    pending_imports.SOURCE,
)

_PID_FILE = re.compile(r"/run/qemu-server/([1-9][0-9]*)\.pid:([1-9][0-9]*)")
_COMMAND_LINE = re.compile(r"/proc/([1-9][0-9]*)/cmdline[:-](.*)")
_BACKUP_PROCESS = re.compile(r"(paused-for-backup|no-answer) ([1-9][0-9]*)")
_SOCKET = re.compile(r"(?:/proc/net/unix:)?@/var/lib/lxc/([1-9][0-9]*)/command")


@dataclass(frozen=True, slots=True)
class LocalGuest:
    """A guest that a node owns. *status* is ``running`` or ``stopped``; *name* may be empty."""

    vmid: int
    name: str
    status: str


@dataclass(frozen=True, slots=True)
class LockedGuest:
    """A locked guest. *conf* has only the lock, ``onboot``, ``template`` and the snapshots' states and times."""

    vmid: int
    type: str
    conf: GuestConf


@dataclass(frozen=True, slots=True)
class LocalGuests:
    """The guests that one node owns, sorted by VMID. *locked* repeats the locked guests."""

    vms: tuple[LocalGuest, ...]
    containers: tuple[LocalGuest, ...]
    locked: tuple[LockedGuest, ...] = ()


@dataclass(frozen=True, slots=True)
class GuestProcesses:
    """The VMIDs of the guests that have a process on one node, whichever node owns their configuration.

    Attributes:
        paused_for_backup: the stopped VMs whose process only serves a backup.
        unconfirmed: the VMs that were started paused, and whose QEMU did not answer during a backup. They count as
            running, as they do for HA, but that does not prove a start.
    """

    vms: frozenset[int]
    containers: frozenset[int]
    paused_for_backup: frozenset[int] = frozenset()
    unconfirmed: frozenset[int] = frozenset()
    with_process: frozenset[int] = field(init=False)
    """The guests whose disks a process uses."""
    running: frozenset[int] = field(init=False)
    """The guests that have been started."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "with_process", self.vms | self.containers)
        object.__setattr__(self, "running", self.with_process - self.paused_for_backup)

    def of_type(self, kind: str) -> frozenset[int]:
        """Return the guests of type *kind*, which is ``qemu`` or ``lxc``, that have a process."""
        return self.vms if kind == "qemu" else self.containers

    def status(self, vmid: int, kind: str) -> str:
        """Return ``running`` or ``stopped``."""
        return "running" if vmid in self.of_type(kind) and vmid in self.running else "stopped"


def processes(answers: Answers) -> Seen[GuestProcesses]:
    """Return the guests that have a process on a node, whichever node owns their configuration."""
    answer = answers.by_name.get("guest-processes")
    exits = (0, 2) if answer and _SOCKETS_HEADER.encode() in answer.stdout else (0,)
    return answers.read("guest-processes", "/run/qemu-server/*.pid, /proc/net/unix", _processes, exits=exits)


def guests_here(answers: Answers) -> Seen[LocalGuests]:
    """Return the guests whose configuration the node owns, as ``qm list`` and ``pct list`` do."""
    files = guest_configs.own_files(answers, NAMES, _NAMED)
    running = processes(answers)
    if not files.is_read:
        return Seen(files.source, problem=files.problem)
    if not running.is_read:
        return Seen(running.source, problem=running.problem)
    ordered = sorted(files.value, key=lambda file: file.vmid)
    vms, containers = (
        tuple(
            LocalGuest(file.vmid, _name(file), running.value.status(file.vmid, kind))
            for file in ordered
            if file.type == kind
        )
        for kind in ("qemu", "lxc")
    )
    return Seen(files.source, LocalGuests(vms, containers, tuple(_locked(ordered))))


def _locked(files: Iterable[guest_configs.OwnFile]) -> Iterator[LockedGuest]:
    for file in files:
        try:
            conf = guest_conf.read(file.lines) if "lock: " in file.lines else file.conf
        except ParseError:
            continue
        if conf and conf.get("lock"):
            yield LockedGuest(file.vmid, file.type, _reduced(conf))


def _reduced(conf: GuestConf) -> GuestConf:
    """Return the same few options, whether *conf* is the complete file or the lines of :data:`NAMES`."""
    options = tuple((key, value) for key, value in conf.options if key in ("lock", "onboot", "template"))
    snapshots = tuple(
        GuestSnapshot(old.name, None, old.snaptime, "", False, old.snapstate, ()) for old in conf.snapshots
    )
    return GuestConf("", options, snapshots, (), (), ())


def _name(file: guest_configs.OwnFile) -> str:
    key = "name" if file.type == "qemu" else "hostname"
    if file.conf:
        return file.conf.get(key) or ""
    # Everything after the first section header belongs to a snapshot.
    lines = f"\n{file.lines}".partition("\n[")[0].splitlines()
    return next((line.partition(": ")[2].strip() for line in reversed(lines) if line.startswith(f"{key}: ")), "")


def _processes(text: str) -> GuestProcesses:
    """Parse the output of :data:`_PROCESSES`."""
    pids: dict[int, int] = {}
    ids: set[tuple[int, str]] = set()
    containers: set[int] = set()
    backup: dict[str, set[int]] = {"paused-for-backup": set(), "no-answer": set()}
    for number, line in enumerate(text.splitlines(), 1):
        if match := _PID_FILE.fullmatch(line):
            pids[int(match[1])] = int(match[2])
        elif match := _COMMAND_LINE.fullmatch(line):
            ids.add((int(match[1]), match[2]))
        elif match := _SOCKET.fullmatch(line):
            containers.add(int(match[1]))
        elif match := _BACKUP_PROCESS.fullmatch(line):
            backup[match[1]].add(int(match[2]))
        elif line != _SOCKETS_HEADER:
            raise ParseError("guest_processes", "expected a PID file, command or socket", line=number, excerpt=line)
    vms = frozenset(vmid for vmid, pid in pids.items() if (pid, str(vmid)) in ids)
    return GuestProcesses(vms, frozenset(containers), vms & backup["paused-for-backup"], vms & backup["no-answer"])


class GuestListing(NamedTuple):
    """The guests that a node owns with their states, all guest processes on the node, and its pending imports."""

    listed: Seen[LocalGuests]
    processes: Seen[GuestProcesses]
    imports: Seen[tuple[pending_imports.PendingImport, ...]] | None
    """None in a recording from before this source existed."""


def _listing(answers: Answers) -> GuestListing:
    return GuestListing(guests_here(answers), processes(answers), pending_imports.parse_pending_imports(answers))


GUESTS = ParsedSection("guests", SOURCES, _listing)
