"""Name, list, write and read backups on a file-based storage or an emulated Proxmox Backup Server.

An archive has the same name and compression as a real one, but holds two JSON lines instead of a VMA or tar stream: the
configuration, and then the disks. They are compressed separately, so that a truncated archive still has a readable
configuration, as a large real archive does.
"""

from __future__ import annotations

import json
import os
import re
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import backup_server, storage
from .cfs import CommandError
from .layout import node_name
from .storage import Storage

Item = dict[str, Any]
"""One backup, as the API lists it."""
Disks = list[tuple[str, str, str]]
"""The option of a disk, the name of a file on it (``.`` for the whole disk), and its content in hexadecimal."""

COMPRESSORS = {"zst": "zstd", "gz": "gzip"}
_ARCHIVE = re.compile(r".+\.((?:vma|tar)(?:\.(?:zst|gz|lzo))?)")
_NAMED = re.compile(r"vzdump-(qemu|lxc)-(\d+)-(.+?)\.(?:vma|tar).*")
_STAMP = "%Y_%m_%d-%H_%M_%S"
_PADDING_BYTES = 4096


@dataclass(frozen=True, slots=True)
class Content:
    """The readable content of an archive. *config* is None if even the configuration is unreadable."""

    config: str | None
    firewall: str | None
    disks: Disks
    error: str


def active_storage(name: str) -> Storage:
    """Return a storage that this node can use.

    Raises:
        CommandError: it does not exist, is disabled, or is offline.
    """
    target = storage.read().get(name)
    if target is None:
        raise CommandError(f"storage '{name}' does not exist")
    if "disable" in target.options:
        raise CommandError(f"storage '{name}' is disabled")
    if not target.is_on(node_name()):
        raise CommandError(f"storage '{name}' is not available on node '{node_name()}'")
    if error := activation_error(target):
        raise CommandError(error)
    return target


def activation_error(target: Storage) -> str:
    """Return why an enabled storage is inactive. A server in the domain ``.invalid`` is offline."""
    if target.type == "pbs":
        return backup_server.connection_error(target)
    if target.options.get("server", "").endswith(".invalid"):
        return f"storage '{target.name}' is not online"
    return ""


def has_content(target: Storage, content: str) -> bool:
    """Return whether a storage may hold *content*, such as ``backup``. The lab allows anything if it is not set."""
    default = "backup" if target.type == "pbs" else content
    return content in target.options.get("content", default).split(",")


def file_name(guest_type: str, vmid: int, extension: str) -> str:
    """Return the name of an archive that is made now."""
    archive_format = "vma" if guest_type == "qemu" else "tar"
    return f"vzdump-{guest_type}-{vmid}-{time.strftime(_STAMP)}.{archive_format}.{extension}".rstrip(".")


def write(file: Path, config: str, firewall: str | None, disks: Disks) -> None:
    """Write an archive, with the compression that its name implies."""
    import subprocess

    parts = ({"config": config, "firewall": firewall}, {"disks": disks, "padding": os.urandom(_PADDING_BYTES).hex()})
    lines = [f"{json.dumps(part)}\n".encode() for part in parts]
    if program := COMPRESSORS.get(file.suffix[1:]):
        lines = [subprocess.run([program, "-c"], input=line, capture_output=True, check=True).stdout for line in lines]
    file.parent.mkdir(parents=True, exist_ok=True)
    partial = file.with_suffix(".dat")
    partial.write_bytes(b"".join(lines))
    partial.rename(file)


def locate(archive: str) -> Path:
    """Return the file of *archive*, which is a volume ID or a path.

    Raises:
        CommandError: the file does not exist, or the backup server refuses to read it.
    """
    if archive.startswith("/"):
        file = Path(archive)
    elif (source := active_storage(archive.partition(":")[0])).type == "pbs":
        return backup_server.readable_archive(source, archive.partition(":")[2])
    else:
        file = storage.volume(archive).path
    if not file.is_file():
        raise CommandError(f"volume '{archive}' does not exist", 2)
    return file


def read(file: Path) -> Content:
    """Read as much of an archive as is intact."""
    import subprocess

    if program := COMPRESSORS.get(file.suffix[1:]):
        result = subprocess.run([program, "-q", "-d", "-c", str(file)], capture_output=True, check=False)
        data, error = result.stdout, result.stderr.decode().strip("\n") if result.returncode else ""
    else:
        data, error = file.read_bytes(), ""
    parts: Item = {}
    try:
        for line in data.splitlines()[:2]:
            parts |= json.loads(line)
    except ValueError:
        pass
    if "disks" not in parts:
        error = error or "vma: restore failed - short vma extent (979200 < 3801600)"
    return Content(parts.get("config"), parts.get("firewall"), parts.get("disks", []), error)


def configuration(archive: str) -> str:
    """Return the guest configuration in an archive.

    Raises:
        CommandError: it cannot be read.
    """
    file = locate(archive)
    content = read(file)
    if content.config is not None:
        return content.config
    if "vzdump-lxc-" in file.name:
        raise CommandError("ERROR: archive contains no configuration file", 10)
    raise CommandError(f"Failed to extract config from VMA archive: {content.error}\n", 1)


def listing(name: str, vmid: str = "") -> list[Item]:
    """Return the backups on a storage. If *vmid* is not empty, return only that guest's backups."""
    source = active_storage(name)
    if not has_content(source, "backup"):
        return []
    if source.type == "pbs":
        items = backup_server.listing(source, vmid)
    else:
        files = storage.Volume(source, "backup/x").path.parent.glob("*") if source.type in storage.FILE_BASED else ()
        items = [_item(name, file, match[1]) for file in files if (match := _ARCHIVE.fullmatch(file.name))]
    return sorted((item for item in items if vmid in ("", str(item.get("vmid")))), key=lambda item: item["volid"])


def _item(storage_name: str, file: Path, archive_format: str) -> Item:
    status, named = file.stat(), _NAMED.fullmatch(file.name)
    item: Item = {"content": "backup", "format": archive_format, "volid": f"{storage_name}:backup/{file.name}"}
    item |= {"ctime": int(status.st_ctime), "size": status.st_size, "subtype": "unknown"}
    if named:
        item |= {"subtype": named[1], "vmid": int(named[2])}
        if re.fullmatch(r"\d{4}_\d\d_\d\d-\d\d_\d\d_\d\d", named[3]):
            year, month, day, hour, minute, second = map(int, re.split("[_-]", named[3]))
            item["ctime"] = int(time.mktime((year, month, day, hour, minute, second, 0, 0, -1)))
    if (notes := Path(f"{file}.notes")).exists():
        item["notes"] = notes.read_text().partition("\n")[0]
    if Path(f"{file}.protected").exists():
        item["protected"] = 1
    return item


def table(items: list[Item]) -> str:
    """Return the output of `pvesm list` for backups or disk volumes."""
    width = max((len(item["volid"]) for item in items), default=0)
    digits = max((len(str(item["size"])) for item in items), default=1)
    rows = [("Volid", "Format", "Type", "Size", "VMID")]
    rows += [
        (item["volid"], item["format"], item["content"], str(item["size"]), str(item.get("vmid", "")))
        for item in sorted(items, key=lambda item: "vmid" not in item)
    ]
    lines = (f"{row[0]:<{width}} {row[1]:<7} {row[2]:<9} {row[3]:>{digits}} {row[4]}" for row in rows)
    return "".join(f"{line.rstrip()}\n" for line in lines)
