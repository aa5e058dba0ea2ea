"""What a node's boot loader would load: the kernels in /boot, and the boot menu on each EFI system partition (ESP)."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.facts.host.next_boot import kernel_sort_key
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, from_json

KERNEL, INITRD = "vmlinuz-", "initrd.img-"
"""The prefixes of a kernel's two files, which the version follows."""
SECONDS = 20
"""The timeout that all sources of the boot check share."""


@dataclass(frozen=True, slots=True)
class BootMenu:
    """The boot loader's configuration on one ESP, or in /boot.

    Attributes:
        esp: the ESP's UUID; empty for /boot.
        error: why the ESP could not be read. The other fields are then empty.
        entries: the kernel versions in the menu, each with whether its entry loads an initrd.
        default: the kernel that is started without operator input; empty if that cannot be determined.
        images: the size in bytes of each kernel and initrd that the boot loader can read, by file name.
        truncated: the images that are only the beginning of their original in /boot.
    """

    esp: str
    error: str = ""
    entries: Mapping[str, bool] = field(default_factory=dict)
    default: str = ""
    images: Mapping[str, int] = field(default_factory=dict)
    truncated: tuple[str, ...] = ()
    free: int | None = None


@dataclass(frozen=True, slots=True)
class MountedEsp:
    """The ESP at /boot/efi, which holds only GRUB.

    Attributes:
        is_updated: the package that updates GRUB is installed.
        has_stale_fallback: EFI/BOOT, which the firmware may prefer, holds another GRUB that is never updated.
    """

    free: int
    has_loader: bool
    is_updated: bool
    has_stale_fallback: bool = False


@dataclass(frozen=True, slots=True)
class BootFiles:
    """The files that a node needs to boot.

    Attributes:
        images: the size in bytes of each kernel and initrd in /boot, by file name.
        free: the free space in /boot, in bytes.
        modules: the kernel versions whose modules are installed.
        menus: empty if the node has no known boot loader, as in a container.
    """

    images: Mapping[str, int]
    free: int
    modules: tuple[str, ...]
    menus: tuple[BootMenu, ...]
    mounted_esp: MountedEsp | None = None


def exclusive(name: str, command: str) -> str:
    """Return shell text that runs *command* once at a time, so that polls do not pile up stuck processes."""
    return f"flock /run/lock/pvefleet-{name} {command}"


def python_command(module: str) -> str:
    """Return shell text that runs a program of this package on the node."""
    return f"python3 -I -S -c {shlex.quote(python_program(f'{__package__}.{module}'))}"


def _boot_files(data: Any) -> BootFiles:
    mounted = MountedEsp(**data["mounted_esp"]) if "mounted_esp" in data else None
    menus = tuple(map(_menu, data["menus"]))
    return BootFiles(dict(data["images"]), int(data["free"]), tuple(data["modules"]), menus, mounted)


def _menu(data: Any) -> BootMenu:
    if "error" in data:
        return BootMenu(data["name"], data["error"])
    menus, images = data["menus"], dict(data["images"])
    entries, default = _grub(menus.get("grub.cfg", ())) if data["loader"] == "grub" else _systemd_boot(menus, images)
    return BootMenu(data["name"], "", entries, default, images, tuple(data.get("truncated", ())), data.get("free"))


def _entries(lines: Sequence[str]) -> dict[str, bool]:
    kernels = (line.rpartition(f"/{KERNEL}")[2] for line in lines if line.startswith("linux ") and f"/{KERNEL}" in line)
    initrds = [line for line in lines if line.startswith("initrd")]
    return {kernel: any(f"/{INITRD}{kernel} " in f"{line} " for line in initrds) for kernel in kernels}


def _grub(lines: Sequence[str]) -> tuple[dict[str, bool], str]:
    """Return GRUB's entries and its default: the first entry, or the entry that an ID or a title selects."""
    entries = _entries(lines)
    choice = ["0", *(line.partition("=")[2].strip("\"'") for line in lines if line.startswith("set default="))][-1]
    if choice == "0":
        return entries, next(iter(entries), "")
    named = (kernel for kernel in entries if re.search(rf"[- ]{re.escape(kernel)}(-advanced-|$)", choice))
    return entries, next(named, "")


def _systemd_boot(menus: Mapping[str, Sequence[str]], images: Mapping[str, int]) -> tuple[dict[str, bool], str]:
    """Return systemd-boot's entries and its default. It hides an entry whose kernel file is missing."""
    by_file = {
        name: {kernel: initrd for kernel, initrd in _entries(lines).items() if KERNEL + kernel.lower() in images}
        for name, lines in menus.items()
    }
    entries = {kernel: initrd for found in by_file.values() for kernel, initrd in found.items()}
    patterns = [line.partition(" ")[2].lower() for line in menus.get("loader.conf", ()) if line.startswith("default ")]
    pattern = patterns[-1] if patterns else "*"
    matching = [kernel for name, found in by_file.items() if fnmatchcase(name, pattern) for kernel in found]
    return entries, max(matching or entries, key=kernel_sort_key, default="")


_SOURCE = Source("boot-files", exclusive("boot-files", python_command("files_program")), SECONDS)
BOOT_FILES = section_of(_SOURCE, "/boot and the ESPs", lambda text: from_json("boot-files", text, _boot_files))
"""The kernels in /boot, and the boot loader's menus."""
