"""Every guest's configuration file, the pools, the HA resources and the running tasks.

Each node reads the files of its own guests. Two nodes, the *speakers*, read the files of all nodes: they are the two
online members with the lowest IDs in their ``.members``. This covers the guests of a dead node, reads a file at most
three times in a cluster of any size, and tolerates the failure of one speaker. A node whose ``.members`` lists no
members (it is standalone, or the format is unknown) reads everything. If files are still missing, because neither
speaker was reached or a member list is stale, :mod:`pvefleet.facts.follow_up_poll` reads everything from one node.

The files pass the allow list on the node.

Callers that do not compare the nodes' copies use :data:`NO_DUPLICATES_SOURCE`, with which the speakers skip the files
that other members read.
"""

from __future__ import annotations

import io
import re
import shlex
import tarfile
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

from parsers import guest_conf, ha_resources_cfg, task_index, user_cfg
from parsers.errors import ParseError
from parsers.guest_conf import GuestConf
from parsers.ha_resources_cfg import HaResource
from parsers.task_index import Task
from parsers.user_cfg import Pool
from pvefleet.core.node_runtime.allow_list.guest_program import rewritten_archive
from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection, Section
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """One guest's configuration file in one node's copy of /etc/pve.

    Attributes:
        node: the cluster name of the node that owns the guest, which is the node whose directory holds the file.
        type: ``qemu`` or ``lxc``.
        conf: the parsed content; None if it could not be parsed, in which case *problem* has the reason and the line.
        changed_at: the Unix time at which the file was last written or moved; 0 if that is unknown.
    """

    node: str
    type: str
    vmid: int
    conf: GuestConf | None
    problem: str = ""
    changed_at: int = 0


@dataclass(frozen=True, slots=True)
class ConfigFiles:
    """The configuration files that one node read: those of all nodes if *everything* is set, otherwise its own."""

    everything: bool
    files: tuple[ConfigFile, ...]


@dataclass(frozen=True, slots=True)
class GuestFacts:
    """What one node reported about guests. *tasks* has only the tasks that run on this node."""

    files: Seen[ConfigFiles]
    pools: Seen[tuple[Pool, ...]]
    ha: Seen[tuple[HaResource, ...]]
    tasks: Seen[tuple[Task, ...]]


@dataclass(frozen=True, slots=True)
class OwnFile:
    """The configuration file of a guest that the node owns.

    If the complete file was not read or could not be parsed, *conf* is None and *lines* has the requested lines.
    """

    type: str
    vmid: int
    conf: GuestConf | None
    lines: str


_NAME = "guest-configs"
_FILES = "/etc/pve/nodes/*/qemu-server, lxc"
ONLINE_MEMBERS = r"""online=$(sed -n 's/^ *"\([^"]*\)": *{ *"id": *\([0-9]*\), *"online": *1[ ,}].*/\2 \1/p' .members |
  sort -n | cut -d ' ' -f 2)
"""
_ALL_NODES = "scope=everything; names=$(ls nodes) || exit 3"
_ALL_BUT_MEMBERS = """\
all=$(ls nodes) || exit 3
  online=" $(echo $online) "
  for one in $all; do case $online in *" $one "*) ;; *) names="$names $one" ;; esac; done"""

CONFIGS = """\
configs() {
  # List names only: find would stat every file, and fail on one that was just renamed.
  for name in $(ls "$1" || echo failed); do
    case $name in *.conf) echo "./$1/$name" ;; failed) return 3 ;; esac
  done
}
"""
"""A shell function: ``configs DIRECTORY`` lists the configurations in a directory of /etc/pve while it may change."""

# A directory that cannot be listed fails the source, so that it is not mistaken for one without guests.
_READ = """\
cd /etc/pve || exit 3
own=$(readlink local) && own=${{own#nodes/}} && [ -n "$own" ] || exit 3
{online}set -- $online
scope=own names=$own
case " ${{1-}} ${{2-}} " in
"   ") {all_nodes} ;;
*" $own "*) {speaker} ;;
esac
found=
for name in $names; do
  folders=$(ls "nodes/$name") || exit 3
  for one in $folders; do case $one in qemu-server | lxc) found="$found nodes/$name/$one" ;; esac; done
done
echo "$scope $own"
[ -n "$found" ] || exit 0
FILTER={program} exec tar -c --use-compress-program='python3 -I -S -c "$FILTER"' -f - -- $found
"""

EXIT_IF_MISSING = """\
there() {
  # A missing file counts as empty only if its directory could be listed and does not contain it.
  [ ! -e "$1/$2" ] || return 0
  list=$(ls "$1") || exit 3
  case "\n$list\n" in *"\n$2\n"*) ;; *) exit 0 ;; esac
}
"""
_POOLS = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}there . user.cfg
sed -n 's/^\\(pool:[^:]*:\\)[^:]*/\\1/p' user.cfg"""
_RESOURCES = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}there . ha
there ha resources.cfg
cat ha/resources.cfg"""

# The file lists tasks that died with their node until the next task starts, so only live tasks are printed.
LIVE_TASKS = f"""\
{EXIT_IF_MISSING}path=/var/log
for name in pve tasks active; do there "$path" "$name"; path=$path/$name; done
tasks=$(cat "$path") || exit 3
echo "$tasks" | while read -r upid saved ended; do
  [ -n "$upid" ] && [ -z "$ended" ] || continue
  IFS=:
  set -- $upid
  unset IFS
  pid=$((0x${{3:-0}})) start=$((0x${{4:-0}}))
  read -r stat 2>/dev/null </proc/$pid/stat || continue
  set -- ${{stat##*") "}}
  [ "${{20:-}}" != "$start" ] || echo "$upid"
done
"""

TASKS_SOURCE = Source("guest-tasks", LIVE_TASKS, 3, quick=True)


def _source(
    name: str, *, online: str = ONLINE_MEMBERS, speaker: str = _ALL_NODES, descriptions: bool = False, guest: str = ""
) -> Source:
    program = python_program(rewritten_archive.__module__, f"compress_archive({descriptions}, {guest!r})")
    text = _READ.format(online=online, all_nodes=_ALL_NODES, speaker=speaker, program=shlex.quote(program))
    return Source(name, text, 10, needs_pmxcfs=True)


def with_named_items(*, descriptions: bool = False, guest: str = "") -> Section:
    """Return a section to request with GUEST_CONFIGS, for what the operator has asked to see.

    Args:
        descriptions: also read the descriptions of snapshots.
        guest: the VMID or name of a guest whose configuration is read completely.
    """
    source = _source(_NAME, descriptions=descriptions, guest=guest)
    return Section("guest-configs-named", (source,), notes_only=True, is_variant=True)


SOURCES = (
    _source(_NAME),
    Source("guest-pools", _POOLS, 3, needs_pmxcfs=True, quick=True),
    Source("guest-ha", _RESOURCES, 3, needs_pmxcfs=True, quick=True),
    TASKS_SOURCE,
)
NO_DUPLICATES_SOURCE = _source(_NAME, speaker=_ALL_BUT_MEMBERS)
"""Replaces ``guest-configs``, and reads only the files of offline nodes more than once."""
ALL_NODES_SOURCE = _source("guest-configs-all", online="online=\n")
"""Reads the files of all nodes from one node. Its answer replaces that of ``guest-configs``."""
SNAPSHOT_DESCRIPTIONS = with_named_items(descriptions=True)

_TYPES = {"qemu-server": "qemu", "lxc": "lxc"}
_VMID = re.compile(r"[1-9][0-9]{2,8}")
_MEMBER = re.compile(rf"nodes/([A-Za-z0-9.-]+)/(qemu-server|lxc)/({_VMID.pattern})\.conf")
_LINE = re.compile(r"\./(qemu-server|lxc)/([^/]*?)\.conf(?::(.*))?")
_REPLACED = "the file was replaced while it was being read"
_GZIP_HEADER = 10
_MAX_BYTES = 1 << 29
"""pmxcfs holds at most 128 MiB, and tar adds at most two blocks to each file."""


def parse_guest_facts(answers: Answers) -> GuestFacts:
    """Return everything that a node reports about the guests. An unparsable file is included with its problem."""
    return GuestFacts(
        files=answers.read_archive(_NAME, _FILES, _files),
        pools=answers.read("guest-pools", "/etc/pve/user.cfg", _pools),
        ha=answers.read("guest-ha", "/etc/pve/ha/resources.cfg", ha_resources_cfg.read),
        tasks=tasks(answers),
    )


def tasks(answers: Answers) -> Seen[tuple[Task, ...]]:
    """Return the tasks that run on a node."""
    return answers.read("guest-tasks", "/var/log/pve/tasks/active", task_index.read)


def own_files(answers: Answers, name: str, wanted: str) -> Seen[tuple[OwnFile, ...]]:
    """Return the node's own configuration files from the source *name*, which prints the lines that match *wanted*.

    If the poll reads the complete files anyway, they are used and that source is not run: with thousands of guests,
    reading the files is the most expensive part of a poll.
    """
    if name in answers.by_name or _NAME not in answers.by_name:
        return answers.read(name, "/etc/pve/local/qemu-server, lxc", lambda text: _own_lines(name, text))
    return answers.read_archive(_NAME, _FILES, lambda stdout: _own_files(stdout, re.compile(wanted.encode())))


def rewrite_archive(stdout: bytes, change: Callable[[bytes], bytes]) -> bytes:
    """Return an answer of ``guest-configs`` with *change* applied to each file, as recordings do.

    An incomplete archive loses its content and remains incomplete.
    """
    head, end, packed = stdout.partition(b"\n")
    if not packed:
        return stdout
    try:
        archive = rewritten_archive(_unpacked(packed), lambda _name, content: change(content))
    except (ParseError, tarfile.TarError):
        return head + end + packed[:_GZIP_HEADER]
    return head + end + zlib.compress(archive, 1, wbits=31)


def _pools(text: str) -> tuple[Pool, ...]:
    return user_cfg.read(text).pools if text.strip() else ()


@lru_cache(maxsize=4)
def _files(stdout: bytes) -> ConfigFiles:
    """Return the files of an answer. Cached, because the speakers of one partition give the same answer."""
    scope, _, contents = _contents(stdout)
    files = (
        ConfigFile(content.node, content.type, content.vmid, *_parsed(content.text), content.changed_at)
        for content in contents
    )
    return ConfigFiles(scope == "everything", tuple(files))


def _own_files(stdout: bytes, wanted: re.Pattern[bytes]) -> tuple[OwnFile, ...]:
    _, own_name, contents = _contents(stdout)
    own_contents = [content for content in contents if content.node == own_name]
    if any(b"\0" in content.text for content in own_contents):
        raise ParseError("guest_configs", _REPLACED)
    found = []
    for content in own_contents:
        conf, _ = _parsed(content.text)
        lines = b"" if conf else b"\n".join(filter(wanted.search, content.text.split(b"\n")))
        found.append(OwnFile(content.type, content.vmid, conf, lines.decode("utf-8", "replace")))
    return tuple(found)


def _own_lines(name: str, text: str) -> tuple[OwnFile, ...]:
    """Parse a list of file names, followed by lines of those files as ``grep -H`` prints them."""
    found: dict[tuple[str, int], list[str]] = {}
    by_path: dict[str, list[str]] = {}
    for number, line in enumerate(text.splitlines(), 1):
        # Most lines belong to a file that is already known, and need no regular expression.
        path, colon, rest = line.partition(":")
        if colon and path in by_path:
            by_path[path].append(rest)
            continue
        match = _LINE.fullmatch(line)
        if match is None:
            reason = "expected a line of a guest configuration"
            raise ParseError(name.replace("-", "_"), reason, line=number, excerpt=line)
        folder, stem, config_line = match.groups()
        if _VMID.fullmatch(stem):
            lines = by_path[path] = found.setdefault((_TYPES[folder], int(stem)), [])
            if config_line is not None:
                lines.append(config_line)
    return tuple(OwnFile(type_, vmid, None, "\n".join(lines)) for (type_, vmid), lines in found.items())


@dataclass(frozen=True, slots=True)
class _Content:
    node: str
    type: str
    vmid: int
    text: bytes
    changed_at: int


@lru_cache(maxsize=4)
def _contents(stdout: bytes) -> tuple[str, str, tuple[_Content, ...]]:
    """Return the scope (``everything`` or ``own``), the node's own name, and the files."""
    head, _, packed = stdout.partition(b"\n")
    header = head[:80].decode("utf-8", "replace").strip()
    scope, _, own_name = header.partition(" ")
    if scope not in ("everything", "own"):
        raise ParseError("guest_configs", "expected the scope of the archive", excerpt=header)
    if not packed:
        return scope, own_name, ()
    archive = _unpacked(packed)
    found: list[_Content] = []
    for member in _members(archive):
        # Other names are the temporary files of a write in progress.
        if match := _MEMBER.fullmatch(member.name):
            text = archive[member.offset_data : member.offset_data + member.size]
            found.append(_Content(match[1], _TYPES[match[2]], int(match[3]), text, int(member.mtime)))
    return scope, own_name, tuple(found)


def _members(archive: bytes) -> list[tarfile.TarInfo]:
    """Return the regular files in an archive whose checksum has shown it to be complete."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            return [member for member in tar if member.isreg()]
    except tarfile.TarError as error:
        raise ParseError("guest_configs", f"the archive could not be unpacked: {error}") from error


def _unpacked(packed: bytes) -> bytes:
    stream = zlib.decompressobj(wbits=31)
    try:
        archive = stream.decompress(packed, _MAX_BYTES)
    except zlib.error as error:
        raise ParseError("guest_configs", f"the archive is corrupt: {error}") from error
    if not stream.eof:
        raise ParseError("guest_configs", "the archive is truncated")
    return archive


@lru_cache(maxsize=1 << 14)
def _parsed(content: bytes) -> tuple[GuestConf | None, str]:
    """Return the parsed file, or None and the reason. Cached, because several nodes send the same files."""
    if b"\0" in content:
        return None, _REPLACED
    try:
        return guest_conf.read(content.decode("utf-8", "replace")), ""
    except ParseError as error:
        place = f"line {error.line}: " if error.line else ""
        return None, f"{place}{error.reason}" + (f": {error.excerpt.strip()!r}" if error.excerpt else "")


GUEST_CONFIGS = ParsedSection("guest-configs", SOURCES, parse_guest_facts)
"""The configuration file of every guest in the cluster, with snapshots, including guests of offline nodes."""
