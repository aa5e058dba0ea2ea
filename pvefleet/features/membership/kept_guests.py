"""The guests that a node keeps when it is reset, and which of them may run elsewhere."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pvefleet.core.advice import NextStep, native_step, pvefleet_step, remark
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.guests.machine_states import is_onboot
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.comparison.compare import compare_instances
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.outside import guest_identifiers
from pvefleet.model.guests.ownership import guest_list_of, guests_on


def other_instances(cluster: Cluster, name: str) -> Mapping[int, str]:
    """Return a clause for each guest of the node *name* that also exists on another node or on a standby."""
    comparison = compare_instances(cluster)
    others = [guest for guest in cluster.guests if guest.node != name]
    by_key = {key: guest for guest in others for key in (guest.vmid, *guest_identifiers(guest.conf))}
    on_standbys = {pair.original.vmid: pair.description for pair in standby.second_instances(cluster)}
    found = {}
    for vmid, conf in cluster.node(name).own_configs.or_else({}).items():
        keys = (*sorted(guest_identifiers(conf)), vmid)
        if guest := next((by_key[key] for key in keys if key in by_key), None):
            is_running = guest.node in cluster.nodes_with_process.get(guest.vmid, ())
            state = "is running" if is_running else "exists"
            found[vmid] = f"the cluster's guest {guest.vmid} {state} on {guest.node}"
        elif discrepancies := comparison.of(vmid):
            found[vmid] = discrepancies[0].description
        elif vmid in on_standbys:
            found[vmid] = on_standbys[vmid]
    return found


def unsafe_onboot_guests(cluster: Cluster, name: str) -> tuple[int, ...]:
    """Return the node's guests that must lose ``onboot`` before it has quorum on its own.

    A guest keeps the setting only if the cluster still assigns the guest to the node, and has no other instance. A
    guest that the cluster has deleted may have been restored under another VMID and with other MAC addresses.
    """
    configs = cluster.node(name).own_configs.or_else({})
    without_onboot = {vmid for vmid, conf in configs.items() if conf and not is_onboot(dict(conf.options))}
    vmids = guests_on(guest_list_of(cluster, name).or_else({}), name).keys() - without_onboot
    return tuple(sorted(vmids - _exclusive_guests(cluster, name)))


def _exclusive_guests(cluster: Cluster, name: str) -> set[int]:
    """Return the guests that are known to exist only on the node *name*."""
    outside = cluster.outside_hosts
    members = (member for member in cluster.quorate_nodes if member.name != name and member.name not in outside)
    owned = next((member.known_guests.value for member in members if member.known_guests.is_read), None)
    if owned is None or compare_instances(cluster).doubts or standby.unread_standbys(cluster):
        return set()
    assigned = {guest.vmid for guest in owned if guest.node == cluster.node(name).pve_name}
    readable = {vmid for vmid, conf in cluster.node(name).own_configs.or_else({}).items() if conf}
    return (assigned & readable) - other_instances(cluster, name).keys()


def onboot_advice(node: str, vmids: Sequence[int]) -> Iterator[NextStep]:
    """Yield what to do about the guests whose ``onboot`` the reset has cleared."""
    if not vmids:
        return
    yield remark(f"These guests no longer start at boot on {node}, because they may run elsewhere: {listed(vmids)}")
    yield native_step(
        f"enable it again on {node}, with pct instead of qm for a container",
        f"qm set {vmids[0]} --onboot 1",
        node=node,
        condition="If a guest exists nowhere else",
    )
    yield pvefleet_step("Compare the guests with those of the cluster", TaskCall("guest.list"))
