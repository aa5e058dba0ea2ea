"""What a step changes for HA, the replication scheduler and ``startall``, which go on working after it. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Protocol

from parsers.ha_resources_cfg import HaResource
from pvefleet.core.finding import Finding
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import Place
from pvefleet.model.ha.state import HaModel


@dataclass(frozen=True, slots=True)
class ResourceUpdate:
    """New settings of an HA resource. None keeps a setting, and an empty *group* leaves the group.

    For the placement of guests, the removal of a resource is the same as the *state* ``ignored``. With
    *if_present*, the update does not add the resource.
    """

    sid: str
    state: str | None = None
    failback: bool | None = None
    group: str | None = None
    if_present: bool = False


@dataclass(frozen=True, slots=True)
class Consequences:
    """The effects of a step from which the engine predicts later migrations and replications.

    Attributes:
        resources: the HA resources that the step sets or adds.
        changes_ha: returns the HA model after any other change, such as that of a rule or of a maintenance mode.
        migrates: the guests that the step tells HA to migrate, each with its target node.
        exposes: the guests, each with a node, whose unreplicated data the step puts back where replication finds it.
        deletes_replicas: the replication jobs whose replicas the scheduler deletes after the step.
    """

    resources: tuple[ResourceUpdate, ...] = ()
    changes_ha: Callable[[Cluster, HaModel], HaModel] | None = None
    migrates: tuple[tuple[int, str], ...] = ()
    exposes: tuple[tuple[int, str], ...] = ()
    deletes_replicas: tuple[str, ...] = ()


class QuorumGain(Protocol):
    """The guests that Proxmox VE starts by itself if a step gives nodes quorum."""

    def reads(self, cluster: Cluster) -> Reads:
        """Return what must be polled to judge the starts. The result can grow when the facts hold more."""

    def findings(self, cluster: Cluster) -> Iterable[Finding]:
        """Return the pre-check results of the starts."""

    def describe(self, cluster: Cluster) -> Iterable[str]:
        """Return the lines of a plan that name the starts."""


def requested_states(states: Iterable[tuple[str, str]]) -> Consequences:
    """Return the consequences of a step that sets the requested state of each resource."""
    return Consequences(resources=tuple(ResourceUpdate(sid, state) for sid, state in states))


def maintenance_mode(node: str, *, enabled: bool) -> Consequences:
    """Return the consequences of a step that enables or disables the maintenance mode of *node*."""

    def change(_cluster: Cluster, ha: HaModel) -> HaModel:
        states = dict(ha.node_states) or dict.fromkeys(ha.nodes, "online")
        return replace(ha, node_states={**states, node: "maintenance" if enabled else "online"})

    return Consequences(changes_ha=change)


def with_resources(ha: HaModel, updates: Iterable[ResourceUpdate]) -> HaModel:
    """Return the HA model after *updates*. A resource that gets a new state is no longer in error."""
    resources, services = dict(ha.resources.value), dict(ha.services)
    for update in updates:
        if update.if_present and update.sid not in resources:
            continue
        kind, _, vmid = update.sid.partition(":")
        resource = resources.get(update.sid, HaResource(update.sid, kind, int(vmid), None, None, None, None, None, ""))
        if update.state is not None:
            resource = replace(resource, state=update.state)
            if update.sid in services and services[update.sid].state == "error":
                del services[update.sid]
        if update.failback is not None:
            resource = replace(resource, failback=update.failback)
        if update.group is not None:
            resource = replace(resource, group=update.group or None)
        resources[update.sid] = resource
    return replace(ha, resources=ha.resources.with_value(resources), services=services)


def with_owners(ha: HaModel, migrations: Iterable[tuple[int, str]]) -> HaModel:
    """Return the HA model after these guests have arrived on their nodes."""
    guests = dict(ha.guests.or_else({}))
    guests.update((vmid, Place(node, guests[vmid].type)) for vmid, node in migrations if vmid in guests)
    return replace(ha, guests=ha.guests.with_value(guests))
