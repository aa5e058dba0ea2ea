"""Pending imports on a simulated node."""

from __future__ import annotations

from tests.support.in_memory.node import NOW, WorldNode


def add_import(node: WorldNode, vmid: int, *, disk: int = 0, age: int = 605, stream: str = "-") -> tuple[int, int]:
    """Add the import of a replication that began *age* seconds ago. Return the PIDs of pvesm and zfs."""
    # PIDs wrap around, so the child may have the lower one.
    child = max(node.processes, default=5_000_000) + 1
    volume, snapshot = f"vm-{vmid}-disk-{disk}", f"__replicate_{vmid}-0_{int(NOW) - age}__"
    options = f"-with-snapshots 1 -snapshot {snapshot} -allow-rename 0"
    node.processes[child] = (child + 1, f"zfs recv -F -x encryption -- rpool/data/{volume}")
    node.processes[child + 1] = (1, f"/usr/bin/perl /usr/sbin/pvesm import local-zfs:{volume} zfs {stream} {options}")
    return child + 1, child
