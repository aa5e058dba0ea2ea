"""Evaluate a runbook's shell conditions against a node of an in-memory cluster.

The PATH has only ``grep`` and stand-ins that answer from the world. A condition that uses another program fails with
exit status 127 until that program gets a stand-in here.
"""

from __future__ import annotations

import shlex
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from pvefleet.core.node import CommandResult
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def evaluate_condition(world: World, name: str, line: str) -> CommandResult:
    """Run the condition *line* as the node *name* would."""
    with TemporaryDirectory() as directory:
        root = Path(directory)
        _write_guest_configs(root, world, name)
        (root / "grep").symlink_to(shutil.which("grep") or "/bin/grep")
        for program, script in _stand_ins(world, name).items():
            (root / program).write_text(f"#!/bin/sh\n{script}\n")
            (root / program).chmod(0o755)
        local_line = line.replace(" /etc/pve/", " ./pve/")
        result = subprocess.run(
            ["/bin/sh", "-c", f"PATH={shlex.quote(directory)}\n{local_line}"],
            cwd=root,
            capture_output=True,
            timeout=HANG_TIMEOUT_SECONDS,
            check=False,
        )
    return CommandResult(result.returncode, result.stdout, result.stderr)


def _stand_ins(world: World, name: str) -> dict[str, str]:
    def replay(source: str) -> str:
        status, output, _ = world.answer(name, source)
        return f"printf %s {shlex.quote(str(output))}; exit {status}"

    return {"timeout": 'shift; exec "$@"', "corosync-quorumtool": replay("quorum"), "stat": replay("pmxcfs")}


def _write_guest_configs(root: Path, world: World, name: str) -> None:
    for directory, guests in (("qemu-server", world[name].vms), ("lxc", world[name].containers)):
        (root / "pve/local" / directory).mkdir(parents=True)
        for vmid in guests:
            (root / "pve/local" / directory / f"{vmid}.conf").touch()
