"""The suite's own guests. They have no operating system or network; the suite writes to their disks from the node."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import ClassVar, Self
from uuid import uuid4

from tests.acceptance.conformance.cluster import Cluster, Node, wait_until

NAME = "pvefleet-acceptance"
"""The name of the suite's guests, HA rule and HA group."""
VMIDS = range(999100, 999200)

_INIT = "#!/bin/sh\ntrap exit PWR TERM\nwhile :; do /bin/sleep 60 & wait; done\n"
# The template consists of the node's own sh and sleep.
_CREATE_CONTAINER = """\
set -e
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir -m 755 "$work/root" && cd "$work/root" && mkdir dev etc proc sbin sys
cp -L --parents /bin/sh /bin/sleep $(ldd /bin/sh /bin/sleep | grep -o '/[^ ]*[.]so[^ ]*' | sort -u) .
cat >sbin/init <<END
$1
END
chmod 755 sbin/init
tar czf ../template.tar.gz .
cd /
pct create "$2" "$work/template.tar.gz" --hostname "$3" --rootfs "$4" --memory 64 --onboot 1 --ostype unmanaged
"""


def foreign_guests(cluster: Cluster) -> list[str]:
    """Return the configuration files of the guests that the suite has not created, as any node sees them."""
    foreign = set()
    for node in cluster.nodes:
        # In a node's own directory, find fails if the LRM renames its temporary status file meanwhile.
        paths = node.output("find /etc/pve/nodes/*/*/ -path '*/qemu-server/*.conf' -o -path '*/lxc/*.conf'")
        for path in paths.splitlines():
            is_in_range = any(path.endswith(f"/{vmid}.conf") for vmid in VMIDS)
            name = f"{'hostname' if '/lxc/' in path else 'name'}: {NAME}"
            if not (is_in_range and name in node.read(path).partition("\n[")[0].splitlines()):
                foreign.add(path)
    return sorted(foreign)


@dataclass(frozen=True)
class Guest:
    """What VMs and containers share. Subclasses add ``_create``, ``_data_file`` and ``_runs_on``."""

    cluster: Cluster
    vmid: int
    program: ClassVar[str]
    content: ClassVar[str]

    @classmethod
    def create(cls, cluster: Cluster, node: Node) -> Self:
        """Start a guest under a VMID that has no files or volumes yet, so that the cleanup removes only its own."""
        storage, _ = cluster.storage("zfspool", cls.content)
        unused = (cls(cluster, vmid) for vmid in VMIDS if vmid not in cluster.owners())
        guest = next(new for new in unused if not any(new.volumes(peer) or new.files(peer) for peer in cluster.nodes))
        guest._create(node, f"{storage}:0.0625")
        node.output("%s start %s", cls.program, guest)
        return guest

    def __str__(self) -> str:
        return str(self.vmid)

    @property
    def node(self) -> Node:
        return self.cluster.node(self.cluster.owners()[self.vmid])

    @property
    def disk(self) -> str:
        """The dataset of the disk that the guest's configuration names."""
        config = self.node.output("%s config %s", self.program, self)
        (volume,) = re.findall(r"^(?:virtio0|rootfs): [^:]+:([^,\n]+)", config, re.MULTILINE)
        return f"{self.cluster.storage('zfspool', self.content)[1]['pool']}/{volume}"

    def write(self) -> str:
        """Write new bytes to the disk, and return them."""
        data, path = uuid4().hex, self._data_file(self.node, self.disk)
        self.node.output("echo %s | dd of=%s conv=notrunc,fsync", data, path)
        return data

    def read(self, node: Node | None = None, dataset: str = "") -> str:
        """Return the bytes on the disk, on its replica on *node*, or on another *dataset* there."""
        node = node or self.node
        return node.output("head -c 32 %s", self._data_file(node, dataset or self.disk))

    def runs_on(self) -> list[str]:
        """Return every node that has a process for the guest."""
        return [node.name for node in self.cluster.nodes if self._runs_on(node)]

    def replicate(self, *targets: Node) -> None:
        """Create and run jobs with native commands. The schedule keeps them from running again during a test."""
        for number, target in enumerate(targets):
            self.node.output("pvesr create-local-job %s %s --schedule %s", f"{self}-{number}", target, "01-01 00:00")
            self.node.wait_for("pvesr run --id %s", f"{self}-{number}")

    def volumes(self, node: Node) -> list[str]:
        """Return the guest's disks and replicas on *node*, including those that pvefleet has renamed."""
        return [name for name in node.datasets if re.search(rf"[/-](vm|subvol)-{self}-disk-[0-9]+$", name)]

    def files(self, node: Node) -> list[str]:
        """Return the guest's backups in the storage ``local``, and the configurations that a restore has set aside."""
        command = "find /var/lib/vz/dump /etc/pve/pvefleet-replaced -name %s -o -name %s 2>/dev/null || true"
        return node.output(command, f"vzdump-*-{self}-*", f"{self}.*").splitlines()

    def remove(self) -> None:
        """Remove the guest with native commands. Its configuration goes last, so that a removal can be repeated."""
        first = self.cluster.first
        if f"vm: {self}" in first.read("/etc/pve/ha/resources.cfg"):
            first.output("ha-manager remove %s", f"vm:{self}")
            first.wait_for("! grep -qs %s /etc/pve/ha/manager_status", f"vm:{self}")
        for job in re.findall(rf"local: ({self}-[0-9]+)", first.read("/etc/pve/replication.cfg")):
            first.output("pvesr delete %s --force 1", job)
        wait_until(self._stop, f"guest {self} has stopped")
        for node in self.cluster.nodes:
            for volume in self.volumes(node):
                if (node, volume) != (self.node, self.disk):
                    node.wait_for("! zfs list %s || zfs destroy -r %s", volume, volume)
            for path in self.files(node):
                node.output("rm -f %s", path)
        # A node that has just booted may have started the guest again.
        self.node.wait_for("%s destroy %s || { %s stop %s; false; }", self.program, self, self.program, self)

    def _stop(self) -> bool:
        # pct fails if the container is not locked, or not running.
        self.node.succeeds("%s unlock %s; %s stop %s", self.program, self, self.program, self)
        return not self.runs_on()


class Vm(Guest):
    program, content = "qm", "images"

    def _create(self, node: Node, disk: str) -> None:
        node.output("qm create %s --name %s --memory 64 --kvm 0 --onboot 1 --virtio0 %s", self, NAME, disk)

    def _data_file(self, node: Node, dataset: str) -> str:
        node.wait_for("test -e %s", device := f"/dev/zvol/{dataset}")
        return device

    def _runs_on(self, node: Node) -> bool:
        return node.succeeds('kill -0 "$(cat %s)"', f"/run/qemu-server/{self}.pid")


class Container(Guest):
    program, content = "pct", "rootdir"

    def _create(self, node: Node, disk: str) -> None:
        node.output("sh -c %s sh %s %s %s %s", _CREATE_CONTAINER, _INIT, self, NAME, disk)

    def _data_file(self, node: Node, dataset: str) -> str:
        return node.output("zfs mount %s 2>/dev/null; zfs get -H -o value mountpoint %s", dataset, dataset) + "/data"

    def _runs_on(self, node: Node) -> bool:
        return node.succeeds("grep -q %s /proc/net/unix", f"@/var/lib/lxc/{self}/command")
