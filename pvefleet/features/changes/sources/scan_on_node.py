"""Read the present value of every item of a node. Nothing here touches /etc/pve or another mount, which could hang."""

from __future__ import annotations

import grp
import json
import os
import pwd
import re
import sqlite3
import stat
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

from pvefleet.facts.changes.file_content import COMMAND_LINE, allowed_value, file_value, is_volatile, key_of_file
from pvefleet.facts.changes.items import ItemKind, Key, Value, checksum_of, plain_value
from pvefleet.features.changes.sources.packages_on_node import changed_package_files, installed_packages

Items = Iterator[tuple[Key, Value]]

_TREES = ("/etc", "/root/.ssh", "/var/spool/cron/crontabs", "/usr/local/bin", "/usr/local/sbin", "/var/lib/vz/snippets")
_SINGLE_PATHS = (
    *("/", "/root", "/root/.bashrc", "/root/.profile", "/tmp", "/var", "/var/tmp", "/var/log", "/dev/null"),
    *("/var/lib/pve-cluster", "/var/lib/pve-manager", "/var/lib/corosync", "/var/lib/lxc", "/var/lib/rrdcached"),
    *("/var/log/pve", "/var/log/pve/tasks", "/var/log/pveproxy", "/var/log/corosync", "/var/log/vzdump"),
)
"""Outside /etc, the services of a node depend on these files, and on the permissions of these directories."""
_MAX_FILES, _MAX_READ_BYTES, _MAX_TOTAL_BYTES = 20_000, 1_000_000, 300_000_000
_UNIT_LINK = re.compile(r"/etc/systemd/system/(?:(?P<target>[^/]+\.(?:wants|requires))/)?(?P<unit>[^/]+)")
_DATABASE, _FILE_TYPE = "var/lib/pve-cluster/config.db", 8
_IGNORED_MOUNT = re.compile(
    r"/(?:proc|sys|dev|run|etc/pve|var/lib/(?:lxc|lxcfs|docker|containers)|mnt/vzsnap\d*)(?:/.*)?"
    r"|.*/(?:(?:subvol|basevol|salvage)-\d+-[^/]*|\.zfs/snapshot/.*)"
)
_GUEST_INTERFACE = re.compile(r"lo|(?:tap|veth|fwbr|fwpr|fwln)\w+")
_VLAN_BRIDGE = re.compile(r"\w+v\d+")
"""Proxmox VE creates such a bridge and its port when a guest with a VLAN tag starts."""


def scan(root: Path, known: Mapping[Key, Value]) -> tuple[dict[Key, Value], dict[str, str]]:
    """Return the items below *root*, and for each part that could not be read, the reason.

    A *known* file is not read again if its inode has not changed since.
    """
    parts: dict[str, Callable[[Path], Items]] = {
        "files": partial(_host_files, known=known),
        "/etc/pve": _cluster_files,
        "packages": installed_packages,
        "package files": changed_package_files,
        "kernel": _kernel,
        "mounts": _mounts,
        "interfaces": _interfaces,
    }
    items, unread = dict[Key, Value](), dict[str, str]()
    for part, read in parts.items():
        try:
            items |= dict(read(root))
        except (OSError, ValueError, LookupError, sqlite3.Error, subprocess.SubprocessError) as error:
            unread[part] = str(error)
    return items, unread


def part_of(key: Key) -> str:
    """Return the part of :func:`scan` that reads *key*."""
    if key.is_shared:
        return "/etc/pve"
    return {
        ItemKind.PACKAGE: "packages",
        ItemKind.PACKAGE_FILE: "package files",
        ItemKind.KERNEL: "kernel",
        ItemKind.MOUNT: "mounts",
        ItemKind.INTERFACE: "interfaces",
    }.get(key.kind, "files")


def _host_files(root: Path, known: Mapping[Key, Value]) -> Items:
    # Only a file system on a local device is certain to respond.
    mounts = _mount_table(root)
    foreign = {"/etc/pve", *(path for path, _, kind, _ in mounts if re.match(r"fuse|nfs|cifs|smb|ceph|autofs", kind))}
    pending = [(path, False) for path in _SINGLE_PATHS] + [(path, True) for path in _TREES]
    count = read_bytes = 0
    while pending:
        path, is_recursive = pending.pop()
        if is_volatile(path) or any(f"{path}/".startswith(f"{mount}/") for mount in foreign):
            continue
        if (count := count + 1) > _MAX_FILES:
            raise ValueError(f"/etc has more than {_MAX_FILES} files")
        location = root / path.lstrip("/")
        with suppress(FileNotFoundError, NotADirectoryError):
            status = location.lstat()
            value = known.get(key := Key(ItemKind.FILE, path))
            if value and stat.S_ISREG(status.st_mode) and value.changed_at == status.st_ctime:
                yield key, value
            elif (read_bytes := read_bytes + min(status.st_size, _MAX_READ_BYTES)) <= _MAX_TOTAL_BYTES:
                yield host_item(path, location, status)
            else:
                raise ValueError(f"the files in /etc and /usr/local have more than {_MAX_TOTAL_BYTES // 10**6} MB")
            if is_recursive and stat.S_ISDIR(status.st_mode):
                pending += [(f"{path}/{entry.name}", True) for entry in location.iterdir()]


def host_item(path: str, location: Path, status: os.stat_result) -> tuple[Key, Value]:
    """Return the item for the host's *path*, which is stored at *location*."""
    key, changed_at = Key(ItemKind.FILE, path), status.st_ctime
    if stat.S_ISLNK(status.st_mode):
        target, unit = str(location.readlink()), _UNIT_LINK.fullmatch(path)
        if unit and unit["target"]:
            return Key(ItemKind.UNIT, unit["unit"]), plain_value(["enabled"], changed_at)
        if unit and target == "/dev/null":
            return Key(ItemKind.UNIT, f"{unit['unit']} mask"), plain_value(["masked"], changed_at)
        return key, plain_value([f"link to {target}"], changed_at)
    access = f"{stat.S_IMODE(status.st_mode):04o} {_owner(status.st_uid, status.st_gid)}"
    if not stat.S_ISREG(status.st_mode):
        # Each new entry of a directory changes both times. A change of the permissions leaves the modification time.
        kind = "directory" if stat.S_ISDIR(status.st_mode) else "special file"
        is_access_changed = kind == "directory" and status.st_ctime_ns > status.st_mtime_ns
        return key, Value(checksum_of(kind.encode()), (kind,), access, changed_at if is_access_changed else 0.0)
    with location.open("rb") as file:
        data = file.read(_MAX_READ_BYTES)
    return key, replace(file_value(path, data, access=access, changed_at=changed_at), size=status.st_size)


@cache
def _owner(uid: int, gid: int) -> str:
    user, group = str(uid), str(gid)
    # Other IDs could make the name service ask a directory server.
    with suppress(KeyError):
        user = pwd.getpwuid(uid).pw_name if uid < 1000 else user
    with suppress(KeyError):
        group = grp.getgrgid(gid).gr_name if gid < 1000 else group
    return f"{user}:{group}"


def _cluster_files(root: Path) -> Items:
    """Read /etc/pve from its database, which also works while pmxcfs is hung or stopped."""
    with closing(sqlite3.connect(f"file:{root / _DATABASE}?mode=ro", uri=True, timeout=2)) as database:
        rows = database.execute("SELECT inode, parent, type, name, mtime, data FROM tree WHERE inode != 0").fetchall()
    entries = {inode: (parent, name) for inode, parent, _, name, _, _ in rows}
    for _, parent, kind, name, mtime, data in rows:
        names, directory = [name], parent
        while directory and len(names) < 100:
            directory, directory_name = entries[directory]
            names.append(directory_name)
        path = "/".join(("/etc/pve", *reversed(names)))
        if kind == _FILE_TYPE and not is_volatile(path):
            yield key_of_file(path), file_value(path, bytes(data or b""), changed_at=mtime)


def _kernel(root: Path) -> Items:
    yield Key(ItemKind.KERNEL, "release"), plain_value([(root / "proc/sys/kernel/osrelease").read_text().strip()])
    options = (root / "proc/cmdline").read_text(errors="replace").split()
    chosen = (option for option in options if not option.startswith(("BOOT_IMAGE=", "initrd=")))
    yield COMMAND_LINE, allowed_value(COMMAND_LINE, plain_value(chosen))


def _mount_table(root: Path) -> list[tuple[str, str, str, str]]:
    """Return the path, source, type and ``ro`` or ``rw`` of each mount."""
    rows = (line.split() for line in (root / "proc/mounts").read_text(errors="replace").splitlines())
    return [(path.replace("\\040", " "), source, kind, options[:2]) for source, path, kind, options, *_ in rows]


def _mounts(root: Path) -> Items:
    for path, source, kind, mode in _mount_table(root):
        if not _IGNORED_MOUNT.fullmatch(path):
            key = Key(ItemKind.MOUNT, path)
            yield key, allowed_value(key, plain_value([f"{source} {kind} {mode}"]))


def _interfaces(_root: Path) -> Items:
    output = subprocess.run(("ip", "-json", "address", "show"), capture_output=True, check=True, timeout=3).stdout
    for interface in json.loads(output):
        if _GUEST_INTERFACE.fullmatch(interface["ifname"]):
            continue
        addresses = [entry for entry in interface.get("addr_info", ()) if entry.get("scope") == "global"]
        if not addresses and any(map(_VLAN_BRIDGE.fullmatch, (interface["ifname"], interface.get("master", "")))):
            continue
        lines = sorted(f"{entry['local']}/{entry['prefixlen']}" for entry in addresses if not entry.get("temporary"))
        lines.append(f"mtu {interface['mtu']}")
        if "master" in interface:
            lines.append(f"port of {interface['master']}")
        if "UP" not in interface["flags"]:
            lines.append("administratively down")
        yield Key(ItemKind.INTERFACE, interface["ifname"]), plain_value(lines)
