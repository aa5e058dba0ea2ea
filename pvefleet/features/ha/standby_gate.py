"""Check the standbys for ``cluster.start`` and ``ha.arm``: in the plan, and again before a step starts guests."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from pvefleet.core.finding import Severity
from pvefleet.engine.steps import ActionStep
from pvefleet.features.guests.backup import standby
from pvefleet.features.ha.disarm_steps import armed_model
from pvefleet.features.ha.resource_steps import STARTED, settings_of
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.verdict import MET, Verdict, failed_permanently


def started_by_armed_ha(cluster: Cluster) -> set[int]:
    """Return the guests that HA may start once it is armed. A hold has replaced the saved state of its guest."""
    ha, held = cluster.ha, held_guests(cluster).or_else({})
    left_ignored = [sid for sid, resource in ha.resources.value.items() if resource.vmid in held]
    resources = armed_model(ha, left_ignored).resources.value
    return {resource.vmid for resource in resources.values() if settings_of(resource).state == STARTED}


def with_standby_gate(step: ActionStep, cluster: Cluster, accepted: Collection[str]) -> ActionStep:
    """Return *step* so that it is refused if it starts a guest that a standby has taken over since the plan."""
    if not step.id.startswith(("up/", "ha/arm")):
        return step
    # An unreadable standby would cost each gate a connection timeout, and the plan has stated that doubt.
    if set(cluster.standbys) <= standby.unread_standbys(cluster).keys():
        return step
    vmids = frozenset({target.vmid for target in step.targets} or started_by_armed_ha(cluster))
    check = partial(standbys_allow_start, vmids=vmids, accepted=frozenset(accepted))
    return step.with_gate(check)


def standbys_allow_start(cluster: Cluster, *, vmids: frozenset[int], accepted: frozenset[str]) -> Verdict:
    """Check that no standby runs one of the guests or has its newer data, unless that risk is *accepted*."""
    for finding in standby.start_findings(cluster, vmids, unread_is_note=True):
        if finding.severity is not Severity.INFO and f"{finding.code}:{finding.subject}" not in accepted:
            return failed_permanently(f"{finding.message} ({finding.code})")
    return MET
