"""The real state of a guest: QEMU's own state for a VM, and the state of its process otherwise."""

from __future__ import annotations

from pvefleet.facts.guests.machine_states import BUSY, RUNNING, MachineState
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import GuestState


def machine_state(cluster: Cluster, node: str, vmid: int) -> MachineState | None:
    """Return QEMU's state of a VM on *node*; None if the VM has no process there or MACHINE_STATES was not read."""
    states = cluster.node(node).guest_states.or_none
    return states.vms.get(vmid) if states else None


def displayed_state(cluster: Cluster, node: str, vmid: int, state: GuestState) -> tuple[GuestState, str]:
    """Return the state and its detail for a report. *state* is the state of the guest's process.

    Selectors and procedures keep using the state of the process: a paused VM still holds its memory and its disks.
    """
    machine = machine_state(cluster, node, vmid) if state is GuestState.RUNNING else None
    if machine is None or machine.status in (RUNNING, BUSY):
        return state, "" if state is GuestState.UNKNOWN else state.value
    return GuestState.OTHER, machine.status
