"""Find the QEMU processes that still wait for a live migration from a node that has died."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.guests import RUNS_WITHOUT_CONF
from pvefleet.model.cluster import Cluster


def waiting_target_findings(cluster: Cluster, lost: str) -> Iterator[Finding]:
    """Yield a finding for each such process of a VM of the node *lost*. It keeps that VM from being failed over.

    Stopping the process loses no data: a migration resumes the VM on its target only after it has moved the
    configuration, so the VM has never run there.
    """
    for vmid, node in cluster.guest_inventory.running_unowned:
        guest = cluster.guests_by_vmid.get(vmid)
        if guest and guest.owner_down and (guest.node, guest.type, guest.known_lock) == (lost, "qemu", "migrate"):
            message = f"a QEMU process on {node} still waits for the interrupted migration of VM {vmid} from {lost}"
            stop = native_step(f"Stop that process on {node}", f"systemctl stop {vmid}.scope", node=node)
            yield RUNS_WITHOUT_CONF.finding(str(vmid), message, fix=(stop,))
