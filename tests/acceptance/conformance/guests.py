"""The suite's own guests. They have no operating system or network; the suite writes to their disks from the node."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import ClassVar, Self
from uuid import uuid4

from tests.acceptance.conformance.cluster import Cluster, Node, wait_until
from tests.acceptance.conformance.storages import Storage, storages_of

NAME = "pvefleet-acceptance"
"""The name of the suite's guests, HA rule and HA group."""
VMIDS = range(999100, 999200)

_DISK = re.compile(r"^(?:virtio0|rootfs): ([^,\n]+)", re.MULTILINE)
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
# QEMU holds the metadata of a running VM's image in memory, so QEMU itself must write to the image.
_WRITE_THROUGH_QEMU = """\
set -e
file=$(mktemp)
trap 'rm "$file"' EXIT
echo "$2" >"$file"
device=/machine/peripheral/virtio0/virtio-backend
printf 'qemu-io -d %s "%s"\\n' $device "write -s $file 0 512" $device flush | qm monitor "$1"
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
    """What VMs and containers share. Subclasses add ``_create``, ``_write_image`` and ``_runs_on``."""

    cluster: Cluster
    vmid: int
    storage: Storage
    program: ClassVar[str]
    content: ClassVar[str]
    directory: ClassVar[str]

    @classmethod
    def create(cls, cluster: Cluster, storage: Storage) -> Self:
        """Start a guest on the last node.

        Its VMID has no files or volumes yet, so the cleanup removes only what the suite has created.
        """
        unused = (cls(cluster, vmid, storage) for vmid in VMIDS if vmid not in cluster.owners())
        guest = next(new for new in unused if not any(new.volumes(peer) or new.files(peer) for peer in cluster.nodes))
        guest._create(cluster.last, f"{storage}:0.0625")
        guest.start()
        return guest

    def __str__(self) -> str:
        return str(self.vmid)

    @property
    def node(self) -> Node:
        return self.cluster.node(self.cluster.owners()[self.vmid])

    @property
    def config_file(self) -> str:
        return f"/etc/pve/nodes/{self.node}/{self.directory}/{self}.conf"

    @property
    def disk(self) -> str:
        """The ID of the volume that the guest's configuration names."""
        return _DISK.findall(self.node.read(self.config_file))[0]

    def start(self) -> None:
        self.node.output("%s start %s", self.program, self)

    def stop(self) -> None:
        # After a quick restart, the cleanup of the previous QEMU process holds the lock for 30 s.
        self.node.wait_for("%s stop %s", self.program, self)

    def write(self) -> str:
        """Write new bytes to the disk of the running guest, and return them."""
        data, node = uuid4().hex, self.node
        if path := self.storage.plain_file(node, self.disk, self.content):
            node.output("echo %s | dd of=%s conv=notrunc,fsync", data, path)
        else:
            self._write_image(node, data)
        return data

    def read(self, node: Node | None = None, volume: str = "") -> str:
        """Return the bytes on the disk, on its replica on *node*, or on another *volume* there."""
        return self.storage.read(node or self.node, volume or self.disk, self.content)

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
        return self.storage.volumes(node, self.vmid)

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
                is_in_use = volume == self.disk and (node is self.node or self.storage.is_shared)
                if not is_in_use:
                    self.storage.free(node, volume)
            for path in self.files(node):
                node.output("rm -f %s", path)
        # A node that has just booted may have started the guest again.
        self.node.wait_for("%s destroy %s || { %s stop %s; false; }", self.program, self, self.program, self)

    def _stop(self) -> bool:
        # pct fails if the container is not locked, or not running.
        self.node.succeeds("%s unlock %s; %s stop %s", self.program, self, self.program, self)
        return not self.runs_on()


class Vm(Guest):
    program, content, directory = "qm", "images", "qemu-server"

    def _create(self, node: Node, disk: str) -> None:
        disk = f"{disk},format={self.storage.vm_format}"
        node.output("qm create %s --name %s --memory 64 --kvm 0 --onboot 1 --virtio0 %s", self, NAME, disk)

    def _write_image(self, node: Node, data: str) -> None:
        node.output("sh -c %s sh %s %s", _WRITE_THROUGH_QEMU, self, data)
        assert self.read() == data, "QEMU has not written to the disk"

    def _runs_on(self, node: Node) -> bool:
        return node.succeeds('kill -0 "$(cat %s)"', f"/run/qemu-server/{self}.pid")


class Container(Guest):
    program, content, directory = "pct", "rootdir", "lxc"

    def _create(self, node: Node, disk: str) -> None:
        node.output("sh -c %s sh %s %s %s %s", _CREATE_CONTAINER, _INIT, self, NAME, disk)

    def _write_image(self, node: Node, data: str) -> None:
        pid = node.output("lxc-info --name %s --pid --no-humanize", self)
        write, root = f"echo {data} >/data", f"/proc/{pid}/root"
        node.output("nsenter --target %s --all /bin/sh -c %s && sync -f %s/data", pid, write, root)

    def _runs_on(self, node: Node) -> bool:
        return node.succeeds("grep -q %s /proc/net/unix", f"@/var/lib/lxc/{self}/command")


def existing_guest(cluster: Cluster, vmid: int) -> Guest:
    """Return a guest that the suite has created earlier."""
    directory = f"/etc/pve/nodes/{cluster.owners()[vmid]}"
    container_config = cluster.first.read(f"{directory}/lxc/{vmid}.conf")
    volumes = _DISK.findall(container_config or cluster.first.read(f"{directory}/qemu-server/{vmid}.conf"))
    name = volumes[0].partition(":")[0]
    storage = next(storage for storage in storages_of(cluster) if storage.name == name)
    return (Container if container_config else Vm)(cluster, vmid, storage)
