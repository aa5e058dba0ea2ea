"""Control a node that has its own kernel from inside the sandbox."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from lab import mounts
from lab.machine import DISK_SIZE_WITH_POOL, Machine
from lab.node import INIT

UNSUPPORTED_FAULTS = ("freeze", "hang", "skew", "latency", "slow", "uninstall")
"""These faults act on the node's processes or files from outside, which a separate kernel does not allow."""


class KernelMachine(Machine):
    """A node whose namespaces hold only User-Mode Linux. ``root`` is its installation medium, not its disk."""

    def insert_disk(self, rootfs: Path, size: str = DISK_SIZE_WITH_POOL) -> None:
        """Also mount ``/disks``, which keeps the disk images outside the root file system that is copied to them."""
        super().insert_disk(rootfs, size)
        images = Path(self.spec.name, "disks")
        for directory in (images, self.root / "disks"):
            directory.mkdir()
        mounts.bind(images, self.root / "disks")

    def enter(self, argv: Sequence[str]) -> list[str]:
        """Return the command that runs *argv* under the node's kernel."""
        return super().enter([*INIT[:2], "kernel_exec", *argv])
