"""Decide whether the agent may start the cluster now, must wait, or must leave the start to the operator."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from pvefleet.core.task_traits import traits_of
from pvefleet.engine.first_polls import first_poll
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.facts.guests.room import STORAGES
from pvefleet.facts.storage.separate_storages import SEPARATE_STORAGES
from pvefleet.features.cluster_power import cluster_checks
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.cluster_power.startup_order import with_provider_levels
from pvefleet.features.guest_power import was_running
from pvefleet.features.guests.placement.fit import Doubt
from pvefleet.features.guests.placement.node_fit import needs_of
from pvefleet.features.maintenance import ceph_steps
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, first_unmet, unmet

READS = first_poll(StartCluster.name) | ceph_steps.RECOVERY_READS | {STORAGES, SEPARATE_STORAGES, *was_running.SECTIONS}


def is_ready(cluster: Cluster, start: StartCluster) -> Verdict:
    """Check that all nodes, quorum, Ceph and the storages of the guests are back, unless a guest provides them."""
    guests = with_provider_levels(cluster, start.ran or ())
    provided = {name for guest in guests for name in guest.serves}
    storages = partial(_are_storages_active, vmids={guest.vmid for guest in guests}, provided=provided)
    return first_unmet(
        (cluster_checks.cluster_has_formed, *ceph_steps.node_return_checks(start.ceph), storages), cluster
    )


def _are_storages_active(cluster: Cluster, *, vmids: set[int], provided: set[str]) -> Verdict:
    if not cluster.guest_inventory.known:
        return unmet("the guest list could not be read")
    for guest in (guest for guest in cluster.guests if guest.vmid in vmids):
        needs, found = needs_of(cluster, guest), cluster.node(guest.node).free_space.or_none
        if isinstance(needs, Doubt) or found is None:
            return unmet(f"the storages of guest {guest.vmid} on {guest.node} could not be read")
        if missing := needs.storages - provided - found.keys():
            return unmet(f"storage {min(missing)} is not active on {guest.node}")
    return MET


def has_operator_acted(known: Iterable[KnownRun], shutdown: str) -> bool:
    """Return whether an operator has made a change with pvefleet since the run *shutdown*."""
    return any(
        run.header.id > shutdown
        and not (run.header.procedure == StartCluster.name or traits_of(run.header.procedure).scheduled)
        and step_history(run.entries).acted
        for run in known
    )
