"""A node in memory with pools, arrays, thin pools and SAN paths, and the faults that they can have.

The formats of /proc/mdstat, dmsetup and smartctl are those of Linux 6.1, LVM 2.03 and smartmontools 7.3.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.section import Section
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES
from pvefleet.features.diagnosis.sources.mounts import MOUNTS
from pvefleet.features.status.check import check_report
from pvefleet.features.status.host_health_checks import DISK_CHECKS
from tests.support.in_memory.world import World

AT_RISK_SECTIONS = (REPLICATION, GUEST_CONFIGS, MOUNTS, BLOCK_DEVICES)
"""These show which guests have disks on a device."""
TARGET = "iqn.2003-01.org.example:san"
_STORAGES = f"""\
zfspool: local-zfs
\tpool rpool/data

lvmthin: thin
\tvgname vm-ssd
\tthinpool fast-pool

lvm: mirrored
\tvgname raid

lvm: san
\tvgname san

iscsi: luns
\tportal 192.0.2.8
\ttarget {TARGET}
"""


def _device(name: str, type_: str, *children: object, **columns: str) -> dict[str, object]:
    return {"name": name, "kname": name, "type": type_, "children": children, **columns}


def host_with_disks() -> World:
    """Return a healthy cluster. pve01 has guests on ZFS (100), a thin pool (101), md RAID (102) and a SAN (103)."""
    world = World()
    for vmid, storage in enumerate(("local-zfs", "thin", "mirrored", "san"), 100):
        world.vm(vmid, "pve01", f"scsi0: {storage}:vm-{vmid}-disk-0\n")
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, _STORAGES, "")
    array = _device("md0", "raid1", _device("raid-vm--102--disk--0", "lvm"))
    lun = _device("mpatha", "mpath", _device("san-vm--103--disk--0", "lvm"))
    disks = [
        *(_device(name, "disk", _device(f"{name}1", "part", array)) for name in ("sda", "sdb")),
        *(_device(name, "disk", lun) for name in ("sdd", "sde")),
        _device("sdf", "disk", _device("sdf1", "part", fstype="zfs_member", label="rpool"), serial="LAB-0F42"),
        _device("nvme0n1", "disk", _device("vm--ssd-fast--pool_tdata", "lvm")),
    ]
    set_source_output(world, "block-devices", json.dumps({"blockdevices": disks}))
    set_pool_state(world, "ONLINE", mirror_status("ONLINE       0     0     0", state="ONLINE"))
    set_raid_state(world, "sdb1[1] sda1[0]", "[2/2] [UU]")
    set_disk_state(world, "sdf", smart=ata_smart_output())
    set_san_paths(world, "A", "A")
    return world


def disk_findings(world: World, *more: Section) -> Sequence[Finding]:
    """Return the findings of ``cluster.check --only DSK``."""
    sections = {
        *AT_RISK_SECTIONS,
        *(section for health_check in DISK_CHECKS for section in health_check.reads),
    }
    return check_report(world.facts(GUESTS, *sections, *more), only=("DSK",)).findings


def set_source_output(world: World, source: str, text: str) -> None:
    world["pve01"].overrides[source] = (0, text, "")


def _probes(script: str, key: str = "", output: str = "", status: int = 0) -> str:
    return f"{script}\n@probe 0 script\n" + (f"{output}\n@probe {status} {key}\n" if key else "")


def mirror_status(second: str, *, state: str = "DEGRADED", errors: str = "No known data errors", more: str = "") -> str:
    """Return the ``zpool status -p`` of a mirror. *second* is the row of its second disk, from the state onwards."""
    return (
        f"  pool: rpool\n state: {state}\nconfig:\n\n\tNAME        STATE     READ WRITE CKSUM\n"
        f"\trpool       {state:8}     0     0     0\n\t  mirror-0  {state:8}     0     0     0\n"
        f"\t    sdc     ONLINE       0     0     0\n\t    sdf     {second}\n{more}\nerrors: {errors}\n"
    )


def set_pool_state(world: World, state: str, output: str = "", *, status: int = 0, name: str = "rpool") -> None:
    """Set the state of a pool. *output* is its ``zpool status``, or the kernel log if the pool has stopped."""
    set_source_output(world, "pool-states", f"{state} {name}\n")
    probed = _probes("", f"pool.{name}", output, status)
    set_source_output(world, "pool-errors", probed if state == "ONLINE" else _probes(""))
    set_source_output(world, "pool-faults", {"ONLINE": _probes(""), "DEGRADED": probed}.get(state, _probes(output)))


def set_raid_state(world: World, members: str, state: str, progress: str = "", *, kind: str = "active raid1") -> None:
    array = f"md0 : {kind} {members}\n      8192 blocks super 1.2 {state}\n{progress}      \n"
    set_source_output(world, "mdstat", f"Personalities : [raid1] \n{array}unused devices: <none>\n")


def ata_smart_output(*, passed: bool = True, pending: int = 0, pending_name: str = "Current_Pending_Sector") -> str:
    table = [
        {"id": id_, "name": name, "when_failed": when, "raw": {"value": value, "string": str(value)}}
        for id_, name, when, value in (
            (5, "Reallocated_Sector_Ct", "" if passed else "now", 0 if passed else 4088),
            (197, pending_name, "", pending),
        )
    ]
    return json.dumps({"smart_status": {"passed": passed}, "ata_smart_attributes": {"table": table}})


def nvme_smart_output(critical_warning: int) -> str:
    log = {"critical_warning": critical_warning}
    return json.dumps({"smart_status": {"passed": not critical_warning}, "nvme_smart_health_information_log": log})


def set_disk_state(
    world: World, name: str, state: str = "running", *, smart: str | None = None, status: int = 0
) -> None:
    set_source_output(
        world, "disk-health", _probes(f"{name} {state}\n", "" if smart is None else name, smart or "", status)
    )


def set_thin_pool_usage(world: World, *, data: int = 61, metadata: int = 3, mode: str = "rw", flag: str = "-") -> None:
    """Set the usage of the thin pool, in percent."""
    status = f"2 {metadata * 10}/1000 {data * 10}/1000 - {mode} no_discard_passdown queue_if_no_space {flag} 256 "
    set_source_output(world, "dm-status", f"vm--ssd-fast--pool-tpool: 0 32768 thin-pool {status}\n")


def set_san_paths(world: World, *paths: str, sessions: tuple[str, str] = ("LOGGED_IN", "LOGGED_IN")) -> None:
    """Set the state of both iSCSI sessions, and of both paths: A or F. Without *paths*, there is no multipath."""
    rows = (f"{state} {TARGET} 192.0.2.{8 + index} sd{'de'[index]}\n" for index, state in enumerate(sessions))
    set_source_output(world, "iscsi-sessions", "".join(rows))
    status = f"2 0 0 0 1 1 A 0 2 2 8:48 {paths[0]} 0 0 1 8:64 {paths[1]} 1 0 1 " if paths else ""
    devices = f"mpatha: 0 32768 multipath {status}\n" if paths else "No devices found\n"
    set_source_output(world, "dm-status", f"disk 8:48 sdd\ndisk 8:64 sde\n{devices}")


FAULTS: dict[str, Callable[[World], None]] = {
    "DSK-W-0001": lambda world: set_pool_state(
        world, "DEGRADED", mirror_status("FAULTED      1    29     4  too many errors")
    ),
    "DSK-E-0002": lambda world: set_pool_state(world, "SUSPENDED"),
    "DSK-W-0003": lambda world: set_pool_state(
        world, "ONLINE", mirror_status("ONLINE       0     0  1500", state="ONLINE")
    ),
    "DSK-E-0004": lambda world: set_pool_state(
        world,
        "ONLINE",
        mirror_status("ONLINE       0     0     4", state="ONLINE", errors="2 data errors, use '-v' for a list"),
    ),
    "DSK-W-0005": lambda world: set_pool_state(world, "ONLINE", status=137),
    "DSK-W-0006": lambda world: set_raid_state(world, "sdb1[1](F) sda1[0]", "[2/1] [U_]"),
    "DSK-W-0007": lambda world: set_disk_state(world, "sdf", smart=ata_smart_output(passed=False), status=24),
    "DSK-W-0008": lambda world: set_disk_state(world, "sdf", smart=ata_smart_output(pending=8)),
    "DSK-E-0009": lambda world: set_disk_state(world, "nvme0n1", "dead"),
    "DSK-W-0010": lambda world: set_disk_state(world, "sdf", smart="", status=137),
    "DSK-E-0011": lambda world: set_thin_pool_usage(world, data=100, mode="out_of_data_space"),
    "DSK-W-0012": lambda world: set_thin_pool_usage(world, metadata=90),
    "DSK-E-0013": lambda world: set_thin_pool_usage(world, mode="ro", flag="needs_check"),
    "DSK-W-0014": lambda world: set_san_paths(world, "A", "F", sessions=("LOGGED_IN", "FAILED")),
    "DSK-E-0015": lambda world: set_san_paths(world, "F", "F"),
    "DSK-E-0016": lambda world: set_san_paths(world, sessions=("FAILED", "LOGGED_IN")),
    "DSK-W-0017": lambda world: set_pool_state(world, "ONLINE", status=1),
    "DSK-E-0018": lambda world: set_raid_state(world, "sdb1[1](F) sda1[0]", "[2/1] [U_]", kind="broken raid1"),
    "DSK-I-0019": lambda world: set_source_output(world, "disk-health", _probes("sdf running\nskipped sdf raid\n")),
}
"""One fault for each finding."""
