"""The program that reads a node's kernels, its boot loader's menu and its EFI system partitions (ESPs).

It runs on the node as ``python3 -I -S -c TEXT`` and prints one JSON object. It reads the ESPs of
``proxmox-boot-tool`` as block devices. A mount, even a read-only one, would make a concurrent refresh skip the ESP.
"""

from __future__ import annotations

import json
import os
import re
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

_IMAGES = ("vmlinuz-", "initrd.img-")
_ENTRY_BYTES, _DELETED, _LONG_NAME, _VOLUME_LABEL, _DIRECTORY = 32, 0xE5, 0x0F, 0x08, 0x10
_MIN_FAT16_CLUSTERS, _MAX_TABLE_BYTES, _MAX_TEXT_BYTES = 4085, 64 << 20, 4 << 20
_UPDATES_FALLBACK = re.compile(r"^Name: grub2/force_efi_extra_removable\n(?:.+\n)*?Value: true$", re.MULTILINE)


class Entry(NamedTuple):
    """A file or directory in a FAT file system."""

    cluster: int
    size: int
    is_directory: bool


class Fat:
    """A read-only FAT16 or FAT32 file system. Names are in lower case. Damaged structures raise ValueError."""

    def __init__(self, device: BinaryIO) -> None:
        self._device = device
        header = self._read_at(0, 512)
        sector, per_cluster, reserved, tables, root_entries, small_total = struct.unpack_from("<HBHBHH", header, 11)
        (small_table,) = struct.unpack_from("<H", header, 22)
        total, large_table, root_cluster = struct.unpack_from("<II4xI", header, 32)
        table_bytes = (small_table or large_table) * sector
        if header[510:] != b"\x55\xaa" or not per_cluster or not 0 < table_bytes <= _MAX_TABLE_BYTES:
            raise ValueError("not a FAT file system")
        self._cluster_bytes = sector * per_cluster
        self._root_area = (reserved * sector + tables * table_bytes, root_entries * _ENTRY_BYTES)
        self._data = sum(self._root_area)
        self._root = Entry(0 if small_table else root_cluster, 0, True)
        clusters = ((small_total or total) * sector - self._data) // self._cluster_bytes
        if small_table and clusters < _MIN_FAT16_CLUSTERS:
            raise ValueError("FAT12 is not supported")
        table = memoryview(self._read_at(reserved * sector, table_bytes))
        self._table = (table.cast("H") if small_table else table.cast("I"))[: clusters + 2].tolist()

    @property
    def free(self) -> int:
        """The free space in bytes."""
        return int(self._table[2:].count(0) * self._cluster_bytes)

    def listing(self, path: str) -> dict[str, Entry]:
        """Return the entries of the directory *path*; none if it does not exist."""
        entries = dict(self._entries(self._root))
        for name in filter(None, path.split("/")):
            entries = dict(self._entries(entries[name])) if name in entries and entries[name].is_directory else {}
        return entries

    def text(self, file: Entry) -> str:
        """Return the content of a configuration file."""
        return self._content(file)[: file.size].decode("utf-8", "replace")

    def tail(self, file: Entry) -> bytes:
        """Return the part of a file that is in its last cluster."""
        chain = self._chain(file)
        return self._cluster(chain[-1])[: (file.size - 1) % self._cluster_bytes + 1] if chain and file.size else b""

    def _entries(self, directory: Entry) -> Iterator[tuple[str, Entry]]:
        data = self._content(directory) if directory.cluster else self._read_at(*self._root_area)
        long_name = b""
        for offset in range(0, len(data), _ENTRY_BYTES):
            record = data[offset : offset + _ENTRY_BYTES]
            if record[0] == 0:
                return
            if record[0] != _DELETED and record[11] == _LONG_NAME:
                long_name = record[1:11] + record[14:26] + record[28:] + long_name
                continue
            if record[0] not in (_DELETED, ord(".")) and not record[11] & _VOLUME_LABEL:
                short_name = (record[:8].rstrip() + b"." + record[8:11].rstrip()).rstrip(b".").decode("cp437")
                name = long_name.decode("utf-16-le", "replace").partition("\0")[0] or short_name
                high, low, size = struct.unpack_from("<H4xHI", record, 20)
                yield name.lower(), Entry(high << 16 | low, size, bool(record[11] & _DIRECTORY))
            long_name = b""

    def _chain(self, entry: Entry) -> list[int]:
        chain, cluster = [], entry.cluster
        while 2 <= cluster < len(self._table):
            chain.append(cluster)
            if len(chain) > len(self._table):
                raise ValueError("the FAT file system is damaged")
            cluster = self._table[cluster] & 0x0FFFFFFF
        return chain

    def _content(self, entry: Entry) -> bytes:
        return b"".join(map(self._cluster, self._chain(entry)[: _MAX_TEXT_BYTES // self._cluster_bytes]))

    def _cluster(self, number: int) -> bytes:
        return self._read_at(self._data + (number - 2) * self._cluster_bytes, self._cluster_bytes)

    def _read_at(self, offset: int, length: int) -> bytes:
        self._device.seek(offset)
        data = self._device.read(length)
        if len(data) != length:
            raise ValueError("the FAT file system is larger than its partition")
        return data


def menu_lines(text: str) -> list[str]:
    """Return the lines of a boot menu that select kernels, without kernel arguments, which may contain secrets."""
    lines = []
    for words in map(str.split, text.splitlines()):
        if words[:1] in (["linux"], ["linuxefi"]):
            lines.append(" ".join(["linux", *words[1:2]]))
        elif words[:1] in (["initrd"], ["initrdefi"], ["default"]) or "".join(words[:2]).startswith("setdefault="):
            lines.append(" ".join(words))
    return lines


def read_esp(device: Path, boot: Path) -> dict[str, Any]:
    """Return the free space, the kernel images and the boot menus of an ESP."""
    with device.open("rb") as file:
        fat = Fat(file)
        proxmox, grub = fat.listing("efi/proxmox"), fat.listing("grub").get("grub.cfg")
        uses_grub = "grubx64.efi" in proxmox or not (boot.parent / "sys/firmware/efi").is_dir()
        directories = [""] if uses_grub else [f"efi/proxmox/{name}" for name in proxmox]
        images = {
            name: entry
            for directory in directories
            for name, entry in fat.listing(directory).items()
            if name.startswith(_IMAGES)
        }
        if uses_grub:
            menus = {"grub.cfg": grub} if grub else {}
        else:
            menus = fat.listing("loader") | fat.listing("loader/entries")
        return {
            "loader": "grub" if uses_grub else "systemd-boot",
            "free": fat.free,
            "images": {name: entry.size for name, entry in images.items()},
            "truncated": [name for name, entry in images.items() if _is_truncated(fat, entry, boot / name)],
            "menus": {
                name: menu_lines(fat.text(entry)) for name, entry in menus.items() if name.endswith((".cfg", ".conf"))
            },
        }


def _is_truncated(fat: Fat, copy: Entry, original: Path) -> bool:
    """Check that *copy* is only the beginning of *original*, and not an older version of it."""
    if not original.exists() or copy.size >= original.stat().st_size:
        return False
    tail = fat.tail(copy)
    with original.open("rb") as file:
        file.seek(copy.size - len(tail))
        return file.read(len(tail)) == tail


def _esp(root: Path, uuid: str) -> dict[str, Any]:
    device = root / "dev/disk/by-uuid" / uuid
    try:
        return {"name": uuid, **read_esp(device, root / "boot")}
    except FileNotFoundError:
        return {"name": uuid, "error": "no partition has this UUID"}
    except (OSError, ValueError) as error:
        return {"name": uuid, "error": str(error)}


def _free(directory: Path) -> int:
    usage = os.statvfs(directory)
    return usage.f_bfree * usage.f_frsize


def has_stale_fallback(root: Path) -> bool:
    """Check that EFI/BOOT holds another GRUB than the installed one, and that upgrades do not replace it."""
    files = {path: path.relative_to(root).as_posix().lower() for path in (root / "boot/efi").glob("*/*/*")}
    fallback = {path.name.lower(): path for path, name in files.items() if name.startswith("boot/efi/efi/boot/")}
    # With Secure Boot, bootx64.efi is the shim, which starts grubx64.efi.
    loader = fallback.get("grubx64.efi") or fallback.get("bootx64.efi")
    installed = [path for path, name in files.items() if name.endswith("/grubx64.efi") and path != loader]
    if "bootx64.efi" not in fallback or loader is None or not installed:
        return False
    content, debconf = loader.read_bytes(), root / "var/cache/debconf/config.dat"
    if b"grub_" not in content or any(path.read_bytes() == content for path in installed):
        return False
    return not (debconf.exists() and _UPDATES_FALLBACK.search(debconf.read_text(errors="replace")))


def collect(root: Path) -> dict[str, Any]:
    """Return the program's output for the system below *root*."""
    boot, uuids, grub = root / "boot", root / "etc/kernel/proxmox-boot-uuids", root / "boot/grub/grub.cfg"
    images = {file.name: file.stat().st_size for file in boot.glob("*-*") if file.name.startswith(_IMAGES)}
    result: dict[str, Any] = {
        "images": images,
        "free": _free(boot if boot.is_dir() else root),
        "modules": sorted(file.parent.name for file in root.glob("lib/modules/*/modules.dep")),
        "menus": [],
    }
    if listed := uuids.read_text().split() if uuids.exists() else []:
        result["menus"] = [_esp(root, uuid) for uuid in listed]
    elif grub.parent.is_dir() and any(grub.parent.glob("*/normal.mod")):
        lines = menu_lines(grub.read_text(errors="replace")) if grub.exists() else []
        result["menus"] = [{"name": "", "loader": "grub", "images": images, "menus": {"grub.cfg": lines}}]
        if (root / "sys/firmware/efi").is_dir() and os.path.ismount(boot / "efi"):
            result["mounted_esp"] = {
                "free": _free(boot / "efi"),
                "has_loader": any(file.suffix.lower() == ".efi" for file in (boot / "efi").rglob("*")),
                "is_updated": any(root.glob("usr/share/doc/grub-efi-a??64")),
                "has_stale_fallback": has_stale_fallback(root),
            }
    return result


if __name__ == "__main__":
    with open(1, "w", encoding="ascii", closefd=False) as output:
        json.dump(collect(Path("/")), output)
