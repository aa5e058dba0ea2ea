"""Create a node's files in a directory: its configuration files and the database of a running pmxcfs."""

from __future__ import annotations

from pathlib import Path

from lab.pve.pmxcfs.memdb import Change, Memdb
from lab.pve.pmxcfs.store import Store

SECRET = b"hunter2"
"""The text in every file that must remain secret."""
CA_PEM = b"-----BEGIN CERTIFICATE-----\n"
STORAGE_CFG = b"dir: local\n\tpath /var/lib/vz\n"


def populate_node_root(root: Path) -> Store:
    """Create a node's files in *root*. The database stays open until the returned store is closed."""
    for name, text in (
        ("etc/corosync/authkey", SECRET.decode()),
        ("etc/corosync/qdevice/net/nssdb/key4.db", SECRET.decode()),
        ("etc/corosync/qnetd/nssdb/key4.db", SECRET.decode()),
        ("etc/network/interfaces", "auto lo"),
        ("etc/hosts", ""),
    ):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    tree = Memdb()
    for directory in ("priv", "nodes", "nodes/pve01", "nodes/pve01/priv"):
        tree.mkdir(directory, 1, 0)
    files = {
        "storage.cfg": STORAGE_CFG,
        "nodes/pve01/config": b"",
        "nodes/pve01/pve-ssl.key": SECRET,
        "nodes/pve01/priv/note": SECRET,
        "qdevice-net-node.p12": SECRET,
        "priv/shadow.cfg": b"root@pam:" + SECRET,
        "pve-root-ca.pem": CA_PEM,
    }
    for path, data in files.items():
        tree.create(path, 1, 0)
        tree.write(path, 1, 0, data, 0, truncate=True)
    store = Store(root / "var/lib/pve-cluster/config.db")
    store.save(Change(put=tuple(tree.entries())))
    return store
