"""GUEST_CONFIGS: every guest's configuration file, the pools, the guests under HA, and the tasks that run.

Each node reads the files of its own guests. Two nodes, the *speakers*, read those of every node: the two members of
lowest id that their ``.members`` calls online. So the guests of a dead node are there, a file is read three times at
most however many nodes there are, and one of the speakers may fail. A node whose ``.members`` names nobody (it stands
alone, or the file is of an unknown form) reads everything. Where still something is missing, because both speakers
were not reached or a map of members is stale, :mod:`pvefleet.facts.second_look` reads everything from one node.

Whoever does not compare the nodes' copies asks for :data:`ONCE`: the speakers leave out what other members read.
"""

from __future__ import annotations

import io
import re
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
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """One guest's configuration file, as one node's copy of /etc/pve holds it.

    Attributes:
        node: the guest's owner, by its name in the cluster: the file stands in its directory.
        type: ``qemu`` or ``lxc``.
        conf: its content; None where it was not understood: *problem* says why, with the line.
    """

    node: str
    type: str
    vmid: int
    conf: GuestConf | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class ConfigFiles:
    """The configuration files that one node read: those of every node, or its own only."""

    everything: bool
    files: tuple[ConfigFile, ...]


@dataclass(frozen=True, slots=True)
class GuestFacts:
    """What one node said of guests. The tasks are those that run on this very node."""

    files: Seen[ConfigFiles]
    pools: Seen[tuple[Pool, ...]]
    ha: Seen[tuple[HaResource, ...]]
    tasks: Seen[tuple[Task, ...]]


@dataclass(frozen=True, slots=True)
class OwnFile:
    """One of a node's own files.

    *lines* has those that somebody wants where the whole, *conf*, was not read or not understood.
    """

    type: str
    vmid: int
    conf: GuestConf | None
    lines: str


_NAME = "guest-configs"
_FILES = "/etc/pve/nodes/*/qemu-server, lxc"
_ONLINE = r"""online=$(sed -n 's/^ *"\([^"]*\)": *{ *"id": *\([0-9]*\), *"online": *1[ ,}].*/\2 \1/p' .members |
  sort -n | cut -d ' ' -f 2)
"""
_ALL_NODES = "scope=everything; names=$(ls nodes) || exit 3"
_ALL_BUT_MEMBERS = """\
all=$(ls nodes) || exit 3
  online=" $(echo $online) "
  for one in $all; do case $online in *" $one "*) ;; *) names="$names $one" ;; esac; done"""

CONFIGS = """\
configs() {
  # Names alone: find would ask for every file's type, and fail where one was just renamed.
  for name in $(ls "$1" || echo failed); do
    case $name in *.conf) echo "./$1/$name" ;; failed) return 3 ;; esac
  done
}
"""
"""Shell: ``configs FOLDER`` prints the configurations in a folder of /etc/pve, where files come and go."""

# A directory that cannot be listed ends the fragment: it must not pass for one without guests. gzip -1, because
# thousands of configurations are all alike and the way to a node can be thin.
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
exec tar -c --use-compress-program='gzip -1' -f - -- $found
"""

_THERE = """\
there() {
  # An absent file is an empty one only where its directory was listed and does not have it.
  [ ! -e "$1/$2" ] || return 0
  list=$(ls "$1") || exit 3
  case "\n$list\n" in *"\n$2\n"*) ;; *) exit 0 ;; esac
}
"""
_POOLS = f"""\
cd /etc/pve || exit 3
{_THERE}there . user.cfg
grep '^pool:' user.cfg || [ $? = 1 ]"""
_RESOURCES = f"""\
cd /etc/pve || exit 3
{_THERE}there . ha
there ha resources.cfg
cat ha/resources.cfg"""

# The file keeps tasks that were killed with their node until the next one starts: only what lives is printed.
LIVE_TASKS = f"""\
{_THERE}path=/var/log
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

TASKS = Source("guest-tasks", LIVE_TASKS, 3, quick=True)


def _source(name: str, *, online: str = _ONLINE, speaker: str = _ALL_NODES) -> Source:
    text = _READ.format(online=online, all_nodes=_ALL_NODES, speaker=speaker)
    return Source(name, text, 10, needs_pmxcfs=True)


SOURCES = (
    _source(_NAME),
    Source("guest-pools", _POOLS, 3, needs_pmxcfs=True, quick=True),
    Source("guest-ha", _RESOURCES, 3, needs_pmxcfs=True, quick=True),
    TASKS,
)
ONCE = _source(_NAME, speaker=_ALL_BUT_MEMBERS)
"""Reads in the place of ``guest-configs`` no file twice but those of nodes that are not there."""
EVERYTHING = _source("guest-configs-all", online="online=\n")
"""Reads the files of every node from the one that is asked; its answer takes the place of ``guest-configs``."""

_TYPES = {"qemu-server": "qemu", "lxc": "lxc"}
_VMID = re.compile(r"[1-9][0-9]{2,8}")
_MEMBER = re.compile(rf"nodes/([A-Za-z0-9.-]+)/(qemu-server|lxc)/({_VMID.pattern})\.conf")
_LINE = re.compile(r"\./(qemu-server|lxc)/([^/]*?)\.conf(?::(.*))?")
_REPLACED = "the file was replaced while it was being read"
_GZIP_HEADER = 10
_MOST_BYTES = 1 << 29
"""The cluster file system itself holds 128 MiB; tar adds at most two blocks to each file."""


def guest_facts(answers: Answers) -> GuestFacts:
    """Return everything a node says of the cluster's guests."""
    return GuestFacts(
        files=files(answers),
        pools=answers.read("guest-pools", "/etc/pve/user.cfg", _pools),
        ha=answers.read("guest-ha", "/etc/pve/ha/resources.cfg", ha_resources_cfg.read),
        tasks=tasks(answers),
    )


def tasks(answers: Answers) -> Seen[tuple[Task, ...]]:
    """Return the tasks that run on a node."""
    return answers.read("guest-tasks", "/var/log/pve/tasks/active", task_index.read)


def files(answers: Answers) -> Seen[ConfigFiles]:
    """Return the configuration files a node read; one that is not understood is a record with its problem."""
    return answers.read_archive(_NAME, _FILES, _files)


def own(answers: Answers, name: str, wanted: str) -> Seen[tuple[OwnFile, ...]]:
    """Return the node's own files, by the source of that *name*, which prints the lines that match *wanted*.

    It is not asked where whole files are read anyway: with thousands of guests that is what a look costs most.
    """
    if name in answers.by_name or _NAME not in answers.by_name:
        return answers.read(name, "/etc/pve/local/qemu-server, lxc", lambda text: _own_lines(name, text))
    return answers.read_archive(_NAME, _FILES, lambda stdout: _own_files(stdout, re.compile(wanted.encode())))


def rewritten(stdout: bytes, change: Callable[[bytes], bytes]) -> bytes:
    """Return an answer of ``guest-configs`` with its files changed: a recording hides passwords in them.

    An incomplete archive loses its content, and is still incomplete.
    """
    head, end, packed = stdout.partition(b"\n")
    if not packed:
        return stdout
    try:
        original = _unpacked(packed)
        members = _members(original)
    except ParseError:
        return head + end + packed[:_GZIP_HEADER]
    archive = bytearray()
    for member in members:
        content = change(original[member.offset_data : member.offset_data + member.size])
        member.size = len(content)
        archive += member.tobuf(tarfile.GNU_FORMAT) + content + bytes(-len(content) % tarfile.BLOCKSIZE)
    archive += bytes(2 * tarfile.BLOCKSIZE)
    press = zlib.compressobj(1, wbits=31)
    return head + end + press.compress(archive) + press.flush()


def _pools(text: str) -> tuple[Pool, ...]:
    return user_cfg.read(text).pools if text.strip() else ()


@lru_cache(maxsize=4)
def _files(stdout: bytes) -> ConfigFiles:
    """Return the files of an answer. Speakers of one side give the same answer: it is taken apart once."""
    scope, _, contents = _contents(stdout)
    files = (ConfigFile(one.node, one.type, one.vmid, *_parsed(one.text)) for one in contents)
    return ConfigFiles(scope == "everything", tuple(files))


def _own_files(stdout: bytes, wanted: re.Pattern[bytes]) -> tuple[OwnFile, ...]:
    _, own_name, contents = _contents(stdout)
    mine = [one for one in contents if one.node == own_name]
    if any(b"\0" in one.text for one in mine):
        raise ParseError("guest_configs", _REPLACED)
    found = []
    for one in mine:
        conf, _ = _parsed(one.text)
        lines = b"" if conf else b"\n".join(filter(wanted.search, one.text.split(b"\n")))
        found.append(OwnFile(one.type, one.vmid, conf, lines.decode("utf-8", "replace")))
    return tuple(found)


def _own_lines(name: str, text: str) -> tuple[OwnFile, ...]:
    """Read the names of files, and lines of them as ``grep -H`` prints them."""
    found: dict[tuple[str, int], list[str]] = {}
    for number, line in enumerate(text.splitlines(), 1):
        match = _LINE.fullmatch(line)
        if match is None:
            reason = "expected a line of a guest configuration"
            raise ParseError(name.replace("-", "_"), reason, line=number, excerpt=line)
        folder, stem, said = match.groups()
        if _VMID.fullmatch(stem):
            lines = found.setdefault((_TYPES[folder], int(stem)), [])
            if said is not None:
                lines.append(said)
    return tuple(OwnFile(type_, vmid, None, "\n".join(lines)) for (type_, vmid), lines in found.items())


@dataclass(frozen=True, slots=True)
class _Content:
    node: str
    type: str
    vmid: int
    text: bytes


@lru_cache(maxsize=4)
def _contents(stdout: bytes) -> tuple[str, str, tuple[_Content, ...]]:
    """Return what was read, ``everything`` or ``own``; the node's own name; and the files."""
    head, _, packed = stdout.partition(b"\n")
    said = head[:80].decode("utf-8", "replace").strip()
    scope, _, own_name = said.partition(" ")
    if scope not in ("everything", "own"):
        raise ParseError("guest_configs", "expected the scope of the archive", excerpt=said)
    if not packed:
        return scope, own_name, ()
    archive = _unpacked(packed)
    found: list[_Content] = []
    for member in _members(archive):
        # Names that do not match are the temporary files of a write that was under way.
        if match := _MEMBER.fullmatch(member.name):
            text = archive[member.offset_data : member.offset_data + member.size]
            found.append(_Content(match[1], _TYPES[match[2]], int(match[3]), text))
    return scope, own_name, tuple(found)


def _members(archive: bytes) -> list[tarfile.TarInfo]:
    """Return the plain files in an archive that arrived whole, as its own check sum says."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            return [member for member in tar if member.isreg()]
    except tarfile.TarError as error:
        raise ParseError("guest_configs", f"the archive could not be unpacked: {error}") from error


def _unpacked(packed: bytes) -> bytes:
    stream = zlib.decompressobj(wbits=31)
    try:
        archive = stream.decompress(packed, _MOST_BYTES)
    except zlib.error as error:
        raise ParseError("guest_configs", f"the archive is corrupt: {error}") from error
    if not stream.eof:
        raise ParseError("guest_configs", "the archive is truncated")
    return archive


@lru_cache(maxsize=1 << 14)
def _parsed(content: bytes) -> tuple[GuestConf | None, str]:
    """Return the record, or None and the reason. Several nodes send the same files: each is read once."""
    if b"\0" in content:
        return None, _REPLACED
    try:
        return guest_conf.read(content.decode("utf-8", "replace")), ""
    except ParseError as error:
        place = f"line {error.line}: " if error.line else ""
        return None, f"{place}{error.reason}: {error.excerpt.strip()!r}"


GUEST_CONFIGS = ParsedSection("guest-configs", SOURCES, guest_facts)
"""The configuration file of every guest in the cluster, with snapshots, including guests of offline nodes."""
