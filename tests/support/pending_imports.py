"""Pending imports on a simulated node."""

from __future__ import annotations

import shutil
from pathlib import Path

from pvefleet.facts.pending_imports import PROC_ASSIGNMENT
from tests.support.in_memory.node import NOW, WorldNode

_FAKE_KILL = 'kill() { [ "$1" = -STOP ] || rm -r "$proc/$2" && echo "kill $*" >>"$STAGE_ASKED"; }\n'


def add_import(node: WorldNode, vmid: int, *, disk: int = 0, age: int = 605, stream: str = "-") -> tuple[int, int]:
    """Add the import of a replication that began *age* seconds ago. Return the PIDs of pvesm and zfs."""
    # PIDs wrap around, so the child may have the lower one.
    child = max(node.processes, default=5_000_000) + 1
    volume, snapshot = f"vm-{vmid}-disk-{disk}", f"__replicate_{vmid}-0_{int(NOW) - age}__"
    options = f"-with-snapshots 1 -snapshot {snapshot} -allow-rename 0"
    node.processes[child] = (child + 1, f"zfs recv -F -x encryption -- rpool/data/{volume}")
    node.processes[child + 1] = (1, f"/usr/bin/perl /usr/sbin/pvesm import local-zfs:{volume} zfs {stream} {options}")
    return child + 1, child


def with_fake_proc(script: str, node: WorldNode, directory: Path) -> str:
    """Return *script* so that it sees and kills only the simulated processes of *node*."""
    if PROC_ASSIGNMENT not in script:
        return script
    shutil.rmtree(directory, ignore_errors=True)
    for pid, (parent, command) in node.processes.items():
        process, name = directory / str(pid), "pvesm" if "pvesm" in command else "zfs"
        process.mkdir(parents=True)
        (process / "comm").write_text(f"{name}\n")
        (process / "stat").write_text(f"{pid} ({name}) S {parent} 0\n")
        (process / "cmdline").write_text(command.replace(" ", "\0") + "\0")
    return script.replace(PROC_ASSIGNMENT, f"proc={directory}\n{_FAKE_KILL}")
