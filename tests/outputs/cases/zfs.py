"""Cases for ``zfs`` and ``zpool``."""

from __future__ import annotations

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.diagnosis.sources.boot_system import ENCRYPTION_ROOTS
from pvefleet.features.diagnosis.sources.pool_health import POOL_STATES
from pvefleet.features.failover import salvage_steps
from pvefleet.features.recovery.node_restore.node_program import Restore
from pvefleet.features.snapshots.sources.zfs_references import ZFS_REFERENCES
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode


@reads(
    rows(
        "debian-13/zfs/datasets",
        {
            "rpool/data/vm-100-disk-0": (True, 1 << 30, 0, False),
            "rpool/data/vm-10234-disk-12": (True, 8 << 20, 10 << 20, False),
            "tank-archive/my files": (False, None, 0, False),
            "tank-archive/my vault": (False, None, 0, True),
        },
    ),
    empty("debian-13/zfs/datasets-no-pools", {}),
    failing("debian-13/zfs/datasets-no-module", ProblemKind.ABSENT),
)
def datasets(node: ReplayNode) -> object:
    return {
        dataset.name: (dataset.volume, dataset.volsize, dataset.reservation, dataset.encrypted)
        for dataset in known(node.facts(ZFS, "zfs-datasets").datasets)
        if dataset.name.endswith(("100-disk-0", "-12", " files", " vault"))
    }


@reads(
    rows(
        "debian-13/zfs/snapshots",
        [
            ("one", 4280134766751394760, 16),
            ("before-upgrade", 10126733752466473098, 17),
            ("__replicate_100-0_1767225600__", 2040128977048890744, 18),
            ("one", 334657323139870408, 19),
            ("__base__", 5778826891199775534, 20),
        ],
    ),
    empty("debian-13/zfs/snapshots-none", []),
)
def snapshots(node: ReplayNode) -> object:
    return [(found.name, found.guid, found.txg) for found in known(node.facts(ZFS, "zfs-snapshots").snapshots)]


@reads(
    rows(
        "debian-13/zfs/sizes",
        {
            **dict.fromkeys(("base-9000-disk-0@__base__", "subvol-200-disk-0@one", "vm-100-disk-0@one"), 0),
            **dict.fromkeys(("vm-100-disk-0@before-upgrade", "vm-100-disk-0@__replicate_100-0_1767225600__"), 0),
            "vm-100-state-one": 12288,
        },
    )
)
def snapshot_sizes(node: ReplayNode) -> object:
    return {name.removeprefix("rpool/data/"): size for name, size in known(node.facts(SNAPSHOT_SIZES)).items()}


_CLONES = ("rpool/data/vm-101-disk-0", "rpool/data/vm-102-disk-0")


@reads(
    rows(
        "debian-13/zfs/holds debian-13/zfs/references",
        {"__base__": _CLONES, "one": ("k",), "before-upgrade": ("backup in progress", "keep"), "": ()},
    ),
    empty(
        "debian-13/zfs/holds-released debian-13/zfs/references",
        {"__base__": _CLONES, "one": (), "before-upgrade": (), "": ()},
    ),
    failing(
        "debian-13/zfs/holds-one-destroyed debian-13/zfs/references",
        {"__base__": _CLONES, "one": (), "before-upgrade": ("backup in progress", "keep"), "": ()},
    ),
    empty("debian-13/zfs/references-no-pools", {}),
)
def references(node: ReplayNode) -> object:
    by_dataset = known(node.facts(ZFS_REFERENCES)).by_dataset
    return {found.snapshot: (*found.holds, *found.clones) for group in by_dataset.values() for found in group}


@reads(
    rows("debian-13/zfs/keys", {"tank-archive/my vault": "prompt", "tank-archive/secret": "missing-file"}),
    empty("debian-13/zfs/keys-no-pools", {}),
)
def encryption_roots(node: ReplayNode) -> object:
    node.write("/proc/mounts")
    return {root.name: root.key for root in known(node.facts(ENCRYPTION_ROOTS))}


@reads(
    rows(
        "debian-13/zpool/mirror-offline",
        [("disk1", "ONLINE", "", ""), ("disk2", "OFFLINE", "", "")],
    ),
    rows(
        "debian-13/zpool/raidz-spare-in-use",
        [
            ("disk3", "ONLINE", "", ""),
            ("disk4", "FAULTED", "", "external device fault"),
            ("disk6", "ONLINE", "", ""),
            ("disk5", "ONLINE", "", ""),
            ("disk7", "ONLINE", "cache", ""),
            ("disk6", "INUSE", "spares", ""),
        ],
    ),
    failing("debian-13/zpool/no-such-pool", ProblemKind.FAILED),
)
def degraded_pool(node: ReplayNode) -> object:
    pool = node.captures[0].argv[-1]
    node.write(f"/proc/spl/kstat/zfs/{pool}/state", "DEGRADED\n")
    devices = known(known(node.facts(POOL_STATES)[1]).statuses[pool]).devices
    return [(device.name, device.state, device.role, device.note) for device in devices if device.is_disk]


@reads(
    rows("debian-13/dmesg/pool-suspended", ("SUSPENDED", ("/dev/mapper/disk8",))),
    empty("debian-13/dmesg/cleared", ("SUSPENDED", None)),
    failing("debian-13/dmesg/denied", ("SUSPENDED", None)),
)
def suspended_pool(node: ReplayNode) -> object:
    node.write("/proc/spl/kstat/zfs/single/state", "SUSPENDED\n")
    states, details = node.facts(POOL_STATES)
    return known(states)["single"], known(details).failed_devices.get("single")


@reads(
    empty("debian-13/zfs/rename", (0, False)),
    failing("debian-13/zfs/rename-busy debian-13/zfs/exists", (salvage_steps.REFUSED, True)),
)
def salvaged_volume(node: ReplayNode) -> object:
    result = node.shell(salvage_steps._RENAME, "200", *node.captures[0].argv[2:], "-")
    return result.exit, "fuser" in result.text


@reads(
    failing("debian-13/zpool/import-foreign", "it was last used by pve01"),
    failing(
        "debian-13/zpool/import-missing-by-id debian-13/zpool/import-missing",
        "cannot import 'nopool': no such pool available",
    ),
)
def pool_import_on_another_node(node: ReplayNode) -> object:
    restore = Restore(node.root)
    restore.payload["name"] = "pve02"
    return restore._import_pool(node.captures[0].argv[-1])


@reads(
    failing(
        "debian-13/zpool/import-forced-damaged debian-13/zpool/import-foreign",
        "cannot import 'tank': no such device in pool",
    )
)
def pool_import_on_its_last_node(node: ReplayNode) -> object:
    restore = Restore(node.root)
    restore.payload["name"] = "pve01"
    return restore._import_pool("tank")
