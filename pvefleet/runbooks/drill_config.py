"""The drill on a saved configuration: the recovery that is configured for each guest, but not whether it works."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_model import ha_model_for_forecast
from pvefleet.cluster.membership import membership
from pvefleet.cluster.replicas.model import effective_target, replication_view
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.failover.decide import why_left_to_ha
from pvefleet.guests.backup.backups import disks_outside_backup, job_coverage
from pvefleet.guests.needs import Needs
from pvefleet.guests.placement.fit import Doubt, Need
from pvefleet.guests.placement.node_fit import can_recover, needs_of
from pvefleet.ha.forecast import OutcomeKind
from pvefleet.ha.what_if_report import GuestForecast
from pvefleet.runbooks.drill_providers import StorageLoss
from pvefleet.runbooks.drill_report import DrillMethod, GuestDrill
from pvefleet.runbooks.ha_predictions import predict_ha_guests
from pvefleet.storage.types import is_shared, is_sharing_unknown


def configured_recoveries(
    facts: ClusterFacts, node: str, guests: Sequence[Guest], loss: StorageLoss
) -> Iterator[GuestDrill]:
    """Yield the drill of each guest of *node*, without an RPO or RTO. The other nodes are assumed to be online."""
    view, predictions = replication_view(facts), predict_ha_guests(facts, node)
    others = [peer.name for peer in membership(facts).peers if peer.name != node]
    replicas: dict[int, dict[str, str]] = {}
    for job in view.jobs:
        if not job.remove_job and (target := effective_target(view, job)) in others:
            problem = f"replication job {job.id} is disabled" if job.disabled else ""
            replicas.setdefault(job.guest, {})[target] = problem
    for guest in guests:
        row, needs = GuestDrill(guest.vmid, guest.name or "", node, DrillMethod.UNKNOWN), needs_of(facts, guest)
        if isinstance(needs, Doubt):
            yield replace(row, obstacles=(needs.why,))
        elif unknown := _why_unknown(facts, needs):
            yield replace(row, obstacles=(unknown,))
        elif reasons := (*needs.node_bound, *loss.lost_disks(guest)):
            yield _backup_row(facts, row, guest, reasons, loss)
        elif targets := replicas.get(guest.vmid) if needs.disks else dict.fromkeys(others, ""):
            moved = _moved_row(facts, row, guest, needs, targets, predictions.get(guest.vmid))
            yield loss.with_disk_obstacles(moved, guest)
        else:
            yield _backup_row(facts, row, guest, ("the guest is not replicated to another node",), loss)


def _why_unknown(facts: ClusterFacts, needs: Needs) -> str:
    view = replication_view(facts)
    files = {
        "corosync.conf": view.nodes,
        "replication.cfg": view.file,
        "ha/resources.cfg": ha_model_for_forecast(facts).resources,
    }
    if unread := [name for name, content in files.items() if content is None]:
        return f"{unread[0]} could not be read"
    storages = view.storages or {}
    if undefined := sorted(needs.storages.difference(storages)):
        return f"storage {undefined[0]} is not defined in storage.cfg"
    if unknown := sorted(name for name in needs.storages if is_sharing_unknown(storages[name])):
        return f"it is unknown whether storage {unknown[0]} is shared"
    return ""


def _moved_row(
    facts: ClusterFacts,
    row: GuestDrill,
    guest: Guest,
    needs: Needs,
    targets: Mapping[str, str],
    prediction: GuestForecast | None,
) -> GuestDrill:
    """Return the row of a guest whose disks should be on *targets*, each of which maps to the problem of its job."""

    def obstacles_on(target: str) -> tuple[str, ...]:
        # A failover ejects a missing ISO image. For HA, the prediction has already checked it.
        fit = can_recover(facts, guest, target).without(Need.MEDIUM)
        return tuple(filter(None, (*(obstacle.why for obstacle in fit.obstacles), targets.get(target))))

    left_to_ha, risk = why_left_to_ha(guest, ha_model_for_forecast(facts))
    if not left_to_ha:
        target = min(targets, key=lambda name: len(obstacles_on(name)))
        row = replace(row, way=DrillMethod.FAILOVER, target=target, start=needs.onboot)
    elif risk:
        return replace(row, way=DrillMethod.HA, obstacles=(left_to_ha,))
    elif prediction and prediction.fate is OutcomeKind.RECOVERED and prediction.target:
        row = replace(row, way=DrillMethod.HA, target=prediction.target, start=prediction.runs)
    else:
        why = f"HA: {prediction.why}" if prediction and prediction.why else "HA would not move the guest"
        return replace(row, way=DrillMethod.HA, obstacles=(why,))
    obstacles = obstacles_on(row.target)
    return replace(row, obstacles=obstacles, start=None) if obstacles else row


def _backup_row(
    facts: ClusterFacts, row: GuestDrill, guest: Guest, reasons: Sequence[str], loss: StorageLoss
) -> GuestDrill:
    """Return the row of a guest that only a backup can recover. *reasons* say why no other node has its disks."""
    coverage, storages = job_coverage(facts)[guest.vmid], replication_view(facts).storages or {}
    usable = {name for name, storage in storages.items() if is_shared(storage) and set(storage.nodes) != {guest.node}}
    targets = usable.intersection(job.storage for job in coverage.active)
    if used := sorted(targets - loss.lost - loss.doubtful):
        obstacles = [f"{key} is not included in backups" for key in disks_outside_backup(guest)]
        if all(storages[name].disabled for name in used):
            obstacles.append(f"backup storage {used[0]} is disabled")
        return replace(row, way=DrillMethod.BACKUP, obstacles=tuple(obstacles))
    # A manual backup, or a directory that is copied elsewhere, may exist. So the guest is not known to be lost.
    no_job = "no backup job saves the guest to shared storage" if coverage.certain else "the backup jobs are unknown"
    problems = (*(f"backup {reason}" for reason in loss.describe(targets)), *coverage.problems)
    return replace(row, obstacles=(*(problems or (no_job,)), *reasons))
