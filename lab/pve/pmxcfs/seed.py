"""The initial content of a database: that of a fresh installation at the first boot, and only corosync.conf later."""

from __future__ import annotations

import time
from pathlib import Path

from lab.pve.layout import NodeSettings

from . import paths
from .memdb import Memdb

# The files whose versions `.version` lists.
VERSIONED = (
    "corosync.conf",
    "corosync.conf.new",
    "storage.cfg",
    "user.cfg",
    "domains.cfg",
    "replication.cfg",
    "datacenter.cfg",
    "vzdump.cron",
    "ha/resources.cfg",
    "ha/groups.cfg",
    "ha/rules.cfg",
    "ha/fence.cfg",
    "ha/crm_commands",
    "ha/manager_status",
    "jobs.cfg",
)
STORAGE_CFG = """\
dir: local
\tpath /var/lib/vz
\tcontent iso,vztmpl,backup,import

zfspool: local-zfs
\tpool rpool/data
\tsparse
\tcontent images,rootdir

"""
NODE_DIRECTORIES = ("lxc", "openvz", "priv", "qemu-server")


INSTALLED = ".installed"
"""This file next to the database marks that the node has booted before."""


def import_corosync_conf(memdb: Memdb, corosync_conf: Path) -> None:
    """Import the local corosync.conf if it exists. Everything else comes from the cluster or `pvecm updatecerts`."""
    if corosync_conf.exists():
        now = int(time.time())
        memdb.create(paths.COROSYNC_CONF, 0, now)
        memdb.write(paths.COROSYNC_CONF, 0, now, corosync_conf.read_bytes(), 0, truncate=True)


def fill(memdb: Memdb, settings: NodeSettings, corosync_conf: Path, home: Path = Path("/root")) -> None:
    """Create the directories and files of a freshly installed Proxmox VE node.

    Args:
        memdb: an empty tree.
        settings: this node's settings.
        corosync_conf: the local file, which is imported if it exists.
        home: the home directory that contains this node's SSH key.
    """
    now = int(time.time())
    node = f"nodes/{settings.name}"
    for directory in ("priv", "nodes", "virtual-guest", "ha", "firewall", "sdn", "mapping", paths.LOCK_DIR, node):
        memdb.mkdir(directory, 0, now)
    for name in NODE_DIRECTORIES:
        memdb.mkdir(f"{node}/{name}", 0, now)
    key = home / ".ssh/id_rsa.pub"
    keys = [settings.authorized_key.strip(), key.read_text().strip() if key.exists() else ""]
    files = {
        "storage.cfg": STORAGE_CFG,
        "datacenter.cfg": "keyboard: en-us\n",
        "user.cfg": "user:root@pam:1:0:::root@lab.test:::\n",
        "priv/authorized_keys": "".join(f"{line}\n" for line in keys if line),
    }
    for path, text in files.items():
        memdb.create(path, 0, now)
        memdb.write(path, 0, now, text.encode(), 0, truncate=True)
    import_corosync_conf(memdb, corosync_conf)
