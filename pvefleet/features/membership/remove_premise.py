"""The facts on which the plan of ``cluster.remove`` depends."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from pvefleet.core.advice import Fix, manual_step, pvefleet_step, remark
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.features.membership.delnode import LeavingNode
from pvefleet.features.membership.remove_drain import JobGroup
from pvefleet.features.replication.steps import OldJob


@dataclass(frozen=True, slots=True)
class RemovePremise:
    """The facts on which the plan of a removal depends.

    Attributes:
        leaving: the nodes to remove, in order.
        addresses: the address of each of those nodes, by name.
        away: the other nodes in the nodelist that are offline.
        is_member: whether the node is a member and must therefore be shut down first.
        device: the QNetd server of the QDevice to remove; empty if there is no QDevice, or if it is kept.
        timeout: seconds to wait for quorum and a writable /etc/pve.
        emptied: the plan for draining the node; None if no drain was requested.
        jobs: the replication jobs of the drained guests, some of which will then target the node. Each group is deleted
            in one step.
        in_maintenance: whether the node is already in HA maintenance mode, which must be disabled while HA still knows
            the node.
        incoming_jobs: the replication jobs that already target the drained node. Their replicas are kept.
    """

    leaving: tuple[LeavingNode, ...]
    addresses: Mapping[str, str]
    away: tuple[str, ...]
    is_member: bool = field(metadata=stored_as("runs"))
    device: str
    timeout: float = field(metadata=stored_as("within"))
    emptied: DrainPlan | None = None
    jobs: tuple[JobGroup, ...] = field(default=(), compare=False)
    in_maintenance: bool = field(default=False, metadata=stored_as("rests"))
    incoming_jobs: tuple[OldJob, ...] = ()


def deferred_qdevice_note(premise: RemovePremise) -> Fix:
    """Return the advice for a QDevice that must be removed, but cannot be while other nodes are offline."""
    if premise.is_member or not premise.device or not premise.away:
        return ()
    offline = ", ".join(premise.away)
    return (
        remark("The QDevice is still set up for the previous number of nodes"),
        manual_step(f"Bring {offline} back online"),
        pvefleet_step("Then remove the QDevice", TaskCall("cluster.qdevice-remove")),
    )
