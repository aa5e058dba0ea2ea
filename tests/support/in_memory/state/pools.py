"""A model of the nodes' ZFS pools, which lists datasets and snapshots as ``zfs list -Hp`` does."""

from __future__ import annotations

import zlib
from dataclasses import dataclass, field

from tests.support.in_memory.node import NOW

GIB = 2**30
DATA = "rpool/data"


@dataclass
class Volume:
    """One dataset of a guest. Each snapshot is a tuple of name, GUID and age, in the order of creation."""

    used: int = 4 * GIB
    written: int = 0
    size: int | None = 4 * GIB
    """The size of a zvol, or None for a file system."""
    snapshots: list[tuple[str, int, float]] = field(default_factory=list)
    reservation: int = 0
    locked: bool = False
    files: str = ""
    """The result of scanning a file system: ``changed`` or ``unchanged``; empty if the scan does not complete."""
    writes: frozenset[int] = field(default=frozenset(), repr=False)
    """The numbers of the guest's writes that the volume holds."""
    is_damaged: bool = False
    origin: str = ""
    """Where the data came from, after a restore or a rename."""
    is_held: bool = field(default=False, repr=False)
    """Whether a snapshot has a hold, so that no transfer can replace or destroy the volume."""
    created: int = field(default=0, repr=False, compare=False)
    """When a full transfer created the volume; 0 for any other volume."""

    @property
    def names(self) -> list[str]:
        """The names of the snapshots."""
        return [snapshot[0] for snapshot in self.snapshots]


class Pools:
    """The ZFS pools of all nodes. ``free`` has the free bytes by node, and defaults to 100 GiB."""

    def __init__(self) -> None:
        self.volumes: dict[str, dict[str, Volume]] = {}
        self.free: dict[str, int] = {}
        self.without: set[str] = set()
        """Nodes that have no ZFS."""
        self.encrypted: set[str] = set()
        """Nodes whose ZFS is encrypted."""
        self.unavailable: dict[tuple[str, str], str] = {}
        """The state of each pool that ``zfs list`` omits, by node and pool; empty if it is not imported."""
        self.full: set[str] = set()
        """Nodes on which every write to the pool fails."""
        self._contents: dict[int, tuple[frozenset[int], bool]] = {}
        """The writes and the damage that each snapshot holds, by GUID."""

    def __repr__(self) -> str:
        """Equal pools look alike, so that copies of a cluster model share their cached facts."""
        return f"Pools{self.fingerprint}"

    @property
    def fingerprint(self) -> str:
        """A cache key that changes whenever the pools change."""
        return repr((self.volumes, self.free, sorted(self.without), sorted(self.encrypted), self.unavailable))

    def volume(self, node: str, name: str, **values: int) -> Volume:
        """Return the volume *name* in the node's ``rpool/data``. Create it if necessary, and set *values* on it."""
        volume = self.volumes.setdefault(node, {}).setdefault(f"{DATA}/{name}", Volume())
        for key, value in values.items():
            setattr(volume, key, value)
        return volume

    def snapshot(self, name: str, snapshot: str, age: float, *nodes: str) -> None:
        """Add a snapshot with the same GUID to volume *name* on all *nodes*, as ``zfs send`` does."""
        guid = zlib.crc32(f"{name}@{snapshot} {age}".encode())
        for node in nodes:
            self.volume(node, name).snapshots.append((snapshot, guid, age))

    def take_snapshot(self, volume: Volume, name: str, now: float) -> None:
        """Take a snapshot of a volume's present content."""
        guid = len(self._contents) + 1
        self._contents[guid] = (volume.writes, volume.is_damaged)
        volume.snapshots, volume.written = [*volume.snapshots, (name, guid, NOW - int(now))], 0

    def roll_back(self, volume: Volume, name: str) -> None:
        """Roll a volume back to a snapshot, and destroy the later snapshots."""
        volume.snapshots, volume.written = volume.snapshots[: volume.names.index(name) + 1], 0
        volume.writes, volume.is_damaged = self._contents.get(volume.snapshots[-1][1], (frozenset(), False))

    def writes_in(self, volume: Volume, name: str) -> frozenset[int]:
        """Return the writes that a snapshot holds."""
        return self._contents[volume.snapshots[volume.names.index(name)][1]][0]

    def delete_snapshots(self, volume: Volume, prefix: str) -> None:
        """Delete snapshots. The writes since the newest remaining one count as written again."""
        volume.snapshots = [snapshot for snapshot in volume.snapshots if not snapshot[0].startswith(prefix)]
        if not volume.snapshots or volume.writes - self.writes_in(volume, volume.names[-1]):
            volume.written = max(volume.written, 2**20)

    def replicated_writes(self, volume: Volume) -> frozenset[int]:
        """Return the writes that the volume's replication snapshots hold."""
        guids = (guid for name, guid, _ in volume.snapshots if name.startswith("__replicate_"))
        return frozenset().union(*(self._contents[guid][0] for guid in guids if guid in self._contents))

    def origins(self, node: str) -> dict[str, str]:
        """Return where the data of each volume on *node* came from, by the volume's name."""
        volumes = {dataset.rpartition("/")[2]: volume for dataset, volume in self.volumes.get(node, {}).items()}
        return {name: volume.origin or f"{name} of {node}" for name, volume in sorted(volumes.items())}

    def datasets(self, node: str) -> tuple[int, str, str]:
        """Return the result of ``zfs list`` for the datasets."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        free = self.free.get(node, 100 * GIB)
        cipher, key = ("aes-256-gcm", "available") if node in self.encrypted else ("off", "-")
        roots = (name for name in sorted({*self._pools(node), DATA}) if self._is_listed(node, name))
        rows: list[tuple[object, ...]] = [(name, "filesystem", 96, free, 96, 0, "-", cipher, key, 0) for name in roots]
        for name, volume in self._listed(node).items():
            kind = "filesystem" if volume.size is None else "volume"
            sizes = (volume.used, free + volume.reservation, volume.used, volume.written, volume.size or "-")
            rows.append((name, kind, *sizes, cipher, "unavailable" if volume.locked else key, volume.reservation))
        return 0, "".join("\t".join(map(str, row)) + "\n" for row in rows), ""

    def ages(self, node: str) -> tuple[int, str, str]:
        """Return the result of ``zfs list`` for the creation and the size of the guests' volumes."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        return 0, "".join(f"{name}\t{disk.created}\t{disk.used}\n" for name, disk in self._listed(node).items()), ""

    def _pools(self, node: str) -> set[str]:
        return {"rpool", *(name.partition("/")[0] for name in self.volumes.get(node, {}))}

    def _is_listed(self, node: str, name: str) -> bool:
        return (node, name.partition("/")[0]) not in self.unavailable

    def _listed(self, node: str) -> dict[str, Volume]:
        return {name: volume for name, volume in self.volumes.get(node, {}).items() if self._is_listed(node, name)}

    def states(self, node: str) -> tuple[int, str, str]:
        """Return the kernel's state of the unavailable pools."""
        states = self.unavailable.items()
        return 0, "".join(f"{state} {pool}\n" for (name, pool), state in states if state and name == node), ""

    def scans(self, node: str) -> tuple[int, str, str]:
        """Return the results of scanning the files of container replicas."""
        scanned = ((name, volume) for name, volume in self._listed(node).items() if volume.files)
        lines = (f"{name}\t{volume.snapshots[-1][1]}\t{volume.written}\t{volume.files}\n" for name, volume in scanned)
        return 0, "".join(lines), ""

    def snapshots(self, node: str) -> tuple[int, str, str]:
        """Return the result of ``zfs list -t snapshot`` for the guests' volumes."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        text = ""
        for name, volume in self._listed(node).items():
            for txg, (snapshot, guid, age) in enumerate(volume.snapshots, 1000):
                text += f"{name}@{snapshot}\t{guid}\t{int(NOW - age)}\t{txg}\n"
        return 0, text, ""

    def sizes(self, node: str) -> tuple[int, str, str]:
        """Return the result of ``zfs list`` for the snapshot sizes. A snapshot uses 1 MiB per second of its age."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        volumes = self.volumes.get(node, {}).items()
        rows = [
            f"{name}@{snapshot[0]}\t{int(snapshot[2]) << 20}\n"
            for name, volume in volumes
            for snapshot in volume.snapshots
        ]
        return 0, "".join(rows), ""

    def held(self, node: str) -> tuple[int, str, str]:
        """Return a listing of the names of the replication snapshots."""
        code, text, stderr = self.snapshots(node)
        names = [line.partition("\t")[0] for line in text.splitlines()]
        return code, "".join(f"{name}\n" for name in sorted(names) if "@__replicate_" in name), stderr

    def disks(self, node: str) -> tuple[int, str, str]:
        """Return a listing of the names of the pools and the guests' volumes."""
        code, text, stderr = self.datasets(node)
        names = [line.partition("\t")[0] for line in text.splitlines()]
        return code, "".join(f"{name}\n" for name in names if name != DATA), stderr
