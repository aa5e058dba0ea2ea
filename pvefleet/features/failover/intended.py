"""Which guests of a failed node should be running, by what was last seen of them and by the record."""

from __future__ import annotations

from collections.abc import Mapping

from pvefleet.features.failover.starts import known_states
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import owed
from pvefleet.model.guests.identity import REPLACING_HOLDER
from pvefleet.model.ha.state import is_wanted_by_ha
from pvefleet.model.quorum.departure import left_membership_at


@cached_per_facts
def intended_states(cluster: Cluster, node: str) -> Mapping[int, bool]:
    """Return whether each guest of the failed *node* should run, if that is known."""
    states = dict(known_states(cluster, node))
    failure = (cluster.names.in_cluster(node), left_membership_at(cluster, node))
    for vmid in cluster.reported_on(node):
        if (entry := owed.recorded_entry(cluster, vmid)) is None:
            continue
        if not entry.is_start and (entry.failed_node, entry.failed_at) == failure:
            states[vmid] = False
        elif states.get(vmid) is False and not entry.is_started and vmid in owed.owed_starts(cluster).value:
            # The guest was seen stopped only because it was still waiting for its start.
            del states[vmid]
    return states


@cached_per_facts
def guests_to_owe(cluster: Cluster, node: str, moving: frozenset[int]) -> tuple[int, ...] | None:
    """Return the guests of the failed *node* that are owed a start. HA starts its own, unless they are *moving*.

    Return None if the record is unreadable, so that a rescue does not wait for it.
    """
    if not owed.recorded_starts(cluster).is_read:
        return None
    states, holds = intended_states(cluster, node), owed.held_guests(cluster).or_else({})
    resources = {resource.vmid: resource for resource in cluster.ha.resources.or_else({}).values()}
    found = []
    for guest in (guest for guest in cluster.guests if guest.node == node):
        hold, resource = holds.get(guest.vmid), resources.get(guest.vmid)
        if guest.is_template or is_test_guest(guest) or (hold and (hold.site or hold.by != REPLACING_HOLDER)):
            continue
        if resource and resource.state != "ignored":
            should_run = guest.vmid in moving and is_wanted_by_ha(resource)
        else:
            should_run = states.get(guest.vmid, guest.known_lock != "suspended")
        if should_run:
            found.append(guest.vmid)
    return tuple(found)
