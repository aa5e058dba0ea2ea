"""The repairs for a guest whose migration, reboot or start has ended halfway."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import NextStep, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState


def guest_repairs(cluster: Cluster, *, promise: GuestPromise) -> Iterator[NextStep]:
    """Yield the repairs in order: a second instance, the lock of a migration, and a guest that should be running.

    Each command checks again that no task uses the guest.
    """
    inventory, vmid, label = cluster.guest_inventory, promise.vmid, promise.label
    guest = cluster.guests_by_vmid.get(vmid)
    if guest is None or guest.state is GuestState.UNKNOWN:
        return
    marked = guest_marks.marked_guest(cluster, node=guest.node, vmid=vmid)
    if marked and guest_marks.lock_holding_tasks(cluster, marked):
        return
    if vmid in dict(inventory.running_twice) or vmid in dict(inventory.running_unowned):
        yield pvefleet_step(f"Find and stop the stray process of {label}", TaskCall("guest.list", vmid))
    if marked and marked.conf and marked.conf.get("lock") == "migrate":
        yield pvefleet_step(f"Remove the migrate lock of {label}", TaskCall("guest.unlock", vmid))
    if promise.running and guest.state is GuestState.STOPPED:
        yield pvefleet_step(f"Start {label}", TaskCall("guest.start", vmid))
