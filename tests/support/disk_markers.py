"""A marker in every disk of a lab's guests, which proves afterwards that each guest still has its own data."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from lab.client import Lab
from lab.scenes import shell

Markers = Mapping[tuple[int, str], str]
"""The content of each disk, by VMID and configuration key such as ``scsi0``."""

# A container's volume is a directory. The disks of snapshots are not in use.
_EACH_DISK = r"""
for conf in /etc/pve/local/qemu-server/*.conf /etc/pve/local/lxc/*.conf; do
  [ -e "$conf" ] || continue
  vmid=$(basename "$conf" .conf)
  sed -En '/^\[/q; /media=cdrom/d; s/^((scsi|virtio|sata|ide|mp)[0-9]+|rootfs): ([^,:]+:[^,]+).*/\1 \3/p' "$conf" |
  while read -r key volume; do
    disk=$(pvesm path "$volume") || exit
    [ ! -d "$disk" ] || disk=$disk/marker
    ACTION
  done || exit
done
"""
_WRITE = _EACH_DISK.replace("ACTION", 'echo "marker-$vmid-$key" >"$disk" || exit; echo "$vmid $key marker-$vmid-$key"')
_READ = _EACH_DISK.replace("ACTION", 'echo "$vmid $key $(head -n 1 "$disk" 2>&1)"')
# A run fails while another task holds the guest's lock.
_REPLICATE = """
for job in $(pvesr status | awk '$2 == "Yes" {print $1}'); do
  for try in $(seq 30); do pvesr run --id "$job" && continue 2; sleep 1; done
  exit 1
done
"""


def write_markers(lab: Lab) -> Markers:
    """Write the markers, and run every enabled replication job so that the replicas have them too."""
    return _on_running_nodes(lab, f"{_WRITE}{{ {_REPLICATE} }} >&2")


def assert_markers(lab: Lab, written: Markers, *, removed: Collection[int] = ()) -> None:
    """Check that each guest has its markers on the node that owns it now. The guests *removed* may be missing."""
    found = _on_running_nodes(lab, _READ)
    missing = set(removed) - {vmid for vmid, _ in found}
    expected = {disk: text for disk, text in written.items() if disk[0] not in missing}
    assert {disk: found.get(disk) for disk in expected} == expected


def _on_running_nodes(lab: Lab, script: str) -> Markers:
    nodes = [row["name"] for row in lab.status()["nodes"] if row["state"] == "running"]
    rows = [line.split(" ", 2) for node in nodes for line in shell(lab, node, script).splitlines()]
    markers = {(int(vmid), key): text for vmid, key, text in rows}
    assert len(markers) == len(rows), f"a guest is on two nodes: {rows}"
    return markers
