"""The cluster's replication jobs, the state and logs of the node's own jobs, and its scheduler's time zone.

``pvesr status`` is never run: it takes a cluster-wide lock, fails without quorum, writes replication.cfg, and shows
only the jobs of its own node.
"""

from __future__ import annotations

import base64
import hashlib
import io
import re
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, tzinfo
from functools import lru_cache
from typing import TypeVar

from parsers import replication_cfg, replication_state, storage_cfg
from parsers.errors import ParseError
from parsers.replication_cfg import ReplicationJob
from parsers.replication_state import ReplicationState
from parsers.storage_cfg import Storage
from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.allow_list.cluster_formats import STORAGE
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import CAN_LIST, Answers, Source, read_once
from pvefleet.facts.storage import zfs
from pvefleet.facts.storage.implied import with_local
from pvefleet.facts.storage.zfs_pools import STATES_SOURCE, imported_pools

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class JobsFile:
    """One node's copy of ``/etc/pve/replication.cfg``, with the jobs of the whole cluster.

    *digest* is SHA-256 in hex, and *changed_at* is in seconds since the epoch. All fields are empty if a directory
    listing proves that the file does not exist.
    """

    jobs: tuple[ReplicationJob, ...]
    digest: str
    changed_at: int | None


@dataclass(frozen=True, slots=True)
class NodeZone:
    """The time zone in which a node's scheduler interprets schedules. *name* is empty if it is unknown."""

    name: str
    zone: tzinfo


@dataclass(frozen=True, slots=True)
class Process:
    """A live process that the state file names as a replication in progress.

    *started*, in clock ticks since boot, distinguishes it from a later process with the same PID.
    """

    pid: int
    started: int


@dataclass(frozen=True, slots=True)
class JobLog:
    """The last lines of the log of one job's last run on a node."""

    job: str
    lines: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class HeldSnapshot:
    """A replication snapshot on a node. Both the source and the target keep one.

    *name*, the part after the ``@``, contains the job ID and the start time of the sync by the source's clock.
    """

    dataset: str
    name: str


@dataclass(frozen=True, slots=True)
class ReplicationFacts:
    """Everything that one node reports about replication.

    Attributes:
        clock: the node's time when it was read, in seconds since the epoch.
        logs: the output of the last sync of each of its jobs, including jobs that have since moved to another node.
        held: the replication snapshots in its pools. If the source is dead, only these show the age of a replica.
        disks: the names of its pools, and of the guest disks in them.
        pool_states: the state of each imported pool, which explains a pool that *disks* lacks; None if not read.
    """

    clock: float
    zone: Seen[NodeZone]
    jobs: Seen[JobsFile]
    states: Seen[tuple[ReplicationState, ...]]
    running: Seen[tuple[Process, ...]]
    logs: Seen[tuple[JobLog, ...]]
    storages: Seen[tuple[Storage, ...]]
    held: Seen[tuple[HeldSnapshot, ...]]
    disks: Seen[frozenset[str]]
    pool_states: Mapping[str, str] | None = None


CONFIG = "/etc/pve/replication.cfg"
STATE = "/var/lib/pve-manager/pve-replication-state.json"
LOGS = "/var/log/pve/replicate"
_STORAGES = "/etc/pve/storage.cfg"
_ZONE = "/etc/localtime"

LINES = 12
"""The number of lines to keep from each log: enough for an error and its context."""

_ABSENT = 44
"""The exit status of a source that listed the directory and did not find the file."""


def _if_exists(path: str, then: str, *, leave: str = "return") -> str:
    """Return shell text that runs *then* if *path* exists, and exits with _ABSENT if it provably does not.

    A failed read is not proof. Every parent directory must be accessible, and the listing of one must lack the next
    name. *leave* is the command that ends the source: ``exit`` unless the source is inline.
    """
    names = " ".join(path.strip("/").split("/"))
    return f"""\
{CAN_LIST}at=''
for name in {names}; do
  if [ ! -e "$at/$name" ]; then
    set -- "$at"/*
    can_list "$at" || {leave} 1
    case " $* " in *" $at/$name "*) ;; *) {leave} {_ABSENT} ;; esac
  fi
  at=$at/$name
done
{then}"""


# Each PID is looked up right after it is read. A process that has ended by then no longer counts as a running sync.
PROCESSES = f"""\
for pid in $(grep -oP '"pid" *: *"?\\K[0-9]+' {STATE}); do
  [ ! -r "/proc/$pid/stat" ] || sed -n '1s/^\\([0-9]*\\) (.*) /\\1 /p' "/proc/$pid/stat"
done
"""
"""Shell text that prints /proc/PID/stat of each live process in the state file, for :func:`processes`."""

# The two sources run in this order in one shell, so the second can skip grep if the first saw no running job.
_STATE = (
    f"""replication_state=$(cat {STATE}) && printf %s "$replication_state" || {{ unset replication_state; false; }}"""
)
_RUNNING = f"""\
[ -r {STATE} ] || return 0
case ${{replication_state-pid}} in *pid*) ;; *) return 0 ;; esac
{PROCESSES}"""

# One process reads all logs. Each line is prefixed with its file name, so log content cannot be mistaken for framing.
_TAILS = f"""\
cd {LOGS} || exit 1
set -- [1-9]*-[0-9]*
[ -e "$1" ] || exit 0
awk '
function out(  i) {{
  for (i = n > {LINES} ? n - {LINES} : 0; i < n; i++) print name "\\t" substr(kept[i % {LINES}], 1, 500)
}}
FNR == 1 {{ if (name != "") out(); name = FILENAME; n = 0 }}
{{ kept[n++ % {LINES}] = $0 }}
END {{ if (name != "") out() }}
' "$@"
"""

# Listing only names is fast even with tens of thousands of snapshots. The list must be complete before it is filtered.
_HELD = f"""\
list=$({exec_unless_stuck("replication-held", 4, "zfs list -H -t snapshot -o name -s name")}) || exit
IFS='
'
for name in $list; do case $name in *@__replicate_*) echo "$name" ;; esac; done
"""
_REPLICATION_SNAPSHOT = re.compile(r"__replicate_[0-9]+-[0-9]+_[0-9]+__")

# Whether the guest's node still has a disk decides whether a replica is a second copy or the last one.
_POOL_OR_DISK = re.compile(r"^[^/]+$|/(vm|base|subvol|basevol)-[0-9]+-[^/]*$")

# Usually all lines are allowed, and grep proves that much faster than Python starts.
_ALLOWED_LINES = "|".join(pattern for pattern in STORAGE.allowed if "(?P<" not in pattern)
_STORAGE_FILTER = python_program("pvefleet.core.node_runtime.allow_list.storage_program", "print_storages()")
_ALLOWED_STORAGES = f"""\
storages=$({read_once(_STORAGES)}) || return
LC_ALL=C grep -qvxP {shlex.quote(f"(?!.*#)(?:{_ALLOWED_LINES}|)")} <<END
$storages
END
[ $? != 1 ] || {{ printf '%s\\n' "$storages"; return; }}
printf '%s\\n' "$storages" | python3 -I -S -c {shlex.quote(_STORAGE_FILTER)}"""

STORAGES_SOURCE = Source(
    "replication-storages", _if_exists(_STORAGES, _ALLOWED_STORAGES), 3, needs_pmxcfs=True, quick=True, inline=True
)
CONFIG_SOURCES = (
    Source(
        "replication-cfg",
        _if_exists(CONFIG, f"stat -c %Y {CONFIG} && {read_once(CONFIG)}"),
        3,
        needs_pmxcfs=True,
        quick=True,
        inline=True,
    ),
    STORAGES_SOURCE,
)
SOURCES = (
    *CONFIG_SOURCES,
    Source("replication-state", _if_exists(STATE, _STATE), 3, quick=True, inline=True),
    Source("replication-running", _RUNNING, 3, quick=True, inline=True),
    Source("replication-logs", _if_exists(LOGS, _TAILS, leave="exit"), 4),
    STATES_SOURCE,
    Source("replication-held", _HELD, 4),
    Source(
        "replication-disks", exec_unless_stuck("replication-disks", 4, "zfs list -H -t filesystem,volume -o name"), 4
    ),
    Source(
        "replication-zone",
        _if_exists(_ZONE, f"readlink -f {_ZONE} && base64 -w 0 {_ZONE}"),
        2,
        quick=True,
        inline=True,
    ),
)

_LOG_LINE = re.compile(r"(?P<job>[1-9][0-9]{2,8}-[0-9]{1,9})\t(?P<line>.*)")


def parse_replication(answers: Answers) -> ReplicationFacts:
    """Return everything that a node reports about replication. Without /etc/localtime, its scheduler uses UTC."""
    return ReplicationFacts(
        clock=answers.ended,
        zone=_file(answers, "replication-zone", _ZONE, _zone, default=NodeZone("UTC", UTC)),
        jobs=_file(answers, "replication-cfg", CONFIG, _jobs, default=JobsFile((), "", None)),
        states=_file(answers, "replication-state", STATE, replication_state.read, default=()),
        running=answers.read("replication-running", "/proc/PID/stat", processes),
        logs=_file(answers, "replication-logs", LOGS, _logs, default=()),
        storages=storages(answers),
        held=answers.read("replication-held", "zfs list -t snapshot", _held, absent=zfs.ABSENT),
        disks=answers.read("replication-disks", "zfs list", _disks, absent=zfs.ABSENT),
        pool_states=imported_pools(answers).or_none,
    )


def storages(answers: Answers) -> Seen[tuple[Storage, ...]]:
    """Return the node's copy of storage.cfg."""
    return answers.read("replication-storages", _STORAGES, _storages, exits=(0, _ABSENT))


def _file(answers: Answers, name: str, path: str, parser: Callable[[str], T], *, default: T) -> Seen[T]:
    """Return the parsed file, or *default* if a directory listing proves that the file does not exist."""

    def parse(text: str) -> T:
        return default if answers.by_name[name].exit == _ABSENT else parser(text)

    return answers.read(name, path, parse, exits=(0, _ABSENT))


# These parsers are cached, because all nodes have the same files.


@lru_cache(maxsize=64)
def _jobs(text: str) -> JobsFile:
    changed, _, content = text.partition("\n")
    if not changed.isascii() or not changed.isdigit():
        raise ParseError("replication_cfg", "expected the file's modification time", excerpt=changed)
    return JobsFile(replication_cfg.read(content), hashlib.sha256(content.encode()).hexdigest(), int(changed))


@lru_cache(maxsize=64)
def _storages(text: str) -> tuple[Storage, ...]:
    return with_local(storage_cfg.read(text))


@lru_cache(maxsize=64)
def _zone(text: str) -> NodeZone:
    # Imported here, because only this source needs zoneinfo and it would slow down the start of other commands.
    from zoneinfo import ZoneInfo

    target, _, rules = text.partition("\n")
    name = target.partition("/zoneinfo/")[2]
    try:
        content = io.BytesIO(base64.b64decode(rules.strip(), validate=True))
        return NodeZone(name, ZoneInfo.from_file(content, key=name or None))
    except (ValueError, EOFError) as error:
        raise ParseError("localtime", f"invalid time zone data: {error}", excerpt=name) from None


def processes(text: str) -> tuple[Process, ...]:
    """Parse the output of :data:`PROCESSES`."""
    found = []
    for line in text.splitlines():
        columns = line.split()
        try:
            # The source removes field 2, which may contain spaces, so field 22 is now the 21st.
            found.append(Process(int(columns[0]), int(columns[20])))
        except (ValueError, IndexError):
            raise ParseError("proc_stat", "expected a line of /proc/PID/stat", excerpt=line) from None
    return tuple(found)


def _logs(text: str) -> tuple[JobLog, ...]:
    found = grouped((match["job"], match["line"]) for match in filter(None, map(_LOG_LINE.fullmatch, text.split("\n"))))
    return tuple(JobLog(job, tuple(lines)) for job, lines in found.items())


def _disks(text: str) -> frozenset[str]:
    return frozenset(filter(_POOL_OR_DISK.search, text.splitlines()))


def _held(text: str) -> tuple[HeldSnapshot, ...]:
    names = [line.partition("@") for line in text.splitlines()]
    if other := next((dataset for dataset, _, name in names if not name), None):
        raise ParseError("zfs_list", "expected a snapshot name", excerpt=other)
    return tuple(HeldSnapshot(dataset, name) for dataset, _, name in names if _REPLICATION_SNAPSHOT.fullmatch(name))


REPLICATION_CONFIG = ParsedSection("replication-config", CONFIG_SOURCES, parse_replication)
"""The cheap part of REPLICATION: the configuration of replication jobs and storages."""
REPLICATION = ParsedSection("replication", SOURCES, parse_replication, subsets=(REPLICATION_CONFIG,))
"""The replication jobs, and the state of the jobs that the node runs."""
