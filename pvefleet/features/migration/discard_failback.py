"""``guest.failback --discard``: leave the guests of a failover on their new nodes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pvefleet.core.advice import suggest
from pvefleet.core.errors import Refused
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import NothingToDo, Procedure, Traits
from pvefleet.features.guests.listing import selected_vmids
from pvefleet.features.guests.owed_steps import forget_failover_step
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests import owed


@dataclass(frozen=True, slots=True)
class Premise:
    """The guests whose failover is forgotten, and the *node* that writes to /etc/pve."""

    node: str
    vmids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DiscardFailback(Procedure[Premise]):
    """Forget that the selected guests came from the node *to*. Their replication jobs stay as they are."""

    name = "guest.failback --discard"
    traits = Traits(members_only=True, next_task="cluster.status")

    to: str
    guests: str

    @property
    def summary(self) -> str:
        return f"discard the failback to {self.to}"

    def premise(self, cluster: Cluster) -> Premise:
        inventory, status = cluster.guest_inventory, suggest(TaskCall("cluster.status"))
        if not owed.recorded_starts(cluster).is_read or not inventory.known:
            raise Refused("no node returned the guests with their recorded failovers", hint=status)
        chosen = selected_vmids(cluster, self.guests)
        homes = owed.owed_failbacks(cluster)
        vmids = tuple(vmid for vmid in chosen if homes.get(vmid) == self.to)
        if not vmids:
            raise NothingToDo(f"no failover from {self.to} is recorded for the selected guests")
        node = next(
            (node.name for node in cluster.quorate_nodes if is_pmxcfs_writable(cluster, node=node.name).met), ""
        )
        if not node:
            raise Refused("/etc/pve is not writable on any node", hint=status)
        return Premise(node, vmids)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        lines = [f"not moved back, and no longer reported: {format_vmids(premise.vmids)}"]
        if stopped := [vmid for vmid in premise.vmids if vmid in owed.owed_starts(cluster).or_else(())]:
            lines.append(f"the pending start is discarded too: {format_vmids(stopped)}")
        if restored := [vmid for vmid in premise.vmids if owed.left_volumes(cluster, vmid, self.to)]:
            lines.append(f"guest.salvage no longer finds the old disks on {self.to}: {format_vmids(restored)}")
        return tuple(lines)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        yield Lane((forget_failover_step(premise.node, premise.vmids, id="forget"),))
