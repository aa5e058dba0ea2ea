"""Faults of the lab's Ceph. Each function returns when Ceph itself reports the change."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from lab.ceph_cluster import SAMPLE_OBJECTS, unhealthy
from lab.client import Lab
from lab.errors import LabError
from lab.scenes import shell
from lab.spec import CEPH_POOL

_TIMEOUT = 180.0
_BALLAST = "ballast"
"""The RADOS namespace of the objects that fill the pool."""
_BALLAST_OBJECTS, _BALLAST_BYTES = 96, 2**18
_FULL_CHECKS = {"OSD_FULL", "OSD_BACKFILLFULL", "OSD_NEARFULL", "POOL_FULL", "POOL_BACKFILLFULL", "POOL_NEARFULL"}
_NEARFULL_RATIO, _FULL_RATIO = 0.85, 0.95
# One Python process handles all objects, because the `rados` command takes only one object per call.
_WITH_BALLAST = f"""\
import rados
with rados.Rados(conffile="") as cluster, cluster.open_ioctx("{CEPH_POOL}") as pool:
    pool.set_namespace("{_BALLAST}")
"""
_WRITE_BALLAST = f"""\
{_WITH_BALLAST}
    for number in range({_BALLAST_OBJECTS}):
        pool.write_full(str(number), bytes({_BALLAST_BYTES}))
"""
_DELETE_BALLAST = f"""\
{_WITH_BALLAST}
    for entry in list(pool.list_objects()):
        entry.remove()
"""
_KILL_DISK = """\
cd "/var/lib/ceph/osd/ceph-$1" || exit
if [ "$2" = boot ]; then rm -rf ./*; else rm collections; fi
! systemctl -q is-active "ceph-osd@$1" || systemctl kill -s KILL "ceph-osd@$1"
"""


def query(lab: Lab, *arguments: str) -> Any:
    """Run a `ceph` command on the first running node, and return its JSON output."""
    return json.loads(_shell(lab, 'ceph "$@" --format json', *arguments))


def settle(lab: Lab) -> None:
    """Wait until Ceph is healthy and all placement groups are clean."""
    _wait(lambda: unhealthy(query(lab, "status")))


def kill_disk(lab: Lab, osd: str, when: str = "") -> None:
    """Crash an OSD and destroy its data. With *when* ``boot``, leave its directory empty, as a later boot would."""
    if when not in ("", "boot"):
        raise ValueError(f"expected boot, not {when!r}")
    shell(lab, query(lab, "osd", "find", str(int(osd)))["host"], _KILL_DISK, osd, when)
    _wait_for_check(lab, "OSD_DOWN")
    _wait_for_check(lab, "PG_DEGRADED")


def fill(lab: Lab, ratio: str = "0.955") -> None:
    """Write ballast, then shrink each OSD until it is filled to *ratio*."""
    if not _NEARFULL_RATIO < float(ratio) < 1:
        raise ValueError(f"the ratio must be between {_NEARFULL_RATIO} and 1")
    _write_ballast(lab)
    for osd in query(lab, "osd", "df")["nodes"]:
        size = round(osd["kb_used"] * 1024 / float(ratio))
        _shell(lab, f"ceph config set {osd['name']} memstore_device_bytes {size}")
    _wait_for_check(lab, "OSD_FULL" if float(ratio) > _FULL_RATIO else "POOL_NEARFULL", "POOL_BACKFILLFULL")


def free_space(lab: Lab) -> None:
    """Restore the size of the OSDs and delete the ballast. A quota stays set."""
    for osd in query(lab, "osd", "ls"):
        _shell(lab, f"ceph config rm osd.{osd} memstore_device_bytes")
    quota = query(lab, "osd", "pool", "get-quota", CEPH_POOL)["quota_max_bytes"]
    set_quota = f"ceph osd pool set-quota {CEPH_POOL} max_bytes"
    _shell(lab, f'{set_quota} 0 && python3 -c "$1"', _DELETE_BALLAST)
    _wait(lambda: "" if _stored_bytes(lab) < _BALLAST_BYTES else "the ballast is still counted")
    _shell(lab, f"{set_quota} {quota}")
    _wait(lambda: ", ".join(sorted(_FULL_CHECKS & _checks(lab))))


def stop_monitors(lab: Lab) -> None:
    """Stop all monitors but the first, which then has no quorum."""
    first, *others = sorted((monitor["name"] for monitor in query(lab, "mon", "dump")["mons"]), key=lab.names.index)
    for name in others:
        shell(lab, name, f"systemctl stop ceph-mon@{name}")

    def problem() -> str:
        state = json.loads(shell(lab, first, f"ceph daemon mon.{first} mon_status"))["state"]
        return f"mon.{first} is still {state}" if state in ("leader", "peon") else ""

    _wait(problem)


def damage_replica(lab: Lab) -> None:
    """Truncate one replica of an object, and have a deep scrub find the damage."""
    placement = query(lab, "osd", "map", CEPH_POOL, SAMPLE_OBJECTS[0])
    _shell(lab, f"ceph tell osd.{placement['acting'][-1]} truncobj {CEPH_POOL} {SAMPLE_OBJECTS[0]} 1")
    _shell(lab, f"ceph pg deep-scrub {placement['pgid']}")
    _wait_for_check(lab, "PG_DAMAGED")


def _write_ballast(lab: Lab) -> None:
    """Write the ballast, and wait until both the pool's and the OSDs' statistics include it."""
    _shell(lab, 'python3 -c "$1"', _WRITE_BALLAST)
    size = query(lab, "osd", "pool", "get", CEPH_POOL, "size")["size"]

    def problem() -> str:
        raw, stored = query(lab, "df")["stats"]["total_used_raw_bytes"], _stored_bytes(lab)
        return "" if min(raw / size, stored) >= _BALLAST_OBJECTS * _BALLAST_BYTES else "the ballast is not counted yet"

    _wait(problem)


def _stored_bytes(lab: Lab) -> int:
    return int(query(lab, "status")["pgmap"]["data_bytes"])


def _checks(lab: Lab) -> set[str]:
    return set(query(lab, "health")["checks"])


def _wait_for_check(lab: Lab, *names: str) -> None:
    _wait(lambda: "" if _checks(lab) & set(names) else f"{names[0]} is not reported")


def _wait(problem: Callable[[], str]) -> None:
    deadline = time.monotonic() + _TIMEOUT
    while reason := problem():
        if time.monotonic() > deadline:
            raise LabError(f"timed out after {_TIMEOUT:g} s waiting for Ceph: {reason}")
        time.sleep(1)


def _shell(lab: Lab, text: str, *arguments: str) -> str:
    if not lab.spec.ceph:
        raise LabError("this lab has no Ceph. Start a lab with --ceph")
    running = [row["name"] for row in lab.status()["nodes"] if row["state"] == "running" and not row["cut"]]
    if not running:
        raise LabError("no node is running and connected")
    return shell(lab, running[0], text, *arguments)
