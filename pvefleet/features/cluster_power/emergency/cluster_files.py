"""What the emergency job needs from /etc/pve. This source is sent to the nodes; use only the standard library."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

READ_CLUSTER_FILES = r"""
cd /etc/pve && [ -e .members ] && stat -c %A local || exit 1
for file in .members ha/manager_status local/lrm_status ha/resources.cfg ha/crm_commands; do
  printf '\n@@%s\n' "$file"
  [ ! -e "$file" ] || dd bs=16M count=1 iflag=direct status=none if="$file" || exit 1
done
printf '\n@@guests\n'
printf '%s:\n' local/qemu-server/*.conf local/lxc/*.conf
grep -aHsE '^(\[|(name|hostname|startup|onboot|lock|agent|template):)' local/qemu-server/*.conf local/lxc/*.conf
# The lists are also empty if pmxcfs has just stopped.
ls local/ >/dev/null
"""
_CONFIG_LINE = re.compile(r"^local/(qemu-server|lxc)/(\d+)\.conf:(.*)$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class ClusterFiles:
    """One reading of /etc/pve.

    Attributes:
        members: the nodes in ``.members``, by host name.
        manager, lrm: the status of the CRM, and of this node's LRM.
        resources: the requested state of each HA resource, by VMID.
        queued: the commands that the CRM has not processed yet.
        configs: the relevant options of this node's guests, and their ``type``, by VMID.
    """

    writable: bool = False
    members: Mapping[str, Any] = field(default_factory=dict)
    manager: Mapping[str, Any] = field(default_factory=dict)
    lrm: Mapping[str, Any] = field(default_factory=dict)
    resources: Mapping[int, str] = field(default_factory=dict)
    queued: str = ""
    configs: Mapping[int, Mapping[str, str]] = field(default_factory=dict)

    @property
    def disarm_mode(self) -> str:
        """``freeze`` or ``ignore`` if the CRM has been asked to disarm HA; otherwise empty."""
        return str((self.manager.get("disarm") or {}).get("mode", ""))


def parse_cluster_files(output: str) -> ClusterFiles | None:
    """Parse the output of :data:`READ_CLUSTER_FILES`. Return None if it is incomplete."""
    mode, *parts = re.split(r"\n@@(\S+)\n", output)
    files = dict(zip(parts[::2], parts[1::2], strict=True))
    try:
        return ClusterFiles(
            writable=mode[2:3] == "w",
            members=json.loads(files[".members"]).get("nodelist", {}),
            manager=json.loads(files["ha/manager_status"].strip() or "{}"),
            lrm=json.loads(files["local/lrm_status"].strip() or "{}"),
            resources=_resources(files["ha/resources.cfg"]),
            queued=files["ha/crm_commands"],
            configs=_configs(files["guests"]),
        )
    except (KeyError, ValueError):
        return None


def _resources(text: str) -> dict[int, str]:
    states = {}
    for vmid, body in re.findall(r"^(?:vm|ct): *(\d+).*\n?((?:[ \t].*\n?)*)", text, re.MULTILINE):
        state = re.search(r"^\s+state\s+(\w+)", body, re.MULTILINE)
        states[int(vmid)] = state[1].replace("enabled", "started") if state else "started"
    return states


def _configs(text: str) -> dict[int, dict[str, str]]:
    configs: dict[int, dict[str, str]] = {}
    in_snapshots = set()
    for directory, vmid, line in _CONFIG_LINE.findall(text):
        options = configs.setdefault(int(vmid), {"type": "lxc" if directory == "lxc" else "qemu"})
        if line.startswith("["):
            in_snapshots.add(vmid)
        elif line and vmid not in in_snapshots:
            key, _, value = line.partition(":")
            options[key] = value.strip()
    return configs


def startup_values(option: str) -> dict[str, int]:
    """Parse a guest's ``startup`` option. A number without a key is the order."""
    parts = (part.strip().rpartition("=") for part in option.split(","))
    return {key or "order": int(value) for key, _, value in parts if value.isdecimal()}


def corosync_addresses(conf: str) -> dict[str, list[str]]:
    """Return the link addresses in corosync.conf, by host name."""
    addresses = {}
    for block in re.findall(r"\bnode\s*\{([^}]*)\}", conf):
        if name := re.search(r"\bname:\s*(\S+)", block):
            addresses[name[1]] = re.findall(r"\bring\d_addr:\s*(\S+)", block)
    return addresses
