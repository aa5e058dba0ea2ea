"""State which hardware settings of a moving VM were not checked on its target node.

These are notes rather than doubts of a ``Fit``: repeating the command would not resolve them, and a doubt refuses the
plan until the operator accepts it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import HOST_TUNING_NOT_CHECKED
from pvefleet.core.formatting import listed
from pvefleet.features.guests.needs import Needs
from pvefleet.features.guests.placement.node_fit import needs_of
from pvefleet.model.cluster import Cluster


def host_tuning_findings(cluster: Cluster, targets: Mapping[int, str]) -> Iterator[Finding]:
    """Yield a note for each node that receives a VM with such settings. *targets* has each moving guest's node."""
    by_node: dict[str, list[Needs]] = defaultdict(list)
    for guest in cluster.guests:
        if targets.get(guest.vmid) and isinstance(needs := needs_of(cluster, guest), Needs) and needs.host_tuning:
            by_node[targets[guest.vmid]].append(needs)
    for node, vms in sorted(by_node.items()):
        vmids = [vm.vmid for vm in vms]
        message = f"it was not checked whether {node} supports the CPU and memory settings of VM {listed(vmids)}"
        evidence = [f"VM {vm.vmid} has {'; '.join(vm.host_tuning)}" for vm in vms]
        yield HOST_TUNING_NOT_CHECKED.finding(node, message, evidence, affected=vmids)
