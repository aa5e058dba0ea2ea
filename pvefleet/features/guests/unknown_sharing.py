"""The doubt about guests with a disk on a third-party storage that may be shared or local.

Such a disk does not count as local, so the checks of HA and replication pass over it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.formatting import named
from pvefleet.core.storage.types import is_sharing_unknown
from pvefleet.model.replicas.jobs import ReplicationView
from pvefleet.model.replicas.volumes import disk_volumes


def unknown_sharing_findings(view: ReplicationView, vmids: Iterable[int], kind: Kind) -> Iterator[Finding]:
    """Yield a finding of this *kind* for each storage of unknown sharing that has a disk of the guests *vmids*."""
    unknown = sorted(name for name, storage in view.storages.or_else({}).items() if is_sharing_unknown(storage))
    configs = {vmid: view.configs[vmid] for vmid in vmids if vmid in view.configs} if unknown else {}
    used = {vmid: {volume.partition(":")[0] for volume in disk_volumes(conf)} for vmid, conf in configs.items()}
    for name in unknown:
        if users := sorted(vmid for vmid in used if name in used[vmid]):
            guests = named([f"guest {vmid}" for vmid in users], "guest")
            message = f"it is unknown whether third-party storage {name}, which has disks of {guests}, is shared"
            yield kind.finding(name, message, affected=users, node=view.node_of(users[0]))
