"""Nodes whose root file systems are local directories, for tests that make real configuration backups."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from lab.pve.pmxcfs.memdb import Change, Memdb
from lab.pve.pmxcfs.store import Store
from pvefleet.cli.fleet import Fleet
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.transport.environment import Environment
from tests.support.node_files import CA_PEM, SECRET, STORAGE_CFG
from tests.support.scenarios.backup_command import DirectoryNode

PBS_KEY = json.dumps({"data": SECRET.decode()}).encode()


def create_node_files(root: Path, *, authkey: bytes = SECRET, extra: tuple[str, ...] = ()) -> None:
    """Create the files of a node that is named after *root*. *extra* are further files in /etc/pve."""
    for path, data, mode in (
        ("etc/corosync/authkey", authkey, 0o400),
        ("etc/network/interfaces", f"# {root.name}\n".encode(), 0o644),
        ("usr/local/lib/systemd/network/50-pve-nic0.link", b"[Link]\nName=nic0\n", 0o644),
        ("etc/systemd/network/wg0.netdev", b"PrivateKey=" + SECRET, 0o640),
        ("etc/fstab", b"proc /proc proc defaults 0 0\n", 0o644),
        ("etc/ssh/ssh_host_ed25519_key", SECRET + root.name.encode(), 0o600),
        ("etc/ssh/ssh_host_ed25519_key.pub", b"ssh-ed25519 AAAA\n", 0o644),
    ):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_bytes(data)
        (root / path).chmod(mode)
    (root / "etc/modules").symlink_to("/etc/pve/modules")
    files = {"storage.cfg": STORAGE_CFG, "pve-root-ca.pem": CA_PEM, "priv/storage/pbs.enc": PBS_KEY}
    write_database(root, files | dict.fromkeys(extra, b"x"))


def write_node(root: Path, files: Mapping[str, str]) -> None:
    """Create a node with these *files*. Those in etc/pve go into its database."""
    pve = {path.removeprefix("etc/pve/"): text.encode() for path, text in files.items() if path.startswith("etc/pve/")}
    write_database(root, pve)
    for path in (path for path in files if not path.startswith("etc/pve/")):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(files[path])


def write_database(root: Path, files: Mapping[str, bytes]) -> None:
    """Create the pmxcfs database of the node in *root*."""
    tree = Memdb()
    for directory in sorted({str(parent) for path in files for parent in Path(path).parents} - {"."} | {"ha"}):
        tree.mkdir(directory, 1, 0)
    for path, data in files.items():
        tree.create(path, 1, 0)
        tree.write(path, 1, 0, data, 0, truncate=True)
    store = Store(root / "var/lib/pve-cluster/config.db")
    store.save(Change(put=tuple(tree.entries())))
    store.close()


def fleet_of(directory: Path, *names: str) -> Fleet:
    """Return a fleet whose nodes have their root directories in *directory*."""
    entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in names)
    nodes = tuple(DirectoryNode(name, directory / name) for name in names)
    return Fleet(Environment({}, False), "lab", entries, entries, nodes, Policy())
