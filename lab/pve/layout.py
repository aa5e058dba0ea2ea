"""Define the paths and settings of a lab node, which PID 1, the commands and the tests share."""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from pathlib import Path

LIB = Path("/usr/lib/pvelab")
NODE_JSON = Path("/etc/pvelab/node.json")
CONTROL_SOCKET = Path("/run/pvelab/init.sock")
NOTIFY = Path("/run/systemd/notify")
BOOT_ID = Path("/run/pvelab/boot_id")
UNIT_STATES = Path("/run/pvelab/units")
"""Holds one file per unit that PID 1 has loaded, with the state that `systemctl is-active` prints."""
INVOCATIONS = Path("/run/systemd/units")
"""As systemd does, PID 1 keeps a link here for each unit from its start until it has stopped or failed."""
LOG_DIR = Path("/var/log/pvelab")
ZFS_DIR = Path("/var/lib/pvelab/zfs")
STORAGE_VM_IMAGE = Path("/usr/lib/pvelab/storage-vm-image")
"""The kernel and initramfs of the node's storage VM. The directory exists only in a lab with real ZFS."""
OWN_KERNEL = Path("/usr/lib/pvelab/power_on.sh")
"""The script that runs the node's own kernel. It exists only in a lab with a real kernel."""
ETC_PVE = Path("/etc/pve")
COROSYNC_CONF = Path("/etc/corosync/corosync.conf")
PMXCFS_DIR = Path("/var/lib/pve-cluster")
PMXCFS_SOCKET = Path("/run/pvelab/pmxcfs.sock")
PMXCFS_PID = Path("/run/pve-cluster.pid")
REBOOT_STATUS = 133
"""The exit status with which PID 1 requests a reboot of the node."""
API_PORT = 8006
DOMAIN = "lab.test"
"""The domain part of every node's FQDN."""


def node_name() -> str:
    """Return this node's name in Proxmox VE, which is its host name up to the first dot."""
    return os.uname().nodename.partition(".")[0]


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """This node's settings from node.json.

    Attributes:
        name: the node's name. `uname -n` may also include a domain.
        links: this node's corosync addresses, link 0 first.
        pve: the Proxmox VE release that the node emulates, such as "9.2".
        scale: the factor applied to the measured pmxcfs delays. 1.0 matches a real node.
        authorized_key: the public key that may log in as root.
        date_skew: the seconds that the emulated `date` adds. With 0.0, the real `date` is used.
        ping_ms: the round-trip time that the emulated `ping` prints. With None, the real `ping` is used.
        ha_scale: the factor applied to HA's intervals and timeouts. 1.0 matches a real node.
        haste: a further factor by which the HA loops and the replication scheduler run more often.
        token: the corosync token timeout in ms that `pvecm create` configures. 3000 is corosync's default.
    """

    name: str
    links: tuple[str, ...]
    pve: str = "9.2"
    scale: float = 1.0
    authorized_key: str = ""
    date_skew: float = 0.0
    ping_ms: float | None = None
    ha_scale: float = 1.0
    token: int = 3000
    haste: float = 1.0

    @classmethod
    def load(cls, path: Path = NODE_JSON) -> NodeSettings:
        """Read node.json, ignoring the keys that are not fields of this class."""
        data = json.loads(path.read_text())
        return cls(
            name=data["name"],
            links=tuple(data["links"]),
            pve=data.get("pve", "9.2"),
            scale=float(data.get("scale", 1.0)),
            authorized_key=data.get("authorized_key", ""),
            date_skew=float(data.get("date_skew", 0.0)),
            ping_ms=data.get("ping_ms"),
            ha_scale=float(data.get("ha_scale", data.get("scale", 1.0))),
            token=data.get("token", 3000),
            haste=float(data.get("haste", 1.0)),
        )
