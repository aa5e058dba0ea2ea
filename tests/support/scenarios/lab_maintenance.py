"""Setup and helpers that tests/system/test_maintenance.py shares with other tests."""

from __future__ import annotations

from collections.abc import Sequence

from lab.client import Lab

NODE = "pve03"
"""It has a container that is under HA, and one that is not."""
SETTLES = 90.0
_RUNNING = "qm list | awk '$3 == \"running\" {print $1}'; pct list | awk '$2 == \"running\" {print $1}'"


def running(lab: Lab, nodes: Sequence[str] = ()) -> dict[int, str]:
    """Where each guest runs, on these nodes or on all."""
    names = nodes or lab.names
    said = {name: lab.exec(name, ["sh", "-c", _RUNNING])[1].decode().split() for name in names}
    return {int(vmid): name for name, vmids in said.items() for vmid in vmids}
