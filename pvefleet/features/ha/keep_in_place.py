"""Before HA is armed, keep the guests where they are whose migration would overwrite unreplicated data.

Turning off a resource's failback keeps its HA protection. If HA could still migrate the guest, as for a strict rule,
the load balancer or a group of Proxmox VE 8, the resource is set to ``ignored``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, suggest
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.commands import Command
from pvefleet.engine.consequences import Consequences, ResourceUpdate, with_resources
from pvefleet.engine.steps import ActionStep, Step
from pvefleet.engine.targets import resource_targets
from pvefleet.features.ha.disarm_steps import armed_model
from pvefleet.features.ha.resource_steps import IGNORED
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.possible_moves import moves_when_armed
from pvefleet.model.ha.state import HaModel
from pvefleet.model.replicas import unsalvaged
from pvefleet.model.verdict import MET, Verdict, unmet

_TIMEOUT = 30.0


@dataclass(frozen=True, slots=True)
class KeptGuest:
    """An HA resource that must not migrate to *data_node*. Unless it *is_ignored*, only its failback is turned off."""

    sid: str
    data_node: str
    is_ignored: bool

    @property
    def vmid(self) -> int:
        """The guest's VMID."""
        return int(self.sid.partition(":")[2])

    @property
    def update(self) -> ResourceUpdate:
        """The change of the resource."""
        return ResourceUpdate(self.sid, IGNORED) if self.is_ignored else ResourceUpdate(self.sid, failback=False)

    @property
    def explanation(self) -> str:
        """A clause that says why the guest stays where it is, and how."""
        method = "HA ignores it" if self.is_ignored else "its failback is off"
        return f"{self.sid} stays on its node to protect its unreplicated data on {self.data_node}: {method}"


def guests_to_keep(cluster: Cluster) -> tuple[KeptGuest, ...]:
    """Return the resources that an armed HA may migrate over their unreplicated data."""
    ha = armed_model(cluster.ha)
    endangered = _endangered(cluster, ha)
    remaining = endangered
    if endangered and ha.all_support_rules:
        remaining = _endangered(
            cluster, with_resources(ha, (ResourceUpdate(sid, failback=False) for sid in endangered))
        )
    return tuple(KeptGuest(sid, node, is_ignored=sid in remaining) for sid, node in sorted(endangered.items()))


def _endangered(cluster: Cluster, ha: HaModel) -> dict[str, str]:
    """Map each resource that HA may migrate over its unreplicated data to the node that has the data."""
    sids = {resource.vmid: sid for sid, resource in ha.resources.value.items()}
    moves = sorted({(move.vmid, move.node) for move in moves_when_armed(ha)})
    return {sids[vmid]: node for vmid, node in moves if unsalvaged.data_at_stake(cluster, vmid, node)}


def ignored_sids(guests: Sequence[KeptGuest]) -> tuple[str, ...]:
    """Return the resources that HA ignores from now on."""
    return tuple(guest.sid for guest in guests if guest.is_ignored)


def keep_steps(guests: Sequence[KeptGuest], *, through: str) -> Iterator[Step]:
    """Yield the steps that keep *guests* on their nodes. ``ha-manager set`` also works while HA is disarmed."""
    for guest in guests:
        option = ("--state", IGNORED) if guest.is_ignored else ("--failback", "0")
        yield ActionStep(
            id=f"keep/{guest.sid}",
            title=f"set {guest.sid} to ignored" if guest.is_ignored else f"turn off the failback of {guest.sid}",
            gate=(partial(cluster_health.is_pmxcfs_writable, node=through),),
            act=(Command(through, ("ha-manager", "set", guest.sid, *option), _TIMEOUT),),
            targets=resource_targets((guest.sid,)),
            consequences=Consequences(resources=(guest.update,)),
            done=(partial(is_kept_in_place, guest=guest),),
            timeout=_TIMEOUT,
            atomic=True,
        )


def is_kept_in_place(cluster: Cluster, *, guest: KeptGuest) -> Verdict:
    """Check that the resource has the setting that keeps it on its node, or has been removed from HA."""
    resources = cluster.ha.resources.value
    resource = resources.get(guest.sid)
    if resource is None:
        return MET
    if guest.is_ignored:
        return MET if resource.state == IGNORED else unmet(f"HA still manages {guest.sid}")
    return MET if resource.failback is False else unmet(f"the failback of {guest.sid} is still on")


def advice(guests: Sequence[KeptGuest]) -> Iterator[NextStep]:
    """Yield how to restore the settings of the kept guests. The status then leads to the salvage."""
    for guest in guests:
        restore = TaskCall("ha.set", guest.vmid, "--failback", "yes")
        if guest.is_ignored:
            restore = TaskCall("ha.enable", guest.vmid)
        yield pvefleet_step(f"{guest.explanation}. After guest.salvage {guest.data_node}, run", restore)
    if guests:
        yield suggest(TaskCall("cluster.status"))
