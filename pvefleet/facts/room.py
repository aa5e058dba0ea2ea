"""ROOM: what a node has left to run guests with: memory, processors, bridges, devices, storages that work there."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers import pvesm_status
from parsers.errors import ParseError
from parsers.pvesm_status import StorageStatus
from pvefleet.facts.guest_prerequisites import (
    FILES,
    HOST_PATHS,
    QEMU,
    LocalFiles,
    Qemu,
    read_files,
    read_host_paths,
    read_qemu,
)
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, read_once


@dataclass(frozen=True, slots=True)
class Machinery:
    """What guests find on a node. Sizes are in bytes.

    Attributes:
        free: what guests could take now: available memory, and what the ZFS cache would give up.
        cpus: how many processors; Proxmox VE starts no machine with more.
        flags: what the processors can do, as ``/proc/cpuinfo`` calls it.
        bridges: the names that a guest's network card can be plugged into.
        model: what the processors call themselves; empty where they do not say.
    """

    memory: int
    free: int
    cpus: int
    flags: frozenset[str]
    bridges: frozenset[str]
    model: str = ""


@dataclass(frozen=True, slots=True)
class DeviceMapping:
    """A name in the whole cluster under which nodes hand a device, or a directory, of their own to guests.

    Attributes:
        kind: ``pci``, ``usb`` or ``directory``.
        nodes: those that have something under it, by their names in the cluster.
        live: can a machine that runs take its state along?
    """

    kind: str
    name: str
    nodes: frozenset[str]
    live: bool


@dataclass(frozen=True, slots=True)
class RoomFacts:
    """A node as a place for guests. One storage that hangs leaves all of them unseen."""

    machinery: Seen[Machinery]
    storages: Seen[tuple[StorageStatus, ...]]
    mappings: Seen[tuple[DeviceMapping, ...]]
    qemu: Seen[Qemu]
    files: Seen[LocalFiles]
    host_paths: Seen[Mapping[str, bool]]


# The ZFS cache counts as used and is given up for guests, down to its own minimum. Bridges of Open vSwitch are of a
# kind of their own.
_MACHINERY = r"""
awk '/^MemTotal:/ {printf "memory %.0f\n", $2 * 1024} /^MemAvailable:/ {printf "available %.0f\n", $2 * 1024}' \
  /proc/meminfo || exit
[ ! -r /proc/spl/kstat/zfs/arcstats ] ||
  awk '$1 == "size" || $1 == "c_min" {print "arc-" $1, $3}' /proc/spl/kstat/zfs/arcstats
echo "cpus $(nproc)"
sed -n '/^flags[[:space:]]*:/ {s/^[^:]*:/flags/; p; q}' /proc/cpuinfo
sed -n '/^model name[[:space:]]*:/ {s/^[^:]*: */model /; p; q}' /proc/cpuinfo
for kind in bridge openvswitch; do
  ip -o link show type "$kind" 2>/dev/null | sed -n 's/^[0-9]*: \([^:@]*\)[:@].*/bridge \1/p'
done
"""

_KINDS = ("pci", "usb", "directory")
# A file that is not there has no mapping. Its last line may lack its end.
_MAPPINGS = f"""
for kind in {" ".join(_KINDS)}; do
  [ -e "/etc/pve/mapping/$kind.cfg" ] || continue
  text=$({read_once("/etc/pve/mapping/")}"$kind.cfg") || exit
  printf '%s\\n' "$text" | sed "s/^/$kind /"
done
"""

# pvesm waits 10 s for each NFS server that does not answer. The timeout allows for two of them.
STORAGE_SOURCES = (Source("room-storages", "pvesm status", 25, needs_pmxcfs=True),)
SOURCES = (
    Source("room-machinery", _MACHINERY, 3, quick=True),
    Source("room-mappings", _MAPPINGS, 3, needs_pmxcfs=True, quick=True),
    *STORAGE_SOURCES,
    QEMU,
    FILES,
    HOST_PATHS,
)


def room(answers: Answers) -> RoomFacts:
    """Return a node as a place for guests; its machinery is unseen where its storages alone were asked for."""
    return RoomFacts(
        machinery=answers.read("room-machinery", "/proc/meminfo, /proc/cpuinfo, ip link", _machinery),
        storages=answers.read("room-storages", "pvesm status", pvesm_status.read),
        mappings=answers.read("room-mappings", "/etc/pve/mapping", _mappings),
        qemu=answers.read(QEMU.name, "kvm --version", read_qemu),
        files=answers.read(FILES.name, "the ISO images and snippets of local storages", read_files),
        host_paths=answers.read(HOST_PATHS.name, "the sources of lxc.mount.entry", read_host_paths),
    )


def _machinery(text: str) -> Machinery:
    lines = [line.partition(" ") for line in text.splitlines()]
    numbers = {key: int(value) for key, _, value in lines if value.isdecimal()}
    missing = {"memory", "available", "cpus"} - numbers.keys()
    if missing:
        raise ParseError("room", f"{', '.join(sorted(missing))} is missing", excerpt=text[:80])
    cache = max(0, numbers.get("arc-size", 0) - numbers.get("arc-c_min", 0))
    return Machinery(
        memory=numbers["memory"],
        free=min(numbers["memory"], numbers["available"] + cache),
        cpus=numbers["cpus"],
        flags=frozenset(word for key, _, value in lines if key == "flags" for word in value.split()),
        bridges=frozenset(value for key, _, value in lines if key == "bridge"),
        model=next((value for key, _, value in lines if key == "model"), ""),
    )


def _mappings(text: str) -> tuple[DeviceMapping, ...]:
    """Read the files of mappings: a name at the start of a line, what it stands for on each node in indented ones."""
    found: list[DeviceMapping] = []
    for line in text.splitlines():
        kind, _, said = line.partition(" ")
        if kind not in _KINDS:
            raise ParseError("room", "expected a line of a resource mapping file", excerpt=line[:80])
        key, _, value = said.strip().partition(" ")
        if not key or key.startswith("#"):
            continue
        if not said[0].isspace():
            found.append(DeviceMapping(kind, key, frozenset(), live=False))
        elif found and key == "map":
            nodes = {word[5:] for word in value.strip().split(",") if word.startswith("node=")}
            found[-1] = replace(found[-1], nodes=found[-1].nodes | nodes)
        elif found and key == "live-migration-capable":
            found[-1] = replace(found[-1], live=value.strip().lower() in ("", "1", "on", "yes", "true"))
    return tuple(found)


def free_bytes(text: str) -> int:
    """Return the one number that a ``df`` through ``awk`` leaves."""
    if not text.strip().isdecimal():
        raise ParseError("df", "expected a number of bytes", excerpt=text[:80])
    return int(text)


ROOM = ParsedSection("room", SOURCES, room)
"""The node's capacity for guests: memory, CPUs, bridges and available storages."""
STORAGES = ParsedSection("storages", STORAGE_SOURCES, room)
"""Only the storage part of ROOM: which storages are available on the node, and how full they are."""
