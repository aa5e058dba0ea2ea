"""Steps of ``cluster.remove --drain``: migrate all guests off the node and delete replication jobs that target it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from pvefleet.engine.steps import ActionStep, Step
from pvefleet.engine.targets import guests_of_jobs
from pvefleet.features.guests.replicas.jobs import quorate_view
from pvefleet.features.maintenance import node_steps
from pvefleet.features.maintenance.drain_plan import DrainPlan
from pvefleet.features.maintenance.guest_verdicts import GuestVerdicts
from pvefleet.features.maintenance.node_outage import is_offline
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.features.maintenance.stop_steps import stop_steps
from pvefleet.features.membership import removal
from pvefleet.features.membership.delnode import LeavingNode
from pvefleet.features.replication.steps import OldJob, RemovalMode, delete_step
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.verdict import MET, Verdict, first_unmet, passes_or_is_obsolete, unmet

ALL_GUESTS = DrainOptions(include_stopped=True)
_CRM_ELECTION_TIMEOUT = 300.0
"""Seconds for HA to elect a new CRM master if the powered-off node was the master."""

JobGroup = tuple[OldJob, ...]


def reversed_job_groups(verdicts: GuestVerdicts) -> Iterator[JobGroup]:
    """Yield groups of replication jobs that will reverse direction and target the node after the migration.

    Jobs for which this is certain form one group. Each job of a guest that HA places is a group of its own.
    """
    certain = tuple(OldJob(migration.job, migration.off) for migration in verdicts.migrations if migration.job)
    yield from ((certain,) if certain else ())
    yield from ((OldJob(migration.job, migration.off),) for migration in verdicts.by_ha if migration.job)


def incoming_jobs(cluster: Cluster, node: str) -> tuple[OldJob, ...]:
    """Return the jobs that replicate to *node*. Return none if one of them is already being removed."""
    view = quorate_view(cluster)
    jobs = [job for job in view.jobs if effective_target(view, job) == node] if view else []
    return () if any(job.remove_job for job in jobs) else tuple(OldJob(job.id, job.disabled) for job in jobs)


def incoming_job_steps(leaving: LeavingNode, jobs: Sequence[OldJob]) -> tuple[Step, ...]:
    """Return the step that removes the *jobs* to the leaving node. It keeps their volumes, which may be newer.

    It deletes the replication snapshots on the source, without which the gate of the power-off cannot tell that the
    node's volumes are only replicas. The step therefore follows the node's removal, which also restores the quorum of a
    two-node cluster. ``pvesr delete --keep`` does not contact the target.
    """
    return (delete_step(jobs, RemovalMode.KEEP, through=leaving.through, step_id="delete/incoming"),) if jobs else ()


def drain_for_removal_steps(
    leaving: LeavingNode, emptied: DrainPlan, jobs: Sequence[JobGroup], *, in_maintenance: bool
) -> Iterator[Step]:
    """Yield the steps that drain the leaving node. *in_maintenance* is true if it is already in HA maintenance mode."""
    yield from node_steps.eject_steps(emptied)
    for guest in emptied.stops:
        yield from stop_steps(guest, emptied)
    yield from node_steps.suspend_steps(emptied)
    if not (in_maintenance or emptied.without_maintenance):
        yield node_steps.maintenance_step(emptied, ended_by=end_maintenance_step(leaving))
    yield from node_steps.migration_steps(emptied)
    # The node's maintenance is over once the node is off and owns no guests.
    is_empty = partial(removal.has_no_guests, node=leaving.node, pve_name=leaving.pve_name)
    has_left = partial(first_unmet, (partial(is_offline, node=leaving.node), is_empty))
    yield node_steps.wait_for_ha_step(emptied).wrap_done(partial(passes_or_is_obsolete, later=has_left))
    for group in jobs:
        ids = tuple(job.id for job in group)
        yield delete_step(
            group,
            RemovalMode.DELETE,
            through=leaving.through,
            gate=(partial(no_job_targets_another_node, jobs=ids, node=leaving.node),) if ids[1:] else (),
            # The drain's own migrations reverse these jobs, so the engine cannot compare them with the plan.
            targets=guests_of_jobs(ids),
            # HA may have chosen an unexpected node, or an operator may have given a job another target.
            only_to=leaving.node,
            atomic=False,
        )


def no_job_targets_another_node(cluster: Cluster, *, jobs: Sequence[str], node: str) -> Verdict:
    """Check that removing *jobs* deletes replicas only on the leaving *node*."""
    view = quorate_view(cluster)
    if view is None:
        return unmet("replication.cfg could not be read")
    for job in view.jobs:
        if job.id in jobs and (target := effective_target(view, job)) != node:
            return unmet(f"replication job {job.id} replicates to {target}, not to {node}")
    return MET


def end_maintenance_step(leaving: LeavingNode) -> ActionStep:
    """Return the step that disables HA maintenance mode, which is impossible once the node has left the nodelist."""

    title = f"disable HA maintenance mode for {leaving.node} before it leaves the nodelist"
    return node_steps.end_maintenance_step(
        leaving.node, leaving.pve_name, leaving.through, title=title, gate_timeout=_CRM_ELECTION_TIMEOUT
    )
