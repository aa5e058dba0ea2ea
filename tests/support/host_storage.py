"""Clusters in memory with a network share, and the answers of a node whose share is healthy, slow or hung."""

from __future__ import annotations

from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.state.default_usage import ROOT_MOUNT
from tests.support.in_memory.world import World

STORAGE_CFG = (
    "dir: local\n\tpath /var/lib/vz\n\nzfspool: local-zfs\n\tpool rpool/data\n\n"
    "nfs: nas\n\texport /srv\n\tpath /mnt/pve/nas\n\tserver 192.0.2.9\n"
)


def with_share() -> World:
    """Return a cluster with the NFS storage nas, on which VM 101 of pve02 runs."""
    world = World()
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, STORAGE_CFG, "")
    world.vm(101, "pve02", "scsi0: nas:101/vm-101-disk-0.qcow2\n", status="running")
    world.vm(102, "pve02", "scsi0: local-zfs:vm-102-disk-0\n", status="running")
    return world


def mount_share(node: WorldNode, *, directory: str = "/mnt/pve/nas", result: str | None = None) -> None:
    """Mount the share on *node*. *result* is the exit status and error of its probe; None if the probe hangs."""
    text = f"{ROOT_MOUNT}mount 95 28 0:51 / {directory} rw,relatime shared:55 - nfs4 192.0.2.9:/srv rw,hard\nprobe 95\n"
    node.overrides["mounts"] = (124, text, "") if result is None else (0, f"{text}exit 95 {result}\n", "")
