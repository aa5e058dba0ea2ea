"""The LVM part of ``guest.salvage``. A logical volume is named by its path, ``/dev/GROUP/NAME``."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import count

from parsers.storage_cfg import Storage
from pvefleet.core.storage.naming import base_name
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, unmet


def new_paths(disk: str, storage: Storage, existing: Collection[str], time: int) -> dict[str, str]:
    """Return the new path of *disk* and of each of its snapshots, by the present path. *time* is that of their data.

    Proxmox VE finds snapshots by name, and would delete them together with the next disk of that name.
    """
    names = (disk, *sorted(name for name in existing if name.startswith(f"snap_{disk}_")))
    # Once a snapshot has saved the disk under its present name, the time of the failure would stand for its old name.
    prefixes = (f"salvage-{number}-" for number in count(time + (f"salvage-{time + 1}-{disk}" in existing)))
    prefix = next(prefix for prefix in prefixes if all(prefix + name not in existing for name in names))
    group = f"/dev/{storage.get('vgname')}"
    return {f"{group}/{name}": f"{group}/{prefix}{name}" for name in names}


def check_paths(
    cluster: Cluster, node: str, *, present: Iterable[tuple[str, str]] = (), absent: Iterable[tuple[str, str]] = ()
) -> Verdict:
    """Check which logical volumes exist on *node*. Each is given as its storage and its path."""
    for should_exist, volumes in ((True, present), (False, absent)):
        for storage, path in volumes:
            names = cluster.node(node).volumes_on(storage).value
            if (base_name(path) in names) != should_exist:
                return unmet(f"logical volume {path} {'does not exist' if should_exist else 'exists'} on {node}")
    return MET
