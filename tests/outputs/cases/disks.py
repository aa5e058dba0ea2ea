"""Cases for the programs that report on block devices, LVM and file systems."""

from __future__ import annotations

from itertools import pairwise

from pvefleet.facts.host.usage import ROOT_DISK
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum.corosync import COROSYNC_START
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.facts.storage.volumes import VOLUMES, StorageVolumes
from pvefleet.features.diagnosis.sources.block_devices import BLOCK_DEVICES
from pvefleet.features.diagnosis.sources.disks import DISKS
from pvefleet.features.diagnosis.sources.mounts import MOUNTS
from pvefleet.features.diagnosis.sources.raid_arrays import RAID_ARRAYS
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import FIXTURES, ReplayNode

FAILED = ProblemKind.FAILED


@reads(
    rows(
        "debian-13/dmsetup/healthy",
        (
            [("my-raid", "thin-pool", "rw", 0.0), ("pve", "data", "rw", 0.0)],
            [("mpatha", ("sdc", "8:48"), ())],
            [("my--raid-mirrored", "raid1", (), 2), ("my--raid-old--mirror", "mirror", (), 2)],
        ),
    ),
    rows(
        "debian-13/dmsetup/faults",
        (
            [("my-raid", "thin-pool", "rw", 0.0), ("pve", "data", "out_of_data_space", 1.0)],
            [("mpatha", ("sdc",), ("8:48",))],
            [("my--raid-mirrored", "raid1", ("image 1",), 1), ("my--raid-old--mirror", "mirror", (), 2)],
        ),
    ),
    empty("debian-13/dmsetup/no-devices", ([], [], [])),
    failing("debian-13/dmsetup/denied", FAILED),
)
def mapped_devices(node: ReplayNode) -> object:
    node.write("/dev/mapper/control")
    node.write("/sys/block/sdc/dev", "8:32\n")
    devices = known(node.facts(MAPPED_DEVICES))
    return (
        [(pool.volume_group, pool.name, pool.mode, pool.data_used) for pool in devices.thin_pools],
        [(device.name, device.active, device.failed) for device in devices.multipath],
        [(volume.name, volume.level, volume.failed, volume.working) for volume in devices.raid_volumes],
    )


@reads(rows("", [("md127", "raid5", ("loop7",), 3, 2), ("md0", "raid1", ("loop4",), 2, 1)]))
def raid_arrays(node: ReplayNode) -> object:
    node.write("/proc/mdstat", (FIXTURES / "debian-13/proc/mdstat").read_text())
    arrays = known(node.facts(RAID_ARRAYS))
    return [(array.name, array.level, array.failed, array.wanted, array.working) for array in arrays]


@reads(
    rows(
        "debian-13/lsblk/lvm-and-multipath",
        {
            "sda": ("A1", 16, {"/mnt/data"}),
            "sdb": ("SERIAL-OF-DISK-B", 1, set()),
            "sdc": ("QM00005", 2, set()),
            "sdd": ("QM00007", 2, set()),
            "vda": ("", 1, {"/"}),
            "nvme0n1": ("N1", 1, set()),
        },
    ),
    empty("debian-13/lsblk/no-disks", {}),
    # The devices only add details to other findings, which treat a device that is not listed as unknown.
    failing("debian-13/lsblk/no-sysfs", {}),
)
def block_devices(node: ReplayNode) -> object:
    return {
        disk.name: (
            "".join(disk.identifiers[:1]),
            len(parts := list(disk.with_descendants())),
            {part.mount_point for part in parts} - {""},
        )
        for disk in known(node.facts(BLOCK_DEVICES))
    }


def _add_disk(node: ReplayNode, name: str, vendor: str, state: str) -> None:
    attributes = {"device/vendor": vendor, "device/model": "DISK", "device/state": state, "removable": 0, "size": 8}
    for attribute, value in attributes.items():
        node.write(f"/sys/block/{name}/{attribute}", f"{value}\n")
    node.write(f"/dev/{name}")


@reads(
    rows("debian-13/smartctl/sata-passed", (True, (), 0)),
    empty("debian-13/smartctl/sata-disabled", (None, (), 0)),
    failing("debian-13/smartctl/sata-gone", FAILED),
)
def sata_health(node: ReplayNode) -> object:
    _add_disk(node, node.captures[0].argv[-1].removeprefix("/dev/"), "ATA", "running")
    smart = known(known(node.facts(DISKS))[0].smart)
    return smart.passed, smart.failing_attributes, smart.reallocated_sectors


@reads(rows("debian-13/smartctl/nvme-critical-warning", (False, 4)))
def nvme_health(node: ReplayNode) -> object:
    _add_disk(node, "nvme0n1", "", "live")
    smart = known(known(node.facts(DISKS))[0].smart)
    return smart.passed, smart.critical_warning


def _local_volumes(node: ReplayNode, storage: str) -> object:
    node.write("/etc/pve/storage.cfg", storage)
    return sorted(known(known(node.facts(LOCAL_VOLUMES))["disks"]))


@reads(
    rows(
        "debian-13/lvs/names",
        [
            *("base-9000-disk-0", "data", "root", "snap_vm-100-disk-0_before-upgrade", "snap_vm-100-disk-0_one"),
            *("vm-100-disk-0", "vm-10234-disk-12"),
        ],
    ),
    empty("debian-13/lvs/names-empty", []),
    failing("debian-13/lvs/names-missing", FAILED),
)
def local_logical_volumes(node: ReplayNode) -> object:
    return _local_volumes(node, f"lvmthin: disks\n\tthinpool data\n\tvgname {node.captures[0].argv[-1]}\n")


@reads(
    rows(
        "debian-13/zfs/children",
        [
            *("base-9000-disk-0", "data", "subvol-200-disk-0", "vm-100-disk-0", "vm-100-state-one", "vm-101-disk-0"),
            *("vm-102-disk-0", "vm-10234-disk-12"),
        ],
    ),
    failing("debian-13/zfs/children-missing", FAILED),
)
def local_zfs_volumes(node: ReplayNode) -> object:
    return _local_volumes(node, f"zfspool: disks\n\tpool {node.captures[0].argv[-1]}\n")


@reads(
    rows("debian-13/df/three-directories", 7470104576),
    failing("debian-13/df/one-missing", 7497392128),
    failing("debian-13/df/all-missing", FAILED),
)
def free_space(node: ReplayNode) -> object:
    return known(node.facts(COROSYNC_START, "corosync-room").free_disk)


@reads(rows("debian-13/stat/root", (1929694 * 4096, 99283 * 4096, 524288, 12253)))
def root_disk(node: ReplayNode) -> object:
    disk = known(node.facts(ROOT_DISK))
    return disk.space.total, disk.space.used, disk.inodes.total, disk.inodes.used


@reads(
    empty("linux-6.12/stat/nfs", {"/": "", "/mnt/btrfs": "", "/mnt/pve/nas": ""}),
    failing("linux-6.12/stat/nfs-export-removed", {"/": "", "/mnt/btrfs": "", "/mnt/pve/nas": "Permission denied"}),
)
def mounts(node: ReplayNode) -> object:
    node.write("/proc/self/mountinfo", (FIXTURES / "linux-6.12/proc/mountinfo").read_text())
    return {mount.directory: "hangs" if mount.hangs else mount.error for mount in known(node.facts(MOUNTS))}


def _storage_volumes(node: ReplayNode, storage: str) -> StorageVolumes:
    node.write("/etc/pve/storage.cfg", storage)
    return known(node.facts(VOLUMES))[0]


@reads(
    rows(
        "lvm-2.03/vgs/thick lvm-2.03/lvs/pools-thick",
        (True, 306012225536, ("snap_vm-100-disk-0_before-upgrade.qcow2", "vm-100-disk-0.qcow2", "vm-1001-disk-1")),
    ),
    failing("lvm-2.03/vgs/missing-group lvm-2.03/lvs/pools-missing-group", (False, None, ())),
)
def thick_volumes(node: ReplayNode) -> object:
    listing = _storage_volumes(node, f"lvm: san\n\tvgname {node.captures[0].argv[-1]}\n\tsaferemove 1\n")
    return listing.complete, listing.free_bytes, listing.names


@reads(
    rows("ceph-18.2/rbd/images", (True, 9, ("vm-200-disk-0@cloned",))),
    empty("ceph-18.2/rbd/empty", (True, 0, ())),
    failing("ceph-18.2/rbd/missing-pool", (False, 0, ())),
)
def rbd_images(node: ReplayNode) -> object:
    options = dict(pairwise(node.captures[0].argv))
    node.write("/etc/pve/ceph.conf")
    storage = node.write(options["--keyring"]).stem
    namespace = f"\tnamespace {options['--namespace']}\n" if "--namespace" in options else ""
    listing = _storage_volumes(node, f"rbd: {storage}\n\tpool {options['-p']}\n{namespace}")
    return listing.complete, len(listing.names), listing.protected


@reads(
    rows("qemu-10.0/qemu-img/snapshots", (True, ["one", "before-the-upgrade-to-release-9-of-2027", "one more"])),
    empty("qemu-10.0/qemu-img/no-snapshots", (True, [])),
    failing("qemu-10.0/qemu-img/missing-file", (False, [])),
)
def qcow2_snapshots(node: ReplayNode) -> object:
    node.write(node.captures[0].argv[-1])
    listing = _storage_volumes(node, f"dir: local\n\tpath {node.root}/var/lib/vz\n")
    return listing.complete, [snapshot for _, snapshot in listing.internal_snapshots]
