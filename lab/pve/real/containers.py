"""Format, check and mount the volumes of a container."""

from __future__ import annotations

import ctypes
import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from lab.pve import storage
from lab.pve.cfs import CommandError

from .commands import output

MOUNTS = Path("/run/pvelab/lxc/mounts")
"""Each volume is mounted in a directory below this one, named like its option. Only the container sees the mounts."""
_CLONE_NEWNS = 0x20000


def format_volume(volume: storage.Volume) -> None:
    """Create the file system on a new volume, unless it is a subvolume."""
    if not volume.is_file_system:
        # Without Proxmox's option `-O mmp`, which delays each mount by 11 s or more.
        output("mkfs.ext4", "-q", str(volume.path))


def check_volume(volid: str) -> None:
    """Check and repair the file system of a volume.

    Raises:
        CommandError: the volume is a subvolume, or fsck has found errors, even if it has repaired them.
    """
    volume = storage.volume(volid)
    if volume.is_file_system:
        raise CommandError(f"unable to run fsck for '{volid}' (format == subvol)")
    volume.storage.backend.activate(volume)
    argv = ["fsck", "-a", "-l", str(volume.path)]
    if code := subprocess.run(argv, check=False).returncode:
        raise CommandError(f"command '{' '.join(argv)}' failed: exit code {code}", code)


def activate_volumes(options: dict[str, str]) -> list[str]:
    """Activate a container's volumes, and return each as `OPTION=PATH`."""
    sources = {key: value.partition(",")[0] for key, value in options.items() if re.fullmatch(r"rootfs|mp\d+", key)}
    volumes = {key: storage.volume(source) for key, source in sources.items() if not source.startswith("/")}
    for volume in volumes.values():
        volume.storage.backend.activate(volume)
    return [f"{key}={volume.path}" for key, volume in volumes.items()]


def mount_volumes(volumes: Sequence[str]) -> None:
    """Mount the result of :func:`activate_volumes` in a new mount namespace, which ends with this process."""
    if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    subprocess.run(["mount", "--make-rslave", "/"], check=True)
    for volume in volumes:
        key, _, path = volume.partition("=")
        bind = ["--bind"] if Path(path).is_dir() else []
        subprocess.run(["mount", "--mkdir", *bind, path, str(MOUNTS / key)], check=True)
