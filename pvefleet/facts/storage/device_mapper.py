"""LVM thin pools and RAID volumes, multipath devices and iSCSI sessions, as the kernel reports them.

``lvs`` takes LVM's locks and reads every disk, so it wakes sleeping disks and hangs on a LUN without paths.
``dmsetup status`` has the same usage figures and does neither.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import exec_unless_stuck
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.storage.raid_arrays import RaidArray


@dataclass(frozen=True, slots=True)
class ThinPool:
    """An active thin pool.

    Attributes:
        mode: ``rw``, ``ro``, ``out_of_data_space``, or ``failed``, in which the kernel reports no usage.
        data_used: the used share of the data space, from 0 to 1.
        metadata_used: the used share of the metadata space, from 0 to 1.
        needs_check: the kernel has aborted a metadata operation, and refuses to resize the pool until it is checked.
    """

    volume_group: str
    name: str
    mode: str
    data_used: float = 0.0
    metadata_used: float = 0.0
    needs_check: bool = False


@dataclass(frozen=True, slots=True)
class MultipathDevice:
    """A multipath device and its paths, each a disk such as ``sdc``, or ``MAJOR:MINOR`` if the disk is gone."""

    name: str
    active: tuple[str, ...]
    failed: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MappedDevices:
    """The device-mapper devices of a node that have a health of their own."""

    thin_pools: tuple[ThinPool, ...]
    multipath: tuple[MultipathDevice, ...]
    raid_volumes: tuple[RaidArray, ...] = ()


@dataclass(frozen=True, slots=True)
class IscsiSession:
    """An iSCSI session. *state* is ``LOGGED_IN``, ``FAILED`` or ``FREE``; *disks* are names such as ``sdc``."""

    state: str
    target: str
    portal: str
    disks: tuple[str, ...]


_SECONDS = 15
"""The status of a pool waits for a metadata commit, which can take seconds on a busy disk."""
# Without --noflush, the query commits the metadata of each thin pool.
_DMSETUP = f"""\
[ -e /dev/mapper/control ] && command -v dmsetup >/dev/null || exit 0
for disk in /sys/block/sd*; do read -r number <"$disk/dev" && echo "disk $number ${{disk##*/}}"; done 2>/dev/null
{exec_unless_stuck("dm-status", _SECONDS, "dmsetup status --noflush")}"""

_SESSIONS = """\
for session in /sys/class/iscsi_session/session*; do
  read -r state <"$session/state" && read -r target <"$session/targetname" || continue
  portal=unknown disks=
  read -r portal <"/sys/class/iscsi_connection/connection${session##*/session}:0/persistent_address"
  for disk in "$session"/device/target*/*/block/*; do [ ! -e "$disk" ] || disks="$disks ${disk##*/}"; done
  echo "$state ${target:-unknown} ${portal:-unknown}$disks"
done 2>/dev/null
"""

_MAPPED = Source("dm-status", _DMSETUP, _SECONDS)
_ISCSI = Source("iscsi-sessions", _SESSIONS, 3)

_DISK = re.compile(r"^disk (\d+:\d+) (\S+)\n", re.MULTILINE)
_TARGET = re.compile(r"(?P<name>.+?): (?:\d+ \d+ (?P<type>\S+) ?(?P<status>.*))?")
_THIN_POOL = re.compile(r"\d+ (\d+)/([1-9]\d*) (\d+)/([1-9]\d*) \S+ (\w+)")
_PATH = re.compile(r"(\d+:\d+) ([A-Za-z]) \d")
_RAID_TARGETS = {
    "raid": re.compile(r"(?P<level>raid\d+)\S* \d+ (?P<health>\S+) (?P<done>\d+)/(?P<total>\d+)"),
    "mirror": re.compile(r"(?P<level>)\d+ (?:\d+:\d+ )+(?P<done>\d+)/(?P<total>\d+) 1 (?P<health>\S+)"),
}
"""*health* has a letter for each image: A if it is in sync, a if it is not yet, and another one if it has failed."""


def parse_mapped_devices(answers: Answers) -> Seen[MappedDevices]:
    """Return the node's thin pools, multipath devices and RAID volumes."""
    return answers.read(_MAPPED.name, "dmsetup status", _mapped_devices)


def parse_iscsi_sessions(answers: Answers) -> Seen[tuple[IscsiSession, ...]]:
    """Return the sessions of the kernel's iSCSI initiator."""
    return answers.read(_ISCSI.name, "/sys/class/iscsi_session", _sessions)


def _mapped_devices(text: str) -> MappedDevices:
    pools, multipath, volumes = [], [], []
    disks = dict(_DISK.findall(text))
    for line in _DISK.sub("", text).splitlines():
        target = _TARGET.fullmatch(line)
        if target is None:
            if line != "No devices found":
                raise ParseError("dmsetup status", "expected the status of a device", excerpt=line[:80])
        elif target["type"] == "thin-pool":
            pools.append(_thin_pool(target["name"], target["status"]))
        elif target["type"] == "multipath":
            paths = [(disks.get(number, number), state) for number, state in _PATH.findall(target["status"])]
            active = tuple(path for path, state in paths if state == "A")
            failed = tuple(path for path, state in paths if state != "A")
            multipath.append(MultipathDevice(target["name"], active, failed))
        elif target["type"] in _RAID_TARGETS:
            volumes.append(_raid_volume(target["name"], target["type"], target["status"]))
    return MappedDevices(tuple(pools), tuple(multipath), tuple(volumes))


def _raid_volume(name: str, target: str, status: str) -> RaidArray:
    found = _RAID_TARGETS[target].match(status)
    if found is None:
        raise ParseError("dmsetup status", "expected the health of a RAID volume", excerpt=status[:80])
    health = {f"image {number}": letter for number, letter in enumerate(found["health"])}
    failed = tuple(image for image, letter in health.items() if letter not in "Aa")
    # During a resync or reshape, the kernel marks no image as in sync.
    rebuilding = found["health"].count("a") if "A" in found["health"] else 0
    recovery = f"{int(found['done']) / max(int(found['total']), 1):.1%}" if rebuilding and not failed else ""
    working = len(health) - len(failed) - rebuilding
    return RaidArray(name, found["level"] or target, tuple(health), failed, len(health), working, recovery)


def _thin_pool(mapped_name: str, status: str) -> ThinPool:
    # The name is GROUP-POOL or GROUP-POOL-tpool, and LVM doubles the hyphens within each part.
    group, name, *_ = (*(part.replace("--", "-") for part in re.findall(r"(?:--|[^-])+", mapped_name)), "", "")
    if status.strip() in ("Fail", "Error"):
        return ThinPool(group, name, "failed")
    usage = _THIN_POOL.match(status)
    if usage is None:
        raise ParseError("dmsetup status", "expected the usage of a thin pool", excerpt=status[:80])
    metadata, data = int(usage[1]) / int(usage[2]), int(usage[3]) / int(usage[4])
    return ThinPool(group, name, usage[5], data, metadata, "needs_check" in status.split())


def _sessions(text: str) -> tuple[IscsiSession, ...]:
    sessions = []
    for line in text.splitlines():
        columns = line.split()
        if len(columns) < 3 or not columns[0].isupper():
            raise ParseError("iscsi_session", "expected the state, target and portal of a session", excerpt=line[:80])
        sessions.append(IscsiSession(columns[0], columns[1], columns[2], tuple(columns[3:])))
    return tuple(sessions)


MAPPED_DEVICES = ParsedSection("device-mapper", (_MAPPED,), parse_mapped_devices, notes_only=True)
"""The usage of the node's thin pools, the paths of its multipath devices, and the images of its RAID volumes."""
ISCSI_SESSIONS = ParsedSection("iscsi-sessions", (_ISCSI,), parse_iscsi_sessions, notes_only=True)
"""The node's iSCSI sessions."""
