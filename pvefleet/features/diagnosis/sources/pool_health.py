"""The health of a node's ZFS pools.

``zpool status`` can block forever on a pool that has stopped, so it runs only for pools that are ONLINE or DEGRADED.
For the others, the kernel log names the devices.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from parsers import jcbridge
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import split_probes, with_probes
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Answers, Source
from pvefleet.facts.storage.zfs_pools import DEGRADED, ONLINE, STATES_SOURCE, for_each_pool, imported_pools


@dataclass(frozen=True, slots=True)
class PoolDevice:
    """One row of ``zpool status``.

    Attributes:
        name: as ``zpool replace`` expects it. A missing disk has a number as its name.
        is_disk: False for the pool itself and for groups such as ``mirror-0``.
        role: ``cache``, ``logs``, ``spares`` and so on; empty for the pool's data.
        note: the text after the error counters, such as ``too many errors`` or ``was /dev/sdc1``.
    """

    name: str
    state: str
    is_disk: bool
    role: str
    read_errors: int
    write_errors: int
    checksum_errors: int
    note: str


@dataclass(frozen=True, slots=True)
class PoolStatus:
    """The ``zpool status`` of one pool. *data_errors* counts the blocks that ZFS could not repair."""

    devices: tuple[PoolDevice, ...]
    data_errors: int
    resilvering: bool


@dataclass(frozen=True, slots=True)
class PoolDetails:
    """What is known about pools beyond their state, by pool name.

    Attributes:
        statuses: the result of each ``zpool status`` that was started.
        failed_devices: the devices for which the kernel log has I/O errors, the most recent first.
    """

    statuses: Mapping[str, Seen[PoolStatus]]
    failed_devices: Mapping[str, tuple[str, ...]]


_STATUS = 'probe "pool.$pool" zpool status -p "$pool"'
_FAULTS = f"""\
case $state in
  {ONLINE}) ;;
  {DEGRADED}) {_STATUS} ;;
  *) dmesg | grep -F "zio pool=$pool vdev=" | tail -n 50 ;;
  esac"""
_UNHEALTHY = Source("pool-faults", with_probes("pool-faults", 3, for_each_pool(_FAULTS)), 4)

_ONLINE = Source(
    "pool-errors", with_probes("pool-errors", 15, for_each_pool(f'[ "$state" != {ONLINE} ] || {_STATUS}')), 20
)

_GROUP = re.compile(r"(?:mirror|raidz\d?|draid\d?(?::\w+)*|replacing|spare)-\d+")

_IO_ERROR = re.compile(r"zio pool=(.+) vdev=(.+) error=\d+ ")


def parse_pool_states(answers: Answers) -> tuple[Seen[Mapping[str, str]], Seen[PoolDetails]]:
    """Return the state of each pool by name, and the details of the pools that are not ONLINE."""
    return (
        imported_pools(answers),
        answers.read(_UNHEALTHY.name, "the devices of unhealthy ZFS pools", _details),
    )


def _details(text: str) -> PoolDetails:
    probes = split_probes(text)
    statuses = {
        key.removeprefix("pool."): probes.read(key, f"zpool status {key.removeprefix('pool.')}", _status)
        for key in probes.by_name
        if key.startswith("pool.")
    }
    failed: dict[str, tuple[str, ...]] = {}
    for pool, device in dict.fromkeys(reversed(_IO_ERROR.findall(text))):
        failed[pool] = (*failed.get(pool, ()), device)
    return PoolDetails(statuses, failed)


def _status(text: str) -> PoolStatus:
    record = jcbridge.read("zpool-status", text)[0]
    devices: list[PoolDevice] = []
    role = ""
    for row in record["config"]:
        if row["state"] is None:
            role = row["name"]
        else:
            devices.append(_device(row, role, is_root=not devices))
    errors = re.match(r"(\d+) data errors", record.get("errors") or "")
    resilvering = bool(re.match(r"resilver.* in progress", record.get("scan") or ""))
    return PoolStatus(tuple(devices), int(errors[1]) if errors else 0, resilvering)


def _device(row: Mapping[str, Any], role: str, *, is_root: bool) -> PoolDevice:
    # The row of a hot spare has no counters, and jc takes the words of its note for them.
    is_spare = role == "spares"
    read, write, checksum = (0 if is_spare else row[key] or 0 for key in ("read", "write", "checksum"))
    is_disk = not is_root and not _GROUP.fullmatch(row["name"])
    note = "" if is_spare else row.get("errors", "")
    return PoolDevice(row["name"], row["state"], is_disk, role, read, write, checksum, note)


POOL_STATES = ParsedSection("pool-states", (STATES_SOURCE, _UNHEALTHY), parse_pool_states, notes_only=True)
"""The state of each ZFS pool, and the devices of unhealthy pools. A healthy node runs no program for it."""

POOL_ERRORS = section_of(_ONLINE, "zpool status", _details, notes_only=True)
"""The error counters of the ZFS pools that are ONLINE."""
