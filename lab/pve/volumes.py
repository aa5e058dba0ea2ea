"""Name new volumes: `local:100/vm-100-disk-0.raw` on a file-based storage, otherwise `zfs:vm-100-disk-0`."""

from __future__ import annotations

import re
from pathlib import Path

from .layout import ETC_PVE
from .storage import FILE_BASED

_NEW_DISK = re.compile(r"([a-zA-Z][\w-]*):(\d+(?:\.\d+)?)((?:,[^,]+)*)")
_CLOUDINIT = re.compile(r"([a-zA-Z][\w-]*):cloudinit")
_CLOUDINIT_BYTES = 4 << 20
_SECTION = re.compile(r"^(\w+):\s*(\S+)\s*$", re.MULTILINE)


def allocate(
    value: str, vmid: int, number: int, *, container: bool, storage_cfg: Path = ETC_PVE / "storage.cfg"
) -> str:
    """Return the configuration value for a new disk such as `local-zfs:8,ssd=1`, whose size is in GiB.

    Args:
        value: the option's value. A value that already names a volume is returned unchanged.
        vmid: the guest's VMID.
        number: the disk number in the volume's name, counted from 0.
        container: whether the guest is a container.
        storage_cfg: the file that defines the type of each storage.
    """
    types = {name: kind for kind, name in _SECTION.findall(storage_cfg.read_text())}
    cloudinit = _CLOUDINIT.fullmatch(value)
    if cloudinit and not container:
        file_based = types.get(cloudinit[1]) in FILE_BASED
        name = f"{vmid}/vm-{vmid}-cloudinit.qcow2" if file_based else f"vm-{vmid}-cloudinit"
        return f"{cloudinit[1]}:{name},media=cdrom"
    match = _NEW_DISK.fullmatch(value)
    if match is None:
        return value
    storage, size, rest = match.groups()
    options = [option for option in rest.split(",") if option and not option.startswith("format=")]
    form = next((option[7:] for option in rest.split(",") if option.startswith("format=")), "raw")
    if types.get(storage) not in FILE_BASED:
        volume = f"{'subvol' if container and types.get(storage) == 'zfspool' else 'vm'}-{vmid}-disk-{number}"
    elif container and float(size) == 0:
        volume = f"{vmid}/subvol-{vmid}-disk-{number}.subvol"
    else:
        volume = f"{vmid}/vm-{vmid}-disk-{number}.{form}"
    size_text = f"{float(size):g}G" if float(size) else "0T"
    return ",".join([f"{storage}:{volume}", *options, f"size={size_text}"])


def size(value: str) -> int:
    """Return the size in bytes that a new disk's option requests, or the size of a cloud-init image if it has none."""
    match = _NEW_DISK.fullmatch(value)
    return int(float(match[2]) * (1 << 30)) if match else _CLOUDINIT_BYTES
