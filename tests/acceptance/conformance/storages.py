"""The storages of the cluster under test, and the bytes in their volumes."""

from __future__ import annotations

import re
from dataclasses import dataclass

from tests.acceptance.conformance.cluster import Cluster, Node

_SHARED_TYPES = ("nfs", "cifs", "rbd", "iscsi", "iscsidirect", "zfs")
_DIRECTORY_TYPES = ("dir", "nfs", "cifs")
_ACTIVATE = "PVE::Storage::activate_volumes(PVE::Storage::config(), [$ARGV[0]])"

# Print the first line of an image, or of the file "data" in its ext4 file system. The image may be in use, so this
# script reads a copy.
_READ_IMAGE = """\
set -e
copy=$(mktemp)
trap 'rm "$copy"' EXIT
qemu-img convert -U -f "$2" -O raw "$1" "$copy"
if [ "$3" = images ]; then
  head -c 32 "$copy"
else
  debugfs -c -R 'cat /data' "$copy"
fi
"""


@dataclass(frozen=True)
class Storage:
    """A storage that is enabled on every node."""

    type: str
    name: str
    options: dict[str, str]

    def __str__(self) -> str:
        return self.name

    @property
    def is_zfs(self) -> bool:
        return self.type == "zfspool"

    @property
    def is_shared(self) -> bool:
        return self.type in _SHARED_TYPES or self.options.get("shared", "0") != "0"

    @property
    def has_volume_chains(self) -> bool:
        return self.options.get("snapshot-as-volume-chain", "0") != "0"

    @property
    def vm_format(self) -> str:
        """The format in which a VM's disk supports snapshots, if the storage has such a format."""
        return "qcow2" if self.type in _DIRECTORY_TYPES or self.has_volume_chains else "raw"

    def allows(self, content: str) -> bool:
        return content in self.options.get("content", "images").split(",")

    def volumes(self, node: Node, vmid: int) -> list[str]:
        """Return the IDs of a guest's volumes on *node*, including the ZFS volumes that pvefleet has renamed."""
        if not self.is_zfs:
            listing = node.output("pvesm list %s --vmid %s", self, vmid)
            return re.findall(r"^(\S+) +\S+ +(?:images|rootdir) ", listing, re.MULTILINE)
        pool = self.options["pool"]
        datasets = node.output("zfs list -H -o name -r %s", pool).split()
        own = (name for name in datasets if re.search(rf"[/-](vm|subvol)-{vmid}-disk-[0-9]+$", name))
        return [f"{self}:{name.removeprefix(f'{pool}/')}" for name in own]

    def free(self, node: Node, volume: str) -> None:
        if self.is_zfs:
            node.wait_for("! zfs list %s || zfs destroy -r %s", self._dataset(volume), self._dataset(volume))
        else:
            node.output("pvesm free %s", volume)

    def plain_file(self, node: Node, volume: str, content: str) -> str | None:
        """Return the file or device with a guest's data, if the data is not inside an image format or file system."""
        if self.is_zfs and content == "rootdir":
            dataset = self._dataset(volume)
            command = "zfs mount %s 2>/dev/null; zfs get -H -o value mountpoint %s"
            return node.output(command, dataset, dataset) + "/data"
        if self.is_zfs:
            node.wait_for("test -e %s", device := f"/dev/zvol/{self._dataset(volume)}")
            return device
        if content == "images" and self.type != "rbd" and not volume.endswith(".qcow2"):
            return self._activate(node, volume)
        return None

    def read(self, node: Node, volume: str, content: str) -> str:
        """Return the 32 bytes that the suite has written to a volume."""
        if path := self.plain_file(node, volume, content):
            return node.output("head -c 32 %s", path)
        image_format = "qcow2" if volume.endswith(".qcow2") else "raw"
        return node.output("sh -c %s sh %s %s %s", _READ_IMAGE, self._activate(node, volume), image_format, content)

    def _activate(self, node: Node, volume: str) -> str:
        """Return the path of a volume. Proxmox VE deactivates some types of volume when their guest stops."""
        path = node.output("pvesm path %s", volume)
        if path.startswith("/"):
            node.output("[ -e %s ] || perl -MPVE::Storage -e %s %s", path, _ACTIVATE, volume)
        return path

    def _dataset(self, volume: str) -> str:
        return f"{self.options['pool']}/{volume.partition(':')[2]}"


def storages_of(cluster: Cluster) -> list[Storage]:
    """Return the storages that are enabled on every node, in the order of storage.cfg."""
    storages, names = [], {node.name for node in cluster.nodes}
    config = cluster.first.read("/etc/pve/storage.cfg")
    for kind, name, lines in re.findall(r"^(\w+): (\S+)((?:\n[ \t].*)*)", config, re.MULTILINE):
        options = dict(re.findall(r"\n\s+(\S+) ?(.*)", lines))
        is_everywhere = "nodes" not in options or names <= set(options["nodes"].split(","))
        if is_everywhere and options.get("disable", "0") == "0":
            storages.append(Storage(kind, name, options))
    return storages
