"""The files whose formats are known. No content of any other file leaves a node."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

from pvefleet.core.node_runtime.allow_list import cluster_formats, host_formats, restore_formats
from pvefleet.core.node_runtime.allow_list.guests import check_guest_line
from pvefleet.core.node_runtime.allow_list.lines import Line, check_line

GUEST_PATH = re.compile(r"/etc/pve/nodes/[^/]+/(?:qemu-server|lxc)/(\d+)\.conf")
_FORMATS = {
    r"/etc/(?:pve|corosync)/corosync\.conf(?:\.new)?": cluster_formats.COROSYNC,
    r"/etc/pve/storage\.cfg": cluster_formats.STORAGE,
    r"/etc/pve/replication\.cfg": cluster_formats.REPLICATION,
    r"/etc/pve/ha/(?:resources|groups|rules)\.cfg": cluster_formats.HA,
    r"/etc/pve/jobs\.cfg": cluster_formats.JOBS,
    r"/etc/pve/mapping/(?:pci|usb|directory)\.cfg": cluster_formats.MAPPING,
    r"/etc/pve/datacenter\.cfg": cluster_formats.DATACENTER,
    r"/etc/pve/nodes/[^/]+/config": cluster_formats.NODE,
    r"/etc/pve/user\.cfg": cluster_formats.USERS,
    r"/etc/pve/(?:firewall/(?:cluster|\d+)|nodes/[^/]+/host)\.fw": cluster_formats.FIREWALL,
    r"/etc/vzdump\.conf": cluster_formats.VZDUMP,
    r"/etc/hostname": host_formats.HOSTNAME,
    r"/etc/hosts": host_formats.HOSTS,
    r"/etc/resolv\.conf": host_formats.RESOLVER,
    r"/etc/network/interfaces(?:\.new|\.d/[^/]+)?": host_formats.INTERFACES,
    r"/etc/fstab": host_formats.FSTAB,
    r"/etc/ssh/sshd?_config(?:\.d/[^/]+\.conf)?": host_formats.SSH,
    r"/etc/sysctl(?:\.d/[^/]+)?\.conf": host_formats.SYSCTL,
    **restore_formats.FORMATS,
}


def line_checker(path: str) -> Callable[[str], Line] | None:
    """Return the function that checks the lines of the file *path*, or None if its format is unknown."""
    if GUEST_PATH.fullmatch(path):
        return check_guest_line
    for pattern, file_format in _FORMATS.items():
        if re.fullmatch(pattern, path):
            return partial(check_line, file_format)
    return None


def check_file(path: str, data: bytes) -> tuple[Line, ...] | None:
    """Return the checked lines of the file *path*, or None if its format is unknown.

    The lines are separated by line feeds, so the last one is usually empty. Encode them with ``surrogateescape``.
    """
    for pattern, allowed in restore_formats.RECORDS.items():
        if re.fullmatch(pattern, path):
            return (restore_formats.check_record(allowed, data.decode(errors="surrogateescape")),)
    check = line_checker(path)
    return None if check is None else tuple(map(check, data.decode(errors="surrogateescape").split("\n")))
