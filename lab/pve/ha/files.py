"""Access to the HA files in /etc/pve, and the cluster-wide lock that protects changes to them."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from lab.pve import cfs
from lab.pve.cfs import CommandError
from lab.pve.layout import ETC_PVE

from . import section
from .section import Section

Status = dict[str, Any]
LOCK_TRIES = 10
RULE_FLAGS = ("disable",)


def _encoding(name: str, text: str) -> str:
    """Return a file's encoding. Perl writes resources.cfg and groups.cfg as Latin-1 if the text allows it."""
    unencoded = name in ("ha/resources.cfg", "ha/groups.cfg")
    return "latin-1" if unencoded and max(text, default="") <= "\xff" else "utf-8"


class Files:
    """The HA files below `root`. A missing file reads as empty."""

    def __init__(self, root: Path = ETC_PVE) -> None:
        self.root = root

    def text(self, name: str) -> str:
        """Return the text of the file at the relative path *name*."""
        try:
            return cfs.read_once(self.root / name)
        except FileNotFoundError:
            return ""

    def resources(self) -> dict[str, dict[str, str]]:
        """Return the explicitly set options of each HA resource, by service ID."""
        return {
            f"{resource.type}:{resource.id}": dict(resource.options)
            for resource in section.parse(self.text("ha/resources.cfg")).values()
        }

    def rules(self) -> dict[str, Section]:
        """Return the rules, with their comments still encoded."""
        return section.parse(self.text("ha/rules.cfg"))

    def groups(self) -> dict[str, Section]:
        """Return the HA groups."""
        return section.parse(self.text("ha/groups.cfg"))

    def digest(self, name: str) -> str:
        """Return the file's SHA-1 digest, which `--digest` is compared with."""
        text = self.text(name)
        return hashlib.sha1(text.encode(_encoding(name, text)), usedforsecurity=False).hexdigest()

    def write(self, name: str, text: str) -> None:
        """Replace a file, or raise CommandError if it cannot be written."""
        cfs.write(self.root / name, text, _encoding(name, text))

    def write_resources(self, resources: Mapping[str, Mapping[str, str]]) -> None:
        """Write resources.cfg."""
        sections = {}
        for sid, options in resources.items():
            kind, _, vmid = sid.partition(":")
            sections[sid] = Section(kind, vmid, dict(options))
        self.write("ha/resources.cfg", section.text(sections))

    def write_rules(self, rules: Mapping[str, Section]) -> None:
        """Write rules.cfg."""
        self.write("ha/rules.cfg", section.text(rules, flags=RULE_FLAGS))

    def write_groups(self, groups: Mapping[str, Section]) -> None:
        """Write groups.cfg."""
        self.write("ha/groups.cfg", section.text(groups))

    def manager_status(self) -> Status:
        """Return the status that the CRM last wrote."""
        return _decode_status(self.text("ha/manager_status"))

    def write_manager_status(self, status: Status) -> None:
        """Write the CRM's status."""
        self.write("ha/manager_status", _encode_status(status))

    def lrm_status(self, node: str) -> Status | None:
        """Return the status that a node's LRM last wrote, or None if there is none."""
        text = self.text(f"nodes/{node}/lrm_status")
        return _decode_status(text) if text else None

    def write_lrm_status(self, node: str, status: Status) -> None:
        """Write the status of a node's LRM."""
        self.write(f"nodes/{node}/lrm_status", _encode_status(status))

    def commands(self) -> list[str]:
        """Return the queued CRM commands."""
        return self.text("ha/crm_commands").splitlines()

    def queue(self, command: str) -> None:
        """Append a command to the CRM's queue."""
        with self.locked():
            self.write("ha/crm_commands", self.text("ha/crm_commands") + command + "\n")

    def take_commands(self) -> list[str]:
        """Return the queued CRM commands and clear the queue."""
        if not self.text("ha/crm_commands"):
            return []
        with self.locked():
            commands = self.commands()
            self.write("ha/crm_commands", "")
        return commands

    def members(self, local_node: str) -> dict[str, bool]:
        """Map each cluster node to whether it is online in this partition."""
        nodelist = json.loads(self.text(".members") or "{}").get("nodelist") or {}
        return {name: bool(row.get("online")) for name, row in nodelist.items()} or {local_node: True}

    def owner(self, vmid: str) -> tuple[str, str] | None:
        """Return a guest's node and type (`qemu` or `lxc`), or None if the guest does not exist."""
        entry = json.loads(self.text(".vmlist") or "{}").get("ids", {}).get(vmid)
        return (entry["node"], entry["type"]) if entry else None

    def is_quorate(self) -> bool:
        """Check quorum as Proxmox VE does, by the write bit of the `local` symlink."""
        try:
            return bool((self.root / "local").lstat().st_mode & 0o200)
        except OSError:
            return False

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Hold the cluster-wide lock on the HA configuration.

        Raises:
            CommandError: the node has no quorum, or the lock request timed out.
        """
        lock = self.root / "priv/lock/domain-ha"
        for attempt in range(LOCK_TRIES):
            try:
                lock.mkdir()
                break
            except FileExistsError:
                print("trying to acquire cfs lock 'domain-ha' ...", file=sys.stderr)
                os.utime(lock, (0, 0))
                time.sleep(0 if attempt + 1 == LOCK_TRIES else 1)
            except OSError as error:
                reason = "no quorum!" if error.errno == errno.EACCES else error.strerror
                raise CommandError(f"cfs-lock 'domain-ha' error: {reason}") from None
        else:
            raise CommandError("cfs-lock 'domain-ha' error: got lock request timeout", 17)
        try:
            yield
        finally:
            with contextlib.suppress(OSError):
                lock.rmdir()


def _decode_status(text: str) -> Status:
    return dict(json.loads(text)) if text.strip() else {}


def _encode_status(status: Status) -> str:
    return json.dumps(status, separators=(",", ":"))
