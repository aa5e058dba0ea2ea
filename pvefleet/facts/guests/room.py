"""A node's capacity for guests: memory, CPUs, bridges, devices and available storages."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers import pvesm_status
from parsers.errors import ParseError
from parsers.pvesm_status import StorageStatus
from pvefleet.facts.guests.prerequisites import (
    FILES,
    HOST_PATHS,
    QEMU,
    LocalFiles,
    Qemu,
    parse_qemu,
    read_files,
    read_host_paths,
)
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, expecting, read_once
from pvefleet.facts.storage.plugin_sharing import PRINT_SHARING, read_sharing, without_sharing


@dataclass(frozen=True, slots=True)
class HostResources:
    """The memory, CPUs and bridges of a node. Sizes are in bytes.

    Attributes:
        free: the memory that guests could use now: available memory plus what the ZFS ARC would release.
        cpus: the number of CPUs, including isolated ones. Proxmox VE does not start a VM with more vCPUs.
        flags: the CPU flags in ``/proc/cpuinfo``.
        bridges: the bridges to which a guest's network interface can be attached.
        model: the CPU model name; empty if it is not reported.
    """

    memory: int
    free: int
    cpus: int
    flags: frozenset[str]
    bridges: frozenset[str]
    model: str = ""


@dataclass(frozen=True, slots=True)
class DeviceMapping:
    """A resource mapping: a cluster-wide name for a device or directory that nodes pass through to guests.

    Attributes:
        kind: ``pci``, ``usb`` or ``directory``.
        nodes: the cluster names of the nodes that have an entry in the mapping.
        live: whether the device supports live migration.
    """

    kind: str
    name: str
    nodes: frozenset[str]
    live: bool


@dataclass(frozen=True, slots=True)
class CapacityFacts:
    """A node's capacity for guests. If one storage hangs, the state of all storages is unknown.

    Attributes:
        sharing: whether Proxmox VE treats each storage as shared; empty unless the node has third-party plugins.
    """

    machinery: Seen[HostResources]
    storages: Seen[tuple[StorageStatus, ...]]
    mappings: Seen[tuple[DeviceMapping, ...]]
    qemu: Seen[Qemu]
    files: Seen[LocalFiles]
    host_paths: Seen[Mapping[str, bool]]
    sharing: Mapping[str, bool]


# The ZFS ARC counts as used memory, but shrinks for guests down to its minimum. Open vSwitch bridges have their own
# link type.
_MACHINERY = r"""
awk '/^MemTotal:/ {printf "memory %.0f\n", $2 * 1024} /^MemAvailable:/ {printf "available %.0f\n", $2 * 1024}' \
  /proc/meminfo || exit
[ ! -r /proc/spl/kstat/zfs/arcstats ] ||
  awk '$1 == "size" || $1 == "c_min" {print "arc-" $1, $3}' /proc/spl/kstat/zfs/arcstats
echo "cpus $(grep -c '^processor[[:space:]]*:' /proc/cpuinfo)"
sed -n '/^flags[[:space:]]*:/ {s/^[^:]*:/flags/; p; q}' /proc/cpuinfo
sed -n '/^model name[[:space:]]*:/ {s/^[^:]*: */model /; p; q}' /proc/cpuinfo
for kind in bridge openvswitch; do
  printf 'links '
  ip -json -brief link show type "$kind" || exit
done
"""

_KINDS = ("pci", "usb", "directory")
# A missing file means that there are no mappings. The last line may lack its newline.
_MAPPINGS = f"""
for kind in {" ".join(_KINDS)}; do
  [ -e "/etc/pve/mapping/$kind.cfg" ] || continue
  text=$({read_once("/etc/pve/mapping/")}"$kind.cfg") || exit
  # Only the names, the nodes and one flag are sent, because descriptions are free text.
  printf '%s\\n' "$text" | sed -nE \\
    -e "s/^([A-Za-z][A-Za-z0-9_-]*|\\s+live-migration-capable(\\s+\\w+)?)\\s*\\$/$kind &/p" \\
    -e "s/^\\s+map\\s+(.*,)?(node=[A-Za-z0-9.-]+).*/$kind  map \\2/p"
done
"""

# pvesm waits 10 s for each NFS server that does not answer. The timeout allows for two of them.
STORAGE_SOURCES = (
    Source(
        "room-storages", PRINT_SHARING + exec_unless_stuck("pvesm-status", 25, "pvesm status"), 25, needs_pmxcfs=True
    ),
)
SOURCES = (
    Source("room-machinery", _MACHINERY, 3, quick=True),
    Source("room-mappings", _MAPPINGS, 3, needs_pmxcfs=True, quick=True),
    *STORAGE_SOURCES,
    QEMU,
    FILES,
    HOST_PATHS,
)


def parse_capacity(answers: Answers) -> CapacityFacts:
    """Return a node's capacity for guests. If only STORAGES was requested, the other fields are not read."""
    return CapacityFacts(
        machinery=answers.read("room-machinery", "/proc/meminfo, /proc/cpuinfo, ip link", _machinery),
        storages=parse_storage_states(answers),
        mappings=answers.read("room-mappings", "/etc/pve/mapping", _mappings),
        qemu=parse_qemu(answers),
        files=answers.read(FILES.name, "the ISO images and snippets of local storages", read_files),
        host_paths=answers.read(HOST_PATHS.name, "the sources of lxc.mount.entry", read_host_paths),
        sharing=answers.read("room-storages", "pvesm status", read_sharing).or_else({}),
    )


def _machinery(text: str) -> HostResources:
    lines = [line.partition(" ") for line in text.splitlines()]
    numbers = {key: int(value) for key, _, value in lines if value.isdecimal()}
    missing = {"memory", "available", "cpus"} - numbers.keys()
    if missing:
        raise ParseError("room", f"{', '.join(sorted(missing))} is missing", excerpt=text[:80])
    cache = max(0, numbers.get("arc-size", 0) - numbers.get("arc-c_min", 0))
    return HostResources(
        memory=numbers["memory"],
        free=min(numbers["memory"], numbers["available"] + cache),
        cpus=numbers["cpus"],
        flags=frozenset(flag for key, _, value in lines if key == "flags" for flag in value.split()),
        bridges=frozenset(name for key, _, value in lines if key == "links" for name in _bridges(value)),
        model=next((value for key, _, value in lines if key == "model"), ""),
    )


def _bridges(value: str) -> list[str]:
    with expecting("ip link", "expected a JSON list of interfaces", value):
        # If the kernel does not know the type, ip prints an empty object for each interface.
        return [str(link["ifname"]) for link in json.loads(value) if link]


def _mappings(text: str) -> tuple[DeviceMapping, ...]:
    """Parse the mapping files, in which each name is followed by indented lines with its device on each node."""
    found: list[DeviceMapping] = []
    for line in text.splitlines():
        kind, _, config_line = line.partition(" ")
        if kind not in _KINDS:
            raise ParseError("room", "expected a line of a resource mapping file", excerpt=line[:80])
        key, _, value = config_line.strip().partition(" ")
        if not key or key.startswith("#"):
            continue
        if not config_line[0].isspace():
            found.append(DeviceMapping(kind, key, frozenset(), live=False))
        elif found and key == "map":
            nodes = {option[5:] for option in value.strip().split(",") if option.startswith("node=")}
            found[-1] = replace(found[-1], nodes=found[-1].nodes | nodes)
        elif found and key == "live-migration-capable":
            found[-1] = replace(found[-1], live=value.strip().lower() in ("", "1", "on", "yes", "true"))
    return tuple(found)


def least_free(*directories: str) -> str:
    """Return shell text that prints the free bytes of the fullest of those *directories* that exist, or fails."""
    least = "NR == 2 || (NR > 2 && $4 < least) {least = $4} END {if (NR < 2) exit 1; print least}"
    return f"df -P -B 1 {shlex.join(directories)} | awk {shlex.quote(least)}"


def free_bytes(text: str) -> int:
    """Parse the output of :func:`least_free`."""
    if not text.strip().isdecimal():
        raise ParseError("df", "expected a number of bytes", excerpt=text[:80])
    return int(text)


HOST_RESOURCES = ParsedSection(
    "host-resources", [source for source in SOURCES if source not in STORAGE_SOURCES], parse_capacity, notes_only=True
)
"""ROOM without ``pvesm status``, for which one hung share would delay a rescue."""
STORAGES = ParsedSection("storages", STORAGE_SOURCES, parse_capacity)
"""Only the storage part of ROOM: which storages are available on the node, and how full they are."""
ROOM = ParsedSection("room", SOURCES, parse_capacity, subsets=(STORAGES, HOST_RESOURCES))
"""The node's capacity for guests: memory, CPUs, bridges and available storages."""


def parse_storage_states(answers: Answers) -> Seen[tuple[StorageStatus, ...]]:
    """Return the rows of ``pvesm status``."""
    return answers.read("room-storages", "pvesm status", lambda text: pvesm_status.read(without_sharing(text)))


STORAGE_STATES = ParsedSection("storage-states", STORAGE_SOURCES, parse_storage_states, notes_only=True)
"""The state of the storages, for a report that reads it only to confirm a suspicion."""


def parse_storage_errors(answers: Answers) -> tuple[str, ...]:
    """Return the errors of ``pvesm status``, which exits with 0 even if it cannot activate a storage."""
    answer = answers.by_name.get("room-storages")
    return tuple(answer.stderr.decode("utf-8", "replace").splitlines()) if answer else ()


STORAGE_ERRORS = ParsedSection("storage-errors", STORAGE_SOURCES, parse_storage_errors, notes_only=True)
