"""The lab node for maintenance tests, and a helper that finds out where the lab's guests run."""

from __future__ import annotations

from collections.abc import Sequence

from lab.client import Lab

NODE = "pve03"
"""This node has one HA container and one non-HA container."""
SETTLE_TIMEOUT_SECONDS = 90.0
_RUNNING = "qm list | awk '$3 == \"running\" {print $1}'; pct list | awk '$2 == \"running\" {print $1}'"


def running_lab_guests(lab: Lab, nodes: Sequence[str] = ()) -> dict[int, str]:
    """Return the node of each running guest, by VMID. Only *nodes* are queried, by default all nodes."""
    names = nodes or lab.names
    vmids_by_node = {name: lab.exec(name, ["sh", "-c", _RUNNING])[1].decode().split() for name in names}
    return {int(vmid): name for name, vmids in vmids_by_node.items() for vmid in vmids}
