"""What the operator can do about one guest that cannot leave its node, apart from the options of the drain."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from pvefleet.cluster.ha_model import build_ha_model
from pvefleet.cluster.membership import membership
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decide import ha_sid
from pvefleet.guests.fit import Fit, Need
from pvefleet.guests.gates import eligible_target_nodes
from pvefleet.guests.guest_marks import TYPE_LABELS
from pvefleet.guests.inventory import Guest
from pvefleet.guests.node_fit import can_migrate, can_recover
from pvefleet.guests.unlock import TASK_LOCKS
from pvefleet.ha.crm_commands import resource_accepts_commands
from pvefleet.ha.move_request import MIGRATE, MoveRequest
from pvefleet.migration.destination import MigrationMode, destination


def remedy_for(facts: ClusterFacts, guest: Guest) -> str:
    """Return a sentence for a finding's fix, with any command in backticks; empty if no specific remedy is known."""
    label = f"{TYPE_LABELS[guest.type]} {guest.vmid}"
    service = build_ha_model(facts, membership(facts)).services.get(ha_sid(guest))
    if service is not None and service.state == "error":
        return f"Recover {label} from the HA error state: `pvefleet ha.recover {guest.vmid}`"
    if guest.lock in TASK_LOCKS and guest.has_running_task is False and guest.lock != "backup":
        return f"Remove the stale lock of {label}: `pvefleet snapshot.unlock {guest.vmid}`"
    if guest.lock in TASK_LOCKS:
        # One backup task covers many guests, so it is not listed under this guest's ID.
        wait = f"Wait for the task that has locked guest {guest.vmid} to finish"
        unlock = f", or remove the lock if no task is running: `pvefleet snapshot.unlock {guest.vmid}`"
        return f"{wait}." if guest.has_running_task else wait + unlock
    targets = [node for node in eligible_target_nodes(facts) if node != guest.node]
    if guest.lock or guest.conf is None or not targets:
        return ""
    by_ha = service is not None
    fits = {node: can_migrate(facts, guest, node, by_ha=by_ha) for node in targets}
    if all(fit.obstacles for fit in fits.values()):
        return _configuration_remedy(facts, guest, label, fits, by_ha=by_ha)
    return _ha_remedy(facts, guest, label, targets) if by_ha else ""


def _configuration_remedy(
    facts: ClusterFacts, guest: Guest, label: str, fits: Mapping[str, Fit], *, by_ha: bool
) -> str:
    """Return the remedy for a guest that no node can take. A remedy is named only if it clears all obstacles."""
    assert guest.conf is not None
    without_snapshots = replace(guest, conf=replace(guest.conf, snapshots=()))
    for node, fit in sorted(fits.items()):
        needs = {obstacle.need for obstacle in fit.obstacles}
        if guest.conf.snapshots and can_migrate(facts, without_snapshots, node, by_ha=by_ha).may_try:
            return f"Delete the snapshots of {label}, which block its migration: `pvefleet snapshot.list {guest.vmid}`"
        if needs == {Need.FILE}:
            return f"Provide the file that {label} needs on {node}, as the plan shows."
        if needs == {Need.DEVICE}:
            return f"Detach the host device that the plan shows from {label}."
    return ""


def _ha_remedy(facts: ClusterFacts, guest: Guest, label: str, targets: list[str]) -> str:
    """Return the remedy for an HA guest that could migrate, although HA would not move it to a suitable node."""
    sid = ha_sid(guest)
    if not resource_accepts_commands(facts, sid=sid).met:
        return f"Wait until HA has finished starting, stopping or moving {label}."
    roomy = [node for node in targets if destination(facts, node, MigrationMode.MIGRATE).fit(guest, by_ha=True).may_try]
    for node in roomy:
        if not MoveRequest(MIGRATE, sid, node).rejection_reason(facts, {}):
            return f"Move {label} to a node that can take it: `pvefleet ha.migrate {guest.vmid} {node}`"
    if roomy and not all(can_recover(facts, guest, node).may_try for node in targets):
        return f"The HA rule or group that holds {label} is not suspended, because {label} cannot start on every node."
    return ""
