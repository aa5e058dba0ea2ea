"""Which native program lists the volumes of each storage type. The shell scripts that run on a node get this table."""

from __future__ import annotations

from pvefleet.core.storage.types import Backend, known_types

_LISTERS = {
    Backend.FILES: "files",
    Backend.BTRFS: "subvolumes",
    Backend.LVM: "lvs",
    Backend.LVM_THIN: "lvs",
    Backend.RBD: "rbd",
    Backend.ZFS: "zfs",
    Backend.LUNS: "none",
    Backend.NO_DISKS: "none",
}
"""A storage with the lister ``none`` has no volumes that Proxmox VE creates. Other backends have no lister."""


def awk_listers() -> str:
    """Return the start of an awk program that defines the array ``lister``, whose keys are storage types.

    The value is empty for a type whose volumes only Proxmox VE can list.
    """
    listers = {name: _LISTERS.get(storage_type.backend) for name, storage_type in known_types().items()}
    assignments = "; ".join(f'lister["{name}"] = "{lister}"' for name, lister in listers.items() if lister)
    return f"BEGIN {{ {assignments} }}"
