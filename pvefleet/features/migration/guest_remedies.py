"""What the operator can do about each guest that cannot migrate."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping

from pvefleet.core.advice import Fix, NextStep, manual_step, pvefleet_step, remark, run_next
from pvefleet.core.formatting import listed
from pvefleet.core.program import with_program_name
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.placement.fit import Fit
from pvefleet.features.guests.placement.node_fit import can_migrate, can_recover
from pvefleet.features.guests.placement.prerequisites import migration_obstacles
from pvefleet.features.guests.placement.remedies import UNSPECIFIC, obstacle_remedies, with_values
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.placement.volume_fit import volume_obstacles
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.ha.crm_commands import resource_accepts_commands
from pvefleet.features.ha.move_request import MIGRATE, MoveRequest
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.runs.storage import write_problem_fix

_MAX_REMEDIES = 12
_MAX_GUESTS = 100


def remedies(cluster: Cluster, blocked: Mapping[int, Mapping[str, Fit]]) -> Iterator[NextStep]:
    """Yield the remedies for the guests of *blocked*, which holds whether each guest fits each other node."""
    guests = cluster.guests_by_vmid
    labels: dict[Fix, list[str]] = defaultdict(list)
    omitted = []
    for number, (vmid, fits) in enumerate(sorted(blocked.items())):
        guest = guests.get(vmid)
        if number >= _MAX_GUESTS or len(labels) >= _MAX_REMEDIES:
            omitted.append(vmid)
        elif guest is None:
            remedy: Fix = (
                manual_step("Restore the configuration file of {guests}, or stop its process"),
                pvefleet_step("Check the cluster", TaskCall("cluster.status")),
            )
            labels[remedy].append(f"guest {vmid}")
        else:
            for remedy in dict.fromkeys(_guest_remedies(cluster, guest, fits)):
                labels[remedy].append(guest.label)
    for remedy, names in labels.items():
        yield from with_values(remedy, guests=listed(names))
    if omitted:
        yield remark(f"The plan shows the blockers of {format_vmids(omitted)}")


def obstacle_fix(cluster: Cluster, guest: Guest, target: str, fit: Fit) -> Fix:
    """Return a finding's fix for the obstacles of a migration to *target*; empty unless each has a known remedy."""
    found = [remedy for obstacle in fit.obstacles for remedy in obstacle_remedies(cluster, guest, target, obstacle)]
    steps = () if UNSPECIFIC in found else tuple(step for remedy in dict.fromkeys(found) for step in remedy)
    return with_values(steps, guests=guest.label)


def migration_hint(cluster: Cluster, vmid: int, target: str, storage_map: StorageMap = SAME_STORAGES) -> Fix:
    """Return the hint for a refused migration to *target*, which may be empty for any node."""
    guest = cluster.guests_by_vmid.get(vmid)
    fix: Fix = ()
    if guest and target:
        fix = write_problem_fix(cluster, target)
        fix = fix or obstacle_fix(cluster, guest, target, can_migrate(cluster, guest, target, storage_map=storage_map))
        fix = fix or next((found.fix for found in migration_obstacles(cluster, guest, target, storage_map)), ())
    elif guest:
        fix = next((found.fix for found in volume_obstacles(cluster, guest)), ())
    return tuple(step.map(with_program_name) for step in fix) or run_next(TaskCall("guest.list"))


def _guest_remedies(cluster: Cluster, guest: Guest, fits: Mapping[str, Fit]) -> Iterator[Fix]:
    """Yield a remedy for each obstacle on the node that has the fewest."""
    service = cluster.ha.services.get(guest.sid)
    if service is not None and service.state == "error":
        yield (pvefleet_step("Recover {guests} from the HA error state", TaskCall("ha.recover", guest.vmid)),)
    elif fits and all(fit.obstacles for fit in fits.values()):
        target = min(fits, key=lambda node: len(fits[node].obstacles))
        for obstacle in fits[target].obstacles:
            yield from obstacle_remedies(cluster, guest, target, obstacle)
    elif service is not None and not resource_accepts_commands(cluster, sid=guest.sid).met:
        yield (
            manual_step("Wait until HA has finished starting, stopping or moving {guests}"),
            pvefleet_step("Show its state", TaskCall("ha.status")),
        )
    elif service is not None and fits:
        yield _placement_remedy(cluster, guest, fits)
    elif fits or service is not None:
        yield UNSPECIFIC
    else:
        yield (
            manual_step("Bring another node into service to receive {guests}"),
            pvefleet_step("Check the nodes", TaskCall("cluster.status")),
        )


def _placement_remedy(cluster: Cluster, guest: Guest, fits: Mapping[str, Fit]) -> Fix:
    """Return the remedy for an HA guest that fits another node, although HA would not move it there."""
    for node, fit in fits.items():
        if fit.may_try and not MoveRequest(MIGRATE, guest.sid, node).rejection_reason(cluster, {}):
            return (
                pvefleet_step("Move {guests} to a node that can take it", TaskCall("ha.migrate", guest.vmid, node)),
            )
    unfit = [node for node in fits if not can_recover(cluster, guest, node).may_try]
    risk = f", although HA could not recover the guest on {listed(unfit)}" if unfit else ""
    return (
        pvefleet_step(f"Allow another node in the HA rule or group that holds {{guests}}{risk}", TaskCall("ha.status")),
    )
