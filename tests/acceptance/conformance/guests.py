"""The suite's own VMs. They have no operating system or network; the suite writes to their disks from the node."""

from __future__ import annotations

import re
from dataclasses import dataclass
from uuid import uuid4

from tests.acceptance.conformance.cluster import Cluster, Node, wait_until

NAME = "pvefleet-acceptance"
"""The name of the suite's VMs, HA rule and HA group."""
VMIDS = range(999100, 999200)


def foreign_guests(cluster: Cluster) -> list[str]:
    """Return the configuration files of the guests that the suite has not created, as any node sees them."""
    foreign = set()
    for node in cluster.nodes:
        paths = node.output("find /etc/pve/nodes -path '*/qemu-server/*.conf' -o -path '*/lxc/*.conf'").splitlines()
        for path in paths:
            is_in_range = any(path.endswith(f"/qemu-server/{vmid}.conf") for vmid in VMIDS)
            if not (is_in_range and f"name: {NAME}" in node.read(path).partition("\n[")[0].splitlines()):
                foreign.add(path)
    return sorted(foreign)


@dataclass(frozen=True)
class Vm:
    cluster: Cluster
    vmid: int

    @classmethod
    def create(cls, cluster: Cluster, node: Node) -> Vm:
        """Start a VM under a VMID that has no files or volumes yet, so that the cleanup removes only its own."""
        storage, _ = cluster.storage("zfspool", "images")
        unused = (cls(cluster, vmid) for vmid in VMIDS if vmid not in cluster.owners())
        vm = next(vm for vm in unused if not any(vm.volumes(peer) or vm.files(peer) for peer in cluster.nodes))
        create = "qm create %s --name %s --memory 64 --kvm 0 --onboot 1 --virtio0 %s"
        node.output(create, vm, NAME, f"{storage}:0.0625")
        node.output("qm start %s", vm)
        return vm

    def __str__(self) -> str:
        return str(self.vmid)

    @property
    def node(self) -> Node:
        return self.cluster.node(self.cluster.owners()[self.vmid])

    @property
    def disk(self) -> str:
        """The dataset of the disk that the VM's configuration names."""
        (volume,) = re.findall(r"^virtio0: ([^,\n]+)", self.node.output("qm config %s", self), re.MULTILINE)
        return self.node.output("pvesm path %s", volume).removeprefix("/dev/zvol/")

    def write(self) -> str:
        """Write new bytes to the disk, and return them."""
        data, command = uuid4().hex, "echo %s | dd of=%s conv=nocreat,notrunc,fsync"
        self.node.output(command, data, f"/dev/zvol/{self.disk}")
        return data

    def read(self, node: Node | None = None, dataset: str = "") -> str:
        """Return the bytes on the disk, on its replica on *node*, or on another *dataset* there."""
        node, device = node or self.node, f"/dev/zvol/{dataset or self.disk}"
        node.wait_for("test -e %s", device)
        return node.output("head -c 32 %s", device)

    def runs_on(self) -> list[str]:
        """Return every node that has a process for the VM."""
        command = 'kill -0 "$(cat %s)"'
        return [node.name for node in self.cluster.nodes if node.succeeds(command, f"/run/qemu-server/{self}.pid")]

    def replicate(self, *targets: Node) -> None:
        """Create and run jobs with native commands. The schedule keeps them from running again during a test."""
        for number, target in enumerate(targets):
            self.node.output("pvesr create-local-job %s %s --schedule %s", f"{self}-{number}", target, "01-01 00:00")
            self.node.wait_for("pvesr run --id %s", f"{self}-{number}")

    def volumes(self, node: Node) -> list[str]:
        """Return the VM's disks and replicas on *node*, including those that pvefleet has renamed."""
        return [name for name in node.datasets if re.search(rf"[/-]vm-{self}-disk-[0-9]+$", name)]

    def files(self, node: Node) -> list[str]:
        """Return the VM's backups in the storage ``local``, and the configurations that a restore has set aside."""
        command = "find /var/lib/vz/dump /etc/pve/pvefleet-replaced -name %s -o -name %s 2>/dev/null || true"
        return node.output(command, f"vzdump-qemu-{self}-*", f"{self}.*").splitlines()

    def remove(self) -> None:
        """Remove the VM with native commands. Its configuration goes last, so that a removal can be repeated."""
        first = self.cluster.first
        if f"vm: {self}" in first.read("/etc/pve/ha/resources.cfg"):
            first.output("ha-manager remove %s", f"vm:{self}")
            first.wait_for("! grep -qs %s /etc/pve/ha/manager_status", f"vm:{self}")
        for job in re.findall(rf"local: ({self}-[0-9]+)", first.read("/etc/pve/replication.cfg")):
            first.output("pvesr delete %s --force 1", job)
        wait_until(lambda: self.node.succeeds("qm unlock %s && qm stop %s", self, self), f"VM {self} has stopped")
        for node in self.cluster.nodes:
            for volume in self.volumes(node):
                if (node, volume) != (self.node, self.disk):
                    node.wait_for("! zfs list %s || zfs destroy -r %s", volume, volume)
            for path in self.files(node):
                node.output("rm -f %s", path)
        self.node.output("qm destroy %s", self)
