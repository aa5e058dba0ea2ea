"""The storages and guests of a node with its own kernel."""

from __future__ import annotations

from lab.errors import LabError
from lab.machine import Machine

_STORAGE_CFG = """\
dir: local
\tpath /var/lib/vz
\tcontent iso,vztmpl,backup,import

lvmthin: local-lvm
\tthinpool data
\tvgname pve
\tcontent rootdir,images

btrfs: local-btrfs
\tpath /mnt/btrfs
\tcontent rootdir,images
\tis_mountpoint 1

nfs: nas
\texport /export
\tpath /mnt/pve/nas
\tserver 10.79.0.9
\tcontent backup,images

"""
_TEMPLATE = "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"
_VM_OPTIONS = ("--memory", "64", "--ostype", "l26")
_CT_OPTIONS = ("--memory", "64", "--unprivileged", "1")
_RUNNING = ("--onboot", "1", "--start", "1")
_COMMANDS = (
    ("lvcreate", "--type", "thin-pool", "--name", "data", "--size", "256M", "--poolmetadatasize", "4M", "pve"),
    ("pvesm", "status"),
    ("qm", "create", "100", "--name", "web01", *_VM_OPTIONS, "--scsi0", "local-lvm:1", *_RUNNING),
    ("pct", "create", "101", _TEMPLATE, "--hostname", "db01", *_CT_OPTIONS, "--rootfs", "local-lvm:1", *_RUNNING),
    ("qm", "create", "102", "--name", "mail01", *_VM_OPTIONS, "--scsi0", "local-btrfs:1"),
    ("pct", "create", "103", _TEMPLATE, "--hostname", "dns01", *_CT_OPTIONS, "--rootfs", "local-btrfs:0"),
    ("qm", "create", "104", "--name", "files01", *_VM_OPTIONS, "--scsi0", "nas:1", *_RUNNING),
    ("sync",),
)


def create(machine: Machine) -> None:
    """Create the thin pool, the storages and the guests.

    Raises:
        LabError: a command failed.
    """
    _run(machine, ("tee", "/etc/pve/storage.cfg"), _STORAGE_CFG)
    for argv in _COMMANDS:
        _run(machine, argv)


def _run(machine: Machine, argv: tuple[str, ...], stdin: str = "") -> None:
    result = machine.run(argv, timeout=120, stdin=stdin.encode())
    if result.returncode != 0:
        stderr = result.stderr.decode(errors="replace").strip()
        raise LabError(f"{' '.join(argv)} failed on {machine.spec.name}: {stderr}")
