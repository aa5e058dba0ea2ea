"""A node's root directory with the files that the programs in ``pvefleet.facts.changes`` read."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import time
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from pvefleet.facts.changes import document
from pvefleet.facts.changes.document import NodeChanges
from pvefleet.features.changes.sources import program
from pvefleet.features.changes.sources.section import parse_node_changes

DAY = 86_400


class NodeTree:
    """A freshly installed node. The change times of its files are real, so its clock is the real one."""

    def __init__(self, root: Path, name: str = "pve01", number: int = 1) -> None:
        self.root, self.address = root / name, f"192.0.2.{number}"
        self.cluster_files: dict[str, tuple[str, float]] = {}
        self.packages = {"pve-manager": "9.2.11", "libpve-common-perl": "9.2.0"}
        self.write("/etc/hostname", f"{name}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{self.address} {name}.example.test {name}\n")
        self.write("/etc/network/interfaces", f"iface vmbr0 inet static\n\taddress {self.address}/24\n")
        self.write("/proc/mounts", "/dev/mapper/pve-root / ext4 rw,relatime 0 0\n")
        self.write("/proc/sys/kernel/osrelease", "6.14.8-2-pve\n")
        self.write("/proc/cmdline", "BOOT_IMAGE=/boot/vmlinuz-6.14.8-2-pve ro quiet\n")
        self.write("/var/lib/pvefleet/agent/version", "0.6.0\n")
        self._write_packages()
        self.write_shared("storage.cfg", "dir: local\n\tpath /var/lib/vz\n", age=90 * DAY)

    def path(self, name: str) -> Path:
        return self.root / name.lstrip("/")

    def write(self, name: str, text: str, mode: int = 0o644) -> None:
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        self.path(name).write_text(text)
        self.path(name).chmod(mode)

    def write_shared(self, name: str, text: str | None, *, age: float = 0.0) -> None:
        """Write a file in /etc/pve, or delete it if *text* is None."""
        self.cluster_files.pop(name, None)
        if text is not None:
            self.cluster_files[name] = text, int(time.time() - age)
        database = self.path("/var/lib/pve-cluster/config.db")
        database.parent.mkdir(parents=True, exist_ok=True)
        inodes = {"": 0}
        with closing(sqlite3.connect(database)) as connection, connection:
            connection.execute("DROP TABLE IF EXISTS tree")
            connection.execute("CREATE TABLE tree (inode, parent, version, writer, mtime, type, name, data)")
            for path, (content, mtime) in self.cluster_files.items():
                parent, parts = 0, path.split("/")
                for depth, part in enumerate(parts, 1):
                    prefix = "/".join(parts[:depth])
                    if prefix not in inodes:
                        inodes[prefix] = len(inodes)
                        kind, data = (8, content.encode()) if prefix == path else (4, None)
                        row = inodes[prefix], parent, 1, 1, mtime, kind, part, data
                        connection.execute("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
                    parent = inodes[prefix]

    def upgrade(self, package: str, version: str, at: float) -> None:
        logged = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at))
        self.write("/var/log/dpkg.log", f"{logged} upgrade {package}:all {self.packages[package]} {version}\n")
        self.packages[package] = version
        self._write_packages()

    def _write_packages(self) -> None:
        paragraphs = (
            f"Package: {name}\nStatus: install ok installed\nVersion: {version}\n"
            for name, version in self.packages.items()
        )
        self.write("/var/lib/dpkg/status", "\n".join(paragraphs))

    def record(self, *, is_healthy: bool = True, later: float = 0.0) -> None:
        """Do what the agent does with each recording."""
        with self._interfaces():
            program.record_items(self.root, time.time() + later, is_healthy=is_healthy)

    def output(self, later: float = 0.0) -> str:
        with self._interfaces():
            return document.encode(program.node_report(self.root, time.time() + later))

    def state(self, later: float = 0.0) -> NodeChanges:
        return parse_node_changes(self.output(later))

    def _interfaces(self):
        address = {"local": self.address, "prefixlen": 24, "scope": "global"}
        listing = json.dumps([{"ifname": "vmbr0", "mtu": 1500, "flags": ["UP"], "addr_info": [address]}])
        return patch.object(subprocess, "run", return_value=subprocess.CompletedProcess((), 0, listing.encode()))
