"""The nodes' ZFS pools in memory: datasets and snapshots as ``zfs list -Hp`` prints them."""

from __future__ import annotations

import zlib
from dataclasses import dataclass, field

from tests.support.world import NOW

GIB = 2**30
DATA = "rpool/data"


@dataclass
class Volume:
    """One dataset of a guest. Snapshots are name, guid and age of each, in the order in which they were taken."""

    used: int = 4 * GIB
    written: int = 0
    size: int | None = 4 * GIB
    """None for a file system."""
    snapshots: list[tuple[str, int, float]] = field(default_factory=list)
    reservation: int = 0
    locked: bool = False
    files: str = ""
    """The result of scanning a file system: ``changed`` or ``unchanged``; empty if the scan does not complete."""


class Pools:
    """What ``zfs`` says on each node. ``free`` is what is left in a pool, 100 GiB where it is not said."""

    def __init__(self) -> None:
        self.volumes: dict[str, dict[str, Volume]] = {}
        self.free: dict[str, int] = {}
        self.without: set[str] = set()
        """Nodes that have no ZFS."""
        self.encrypted: set[str] = set()
        """Nodes whose ZFS is encrypted."""
        self.unavailable: dict[tuple[str, str], str] = {}
        """The state of each pool that ``zfs list`` omits, by node and pool; empty if it is not imported."""

    @property
    def fingerprint(self) -> str:
        """What tells these pools from others."""
        return repr((self.volumes, self.free, sorted(self.without), sorted(self.encrypted), self.unavailable))

    def volume(self, node: str, name: str, **values: int) -> Volume:
        """Return a volume of a node's ``rpool/data``, made where there is none."""
        found = self.volumes.setdefault(node, {}).setdefault(f"{DATA}/{name}", Volume())
        for key, value in values.items():
            setattr(found, key, value)
        return found

    def snapshot(self, name: str, snapshot: str, age: float, *nodes: str) -> None:
        """Let the same snapshot of a volume be on these nodes: one was sent to the other."""
        guid = zlib.crc32(f"{name}@{snapshot} {age}".encode())
        for node in nodes:
            self.volume(node, name).snapshots.append((snapshot, guid, age))

    def datasets(self, node: str) -> tuple[int, str, str]:
        """What ``zfs list`` gives for the datasets."""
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
        """What ``zfs list -t snapshot`` gives for the guests' volumes."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        text = ""
        for name, one in self._listed(node).items():
            for txg, (snapshot, guid, age) in enumerate(one.snapshots, 1000):
                text += f"{name}@{snapshot}\t{guid}\t{int(NOW - age)}\t{txg}\n"
        return 0, text, ""

    def sizes(self, node: str) -> tuple[int, str, str]:
        """What ``zfs list`` gives for the room that snapshots take: a MiB for each second of their age."""
        if node in self.without:
            return 127, "", "/bin/sh: 1: zfs: not found"
        volumes = self.volumes.get(node, {}).items()
        rows = [f"{name}@{one[0]}\t{int(one[2]) << 20}\n" for name, volume in volumes for one in volume.snapshots]
        return 0, "".join(rows), ""

    def held(self, node: str) -> tuple[int, str, str]:
        """What is there of replication's snapshots, by name."""
        code, text, said = self.snapshots(node)
        names = [line.partition("\t")[0] for line in text.splitlines()]
        return code, "".join(f"{name}\n" for name in sorted(names) if "@__replicate_" in name), said

    def disks(self, node: str) -> tuple[int, str, str]:
        """What is there of pools and guests' disks, by name."""
        code, text, said = self.datasets(node)
        names = [line.partition("\t")[0] for line in text.splitlines()]
        return code, "".join(f"{name}\n" for name in names if name != DATA), said
