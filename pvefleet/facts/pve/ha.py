"""The HA stack: its files in /etc/pve, the watchdog's marker, the state of its services, and its journal.

``ha-manager status`` is not used: it needs root and pmxcfs just as the files do, prints less, and guesses the watchdog
state that the marker shows directly.
"""

from __future__ import annotations

import hashlib
import io
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import takewhile
from typing import Any, TypeVar

from parsers import ha_groups_cfg, ha_resources_cfg, ha_rules_cfg, lrm_status, manager_status, task_index
from parsers.errors import ParseError
from parsers.ha_groups_cfg import HaGroup
from parsers.ha_resources_cfg import HaResource
from parsers.ha_rules_cfg import HaRule
from parsers.lrm_status import LrmStatus
from parsers.manager_status import ManagerStatus
from pvefleet.core import perl_text
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.host.services import STATES_SOURCE, UnitStatus, parse_unit_states
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, PollAnswers, Section
from pvefleet.facts.sources import CAN_LIST, PRINT_CLOCK, Answers, Source, observe


@dataclass(frozen=True, slots=True)
class HaOptions:
    """The HA options in datacenter.cfg. The defaults are ``conditional`` and ``basic``.

    *auto_rebalance* is true if the CRM's load balancer is active, which the basic scheduler does not support. With
    *rebalance_on_start*, the CRM selects the node of a resource again at each start.
    """

    shutdown_policy: str
    scheduling: str
    auto_rebalance: bool = False
    rebalance_on_start: bool = False


@dataclass(frozen=True, slots=True)
class CrmCommands:
    """``/etc/pve/ha/crm_commands``: the commands that the CRM has not processed yet.

    *changed_at* is the file's modification time in seconds since the epoch; None if there is no file.
    """

    lines: tuple[str, ...]
    changed_at: int | None


@dataclass(frozen=True, slots=True)
class HaFiles:
    """One node's copy of the HA files in /etc/pve.

    A file counts as an empty configuration if the listing of its directory shows that it does not exist.

    Attributes:
        clock: the node's time when the files were read, in seconds since the epoch.
        present: the names of the files in ``/etc/pve/ha``.
        lrms: each ``lrm_status``, by the node's name in the cluster.
        digests: SHA-256 of each existing configuration file, by file name.
    """

    clock: float
    present: tuple[str, ...]
    resources: Seen[tuple[HaResource, ...]]
    groups: Seen[tuple[HaGroup, ...]]
    rules: Seen[tuple[HaRule, ...]]
    manager: Seen[ManagerStatus]
    commands: Seen[CrmCommands]
    lrms: tuple[tuple[str, Seen[LrmStatus]], ...]
    options: HaOptions
    digests: tuple[tuple[str, str], ...]

    @property
    def observations(self) -> tuple[Seen[Any], ...]:
        """The observations of all files whose content is read."""
        single = (self.resources, self.groups, self.rules, self.manager, self.commands)
        return (*single, *(seen for _, seen in self.lrms))


@dataclass(frozen=True, slots=True)
class Watchdog:
    """The watchdog of one node.

    While an HA service keeps it armed, the node resets itself within a minute of losing quorum.

    Attributes:
        driver: the kernel's name for the device; empty if there is none.
        module: the kernel module that is configured for the watchdog; empty if none is configured.
    """

    armed: bool
    driver: str
    module: str = ""


@dataclass(frozen=True, slots=True)
class RunningMigration:
    """A migration in progress on a node. *since* is its start in seconds since the epoch by the node's clock."""

    vmid: int
    since: int


@dataclass(frozen=True, slots=True)
class HaFailover:
    """A guest that HA recovered on another node, according to the journal of the CRM that did so.

    *at* is in seconds since the epoch. *source* and *target* are node names in the cluster.
    """

    at: float
    sid: str
    source: str
    target: str


@dataclass(frozen=True, slots=True)
class FailingMigration:
    """A guest whose latest migrations off a node have all failed, the last of them just now in the task *upid*."""

    vmid: int
    failures: int
    upid: str


@dataclass(frozen=True, slots=True)
class HaFacts:
    """Everything that one node reports about HA. *clock* is the node's time in seconds since the epoch.

    *failovers* is sorted oldest first, and is None if the journal was not requested. *failing_migrations* comes
    from the same source as *moving*, which has the problem if that source could not be read.
    *recent_tasks* has the start time and the type of the node's last tasks, the oldest first.
    """

    clock: float
    files: Seen[HaFiles]
    watchdog: Seen[Watchdog]
    units: Seen[Mapping[str, UnitStatus]]
    moving: Seen[tuple[RunningMigration, ...]]
    failovers: Seen[tuple[HaFailover, ...]] | None = None
    failing_migrations: tuple[FailingMigration, ...] = ()
    recent_tasks: tuple[tuple[int, str], ...] = ()


T = TypeVar("T")

_ROOT = "/etc/pve"
_CONFIGURATION = ("resources.cfg", "groups.cfg", "rules.cfg")
_READ = (*_CONFIGURATION, "manager_status", "crm_commands", "lrm_status")

_FILES = shell_script(
    __package__,
    "ha_files.sh",
    CAN_LIST,
    f"print_clock() {{\n{PRINT_CLOCK}}}",
    f"is_parsed() {{ case $1 in {'|'.join(_READ)}) ;; *) return 1 ;; esac; }}",
)

_WATCHDOG = """\
[ -d /run ] || return 3
if [ -d /run/watchdog-mux.active ]; then echo armed; else echo released; fi
if { read -r line </sys/class/watchdog/watchdog0/identity; } 2>/dev/null; then printf '%s\\n' "$line"; fi
[ -r /etc/default/pve-ha-manager ] || return 0
while read -r line || [ -n "$line" ]; do
  case $line in WATCHDOG_MODULE=*) printf 'module %s\\n' "${line#*=}" ;; esac
done </etc/default/pve-ha-manager
"""

# The file lists the running tasks and at most 25 others. `read` hides errors, so cat confirms that it is empty.
# The error of a failed task may quote a command line, and is not needed.
_TASKS = """\
text= line=
{ while IFS= read -r line; do
  case $line in *" "*" "*" "*" "*) line="${line%" ${line#* * * }"} error" ;; esac
  text="$text$line
"; done </var/log/pve/tasks/active; } 2>/dev/null
if [ -n "$text" ]; then printf %s "$text$line"; else cat /var/log/pve/tasks/active; fi
"""

SOURCES = (
    Source("ha-files", _FILES, 5, needs_pmxcfs=True, quick=True, inline=True),
    Source("ha-watchdog", _WATCHDOG, 2, quick=True, inline=True),
    STATES_SOURCE,
    Source("ha-tasks", _TASKS, 2, quick=True, inline=True),
)
_READ_RECOVERIES = "journalctl -q --no-pager -u pve-ha-crm --since=-30days -g 'recover service' -r -o short-unix"
_RECOVERIES = Source("ha-recoveries", f"{_READ_RECOVERIES} -n 2000", 4)

_ABSENT = ("No such file or directory",)
_LOOP_FAILURES, _LOOP_SECONDS = 3, 300
_MIGRATION_TYPES = frozenset({"qmigrate", "vzmigrate"})
_RECOVERED = re.compile(
    r"(?P<at>\d+\.\d+) .*: recover service '(?P<sid>[^']+)' from fenced node '(?P<source>[^']+)' "
    r"to node '(?P<target>[^']+)'"
)


def parse_ha(answers: PollAnswers) -> HaFacts:
    """Return everything that a node reports about HA; past failovers only if HA_HISTORY was requested."""
    listed = answers.read("ha-tasks", "/var/log/pve/tasks/active", task_index.read, absent=_ABSENT)
    tasks = listed.or_else(())
    return HaFacts(
        clock=answers.ended,
        files=files(answers),
        watchdog=answers.read("ha-watchdog", "/run/watchdog-mux.active", _watchdog),
        units=parse_unit_states(answers),
        moving=listed.map(_running_migrations),
        failovers=_failovers(answers, "ha-journal") if HA_HISTORY in answers.sections else None,
        failing_migrations=tuple(_failing_migrations(tasks, now=answers.ended)),
        recent_tasks=tuple(sorted((task.upid.starttime, task.upid.type) for task in tasks)),
    )


def files(answers: Answers) -> Seen[HaFiles]:
    """Return the node's copy of the HA files. An unparsable file has its own problem and does not affect the others."""
    return answers.read_archive("ha-files", f"{_ROOT}/ha", _files)


@dataclass(frozen=True, slots=True)
class _Stored:
    text: str
    digest: str
    changed_at: int | None


_NO_FILE = _Stored("", "", None)


def _files(stdout: bytes) -> HaFiles:
    head, _, archive = stdout.partition(b"\n\n")
    lines = head.decode("utf-8", "replace").splitlines()
    if not lines or not lines[0].startswith("clock "):
        raise ParseError("ha-files", "expected the node's clock", excerpt=head[:80].decode("utf-8", "replace"))
    try:
        clock = float(lines[0].removeprefix("clock "))
    except ValueError:
        raise ParseError("ha-files", "the node's clock is not a number", excerpt=lines[0]) from None
    listed = [line.removeprefix("file ./") for line in lines if line.startswith("file ./")]
    stored = _unpack(archive)
    missing = [name for name in listed if name.rpartition("/")[2] in _READ and name not in stored]
    if missing:
        raise ParseError("ha-files", f"{missing[0]} is listed but missing from the archive")
    commands = stored.get("ha/crm_commands", _NO_FILE)
    return HaFiles(
        clock=clock,
        present=tuple(sorted(name.removeprefix("ha/") for name in listed if name.startswith("ha/"))),
        resources=_seen(stored, "ha/resources.cfg", ha_resources_cfg.read),
        groups=_seen(stored, "ha/groups.cfg", ha_groups_cfg.read),
        rules=_seen(stored, "ha/rules.cfg", ha_rules_cfg.read),
        manager=_seen(stored, "ha/manager_status", manager_status.read),
        commands=Seen(
            f"{_ROOT}/ha/crm_commands",
            CrmCommands(tuple(filter(None, commands.text.splitlines())), commands.changed_at),
        ),
        lrms=tuple(
            (name.split("/")[1], _seen(stored, name, lrm_status.read))
            for name in sorted(stored)
            if name.startswith("nodes/")
        ),
        options=_options([line for line in lines if line.startswith(("ha:", "crs:"))]),
        digests=tuple((name, stored[f"ha/{name}"].digest) for name in _CONFIGURATION if f"ha/{name}" in stored),
    )


def _unpack(archive: bytes) -> Mapping[str, _Stored]:
    """Return the archive's files by their path below /etc/pve. *archive* is empty if there was no file to read."""
    if not archive:
        return {}
    found: dict[str, _Stored] = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            for member in tar:
                stream = tar.extractfile(member)
                if stream is not None:
                    # tar pads a file with zeros if it shrank while being read.
                    content = stream.read().rstrip(b"\0")
                    digest = hashlib.sha256(content).hexdigest()
                    if member.name.endswith(("/resources.cfg", "/groups.cfg")):
                        text = perl_text.decode_file(content)
                    else:
                        text = content.decode(errors="replace")
                    found[member.name.removeprefix("./")] = _Stored(text, digest, int(member.mtime))
    except (tarfile.TarError, EOFError) as error:
        raise ParseError("ha-files", f"the archive is truncated or corrupt: {error}") from None
    return found


@lru_cache(maxsize=64)
def _parsed(parser: Callable[[str], T], text: str) -> T:
    """Return ``parser(text)``. Cached, because all nodes have the same files."""
    return parser(text)


def _seen(stored: Mapping[str, _Stored], name: str, parser: Callable[[str], T]) -> Seen[T]:
    """Return the parsed file. A missing file is parsed as an empty one."""
    return observe(f"{_ROOT}/{name}", lambda: _parsed(parser, stored.get(name, _NO_FILE).text))


def _options(lines: list[str]) -> HaOptions:
    settings: dict[str, str] = {}
    for line in lines:
        key, _, value = line.partition(":")
        for part in value.strip().split(","):
            name, _, chosen = part.partition("=")
            settings[f"{key}.{name.strip()}"] = chosen.strip()
    scheduling = settings.get("crs.ha", "basic")
    enabled = {name for name, value in settings.items() if value.lower() in ("1", "on", "yes", "true")}
    return HaOptions(
        settings.get("ha.shutdown_policy", "conditional"),
        scheduling,
        auto_rebalance="crs.ha-auto-rebalance" in enabled and scheduling != "basic",
        rebalance_on_start="crs.ha-rebalance-on-start" in enabled,
    )


def _watchdog(text: str) -> Watchdog:
    state, *more = text.splitlines() or [""]
    if state not in ("armed", "released"):
        raise ParseError("ha-watchdog", "expected armed or released", excerpt=text[:80])
    driver = next((line.strip() for line in more if not line.startswith("module ")), "")
    module = next((line.removeprefix("module ").strip("\"' ") for line in more if line.startswith("module ")), "")
    return Watchdog(state == "armed", driver, module)


def _running_migrations(tasks: Sequence[task_index.Task]) -> tuple[RunningMigration, ...]:
    return tuple(
        RunningMigration(int(task.upid.id), task.upid.starttime)
        for task in tasks
        if task.endtime is None and task.upid.type in _MIGRATION_TYPES and task.upid.id.isdigit()
    )


def _failing_migrations(tasks: Sequence[task_index.Task], *, now: float) -> Iterator[FailingMigration]:
    by_guest: dict[int, list[task_index.Task]] = {}
    for task in sorted(tasks, key=lambda task: -task.upid.starttime):
        if task.endtime is not None and task.upid.type in _MIGRATION_TYPES and task.upid.id.isdigit():
            by_guest.setdefault(int(task.upid.id), []).append(task)
    for vmid, newest_first in sorted(by_guest.items()):
        failed = list(takewhile(lambda task: not task.succeeded, newest_first))
        if len(failed) >= _LOOP_FAILURES and now - (failed[0].endtime or 0) <= _LOOP_SECONDS:
            yield FailingMigration(vmid, len(failed), failed[0].upid.text)


def _failovers(answers: Answers, source: str) -> Seen[tuple[HaFailover, ...]]:
    """Return the recoveries in the journal. journalctl exits 1 without any output if nothing matches."""
    answer = answers.by_name.get(source)
    exits = (0,) if answer and answer.stderr.strip() else (0, 1)

    def parse(text: str) -> tuple[HaFailover, ...]:
        found = filter(None, map(_RECOVERED.match, text.splitlines()))
        failovers = (HaFailover(float(match["at"]), match["sid"], match["source"], match["target"]) for match in found)
        # Some releases of journalctl reverse the order if -g and -n are combined.
        return tuple(sorted(failovers, key=lambda failover: failover.at))

    return answers.read(source, "journalctl -u pve-ha-crm", parse, exits=exits)


HA_RECOVERIES = ParsedSection(
    _RECOVERIES.name, (_RECOVERIES,), lambda answers: _failovers(answers, _RECOVERIES.name), notes_only=True
)
"""The recoveries of the last 30 days in the journal of the node's CRM."""
HA_HISTORY = Section("ha-history", (Source("ha-journal", f"{_READ_RECOVERIES} -n 5", 4),))
"""Adds the recent failovers from each CRM's journal to HA. It has no effect without HA."""
HA = ParsedSection("ha", SOURCES, parse_ha)
"""HA resources, rules and groups, the state of the CRM and of every LRM, and the watchdog's marker files."""
