"""The directory that a script sees as /etc/pve. It is written from the World, and its changes are read back."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.in_memory import invariants
from tests.support.in_memory.programs import corosync
from tests.support.in_memory.state.guests import CONFIG_DIRECTORIES, Place

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

_GUEST_CONFIG = re.compile(r"nodes/([^/]+)/(qemu-server|lxc)/(\d+)\.conf")


class EtcPve:
    """One directory that shows the copy of whichever node runs a script. The locks exist only in this directory."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.path = stage, stage.root / "pve"
        self.locks = self.path / "priv" / "lock"
        self._shown: dict[str, str] = {}
        self._node_directories: set[str] = set()
        self._was_writable = True
        for directory in (self.locks, self.path / "ha", self.path / "firewall", self.path / "nodes"):
            directory.mkdir(parents=True)

    def show(self, name: str) -> None:
        """Write the files that differ from the node's copy."""
        world, files = self.stage.world, self._files_of(name)
        for node in {*world.nodes, *world.removed_nodes} - self._node_directories:
            for directory in CONFIG_DIRECTORIES.values():
                (self.path / "nodes" / node / directory).mkdir(parents=True, exist_ok=True)
            self._node_directories.add(node)
        for path in self._shown.keys() - files.keys():
            (self.path / path).unlink(missing_ok=True)
        for path, text in files.items() - self._shown.items():
            (self.path / path).parent.mkdir(parents=True, exist_ok=True)
            (self.path / path).write_text(text)
        self._shown, self._was_writable = files, world.is_writable(name)

    def _files_of(self, name: str) -> dict[str, str]:
        world, copy = self.stage.world, self.stage.world.copy_of(name)
        files = {
            ".members": world._members(world[name])[1],
            "ha/resources.cfg": world.ha.resources,
            "ha/rules.cfg": world.ha.rules or "",
            "ha/groups.cfg": world.ha.groups or "",
            "ha/manager_status": json.dumps(world.ha.manager),
            "replication.cfg": world.cfg or "",
            **({"corosync.conf": text} if (text := world.shared_conf(name)) else {}),
        }
        confs = {f"nodes/{n}/{CONFIG_DIRECTORIES[kind]}/{vmid}.conf": t for (n, kind, vmid), t in copy.confs.items()}
        return files | confs | copy.files

    def read_back(self, name: str) -> None:
        """Apply what a script on the node has changed since :meth:`show`."""
        world, copy, files = self.stage.world, self.stage.world.copy_of(name), self._read_directory()
        world.removed_nodes[:] = [node for node in world.removed_nodes if (self.path / "nodes" / node).exists()]
        changes = {path: files.get(path) for path, _ in files.items() ^ self._shown.items()}
        invariants.check_write(self.stage, name, changes, is_writable=self._was_writable)
        self._shown = files
        removed: list[tuple[Place, str]] = []
        added: list[Place] = []
        for path, text in sorted(changes.items()):
            if match := _GUEST_CONFIG.fullmatch(path):
                place = (match[1], "lxc" if match[2] == "lxc" else "qemu", int(match[3]))
                if text is None:
                    removed.append((place, copy.confs.pop(place, "")))
                else:
                    copy.confs[place] = text
                    added.append(place)
            elif path == "corosync.conf":
                corosync.publish_conf(self.stage, name, text or "")
            elif path == "ha/resources.cfg":
                world.ha.resources = text or ""
            elif path == "replication.cfg":
                world.cfg = text
            elif text is None:
                copy.files.pop(path, None)
            else:
                copy.files[path] = text
        invariants.check_configs(self.stage, copy, removed, added)
        for _, _, vmid in (*dict(removed), *added):
            world.update_guest_lists(vmid)

    def _read_directory(self) -> dict[str, str]:
        files, start = {}, len(str(self.path)) + 1
        for directory, subdirectories, names in os.walk(self.path):
            subdirectories[:] = [subdirectory for subdirectory in subdirectories if subdirectory != "lock"]
            files |= {str(path := Path(directory, name))[start:]: path.read_text() for name in names}
        return files
