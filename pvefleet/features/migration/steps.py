"""The checks and steps that the migration procedures build a guest's lane from."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep
from pvefleet.engine.targets import Target
from pvefleet.features.failover import salvage_steps
from pvefleet.features.guests.placement.volume_fit import image_removal_argv, is_image_volume_id, volumes_are_absent
from pvefleet.features.guests.steps import gates, guest_marks, guest_state
from pvefleet.features.guests.steps.pending_imports import no_stale_import
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.migration.destination import Migration
from pvefleet.features.replication.steps import COMMAND_TIMEOUT, STEP_TIMEOUT
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import Check, Verdict, first_unmet


def migration_succeeded(cluster: Cluster, *, guest: Migration, task: str) -> Verdict:
    """Check that the migration task succeeded. A lock timeout may be retried if it left the guest as it was.

    The replication scheduler can take the guest's lock between the gate and the start of the queued task.
    """
    verdict = detached.queued_task_succeeded(cluster, node=guest.source, task=task)
    if verdict.met and gates.still_owns(cluster, node=guest.source, vmids=(guest.vmid,)).met:
        # No task will move the guest: the task was never queued, or an operator has moved the guest back since.
        why = f"guest {guest.vmid} is on {guest.source}, and its migration is not running"
        return Verdict(False, why, final=True, transient=True, needs_second_poll=True)
    found = detached.task_on(cluster, node=guest.source, task=task)
    if found is None or not guest_marks.is_lock_timeout(found.failure):
        return verdict
    as_before = (
        partial(guest_marks.is_unlocked, node=guest.source, vmid=guest.vmid),
        partial(guest_state.guests_as_promised, promises=(replace(promise_of(guest), node=guest.source),)),
    )
    return replace(verdict, transient=first_unmet(as_before, cluster).met, needs_second_poll=True)


def job_place(guest: Migration) -> JobPlace:
    """Return the guest's replication job to its target."""
    return JobPlace(guest.job, guest.source, guest.target)


def promise_of(guest: Migration) -> GuestPromise:
    """Return the state in which the guest must arrive on its target."""
    return GuestPromise(guest.vmid, guest.type, guest.running, guest.target)


def target_gate(guest: Migration) -> tuple[Check, ...]:
    """Return the gate of a step that writes to the guest's disks on its target."""
    return (
        partial(no_stale_import, places=((guest.target, guest.vmid),)),
        partial(gates.does_not_run, node=guest.target, vmid=guest.vmid),
    )


def clear_step(guest: Migration) -> ActionStep:
    """Return the step that removes the old cloud-init images that would block the migration."""
    volumes = tuple(filter(is_image_volume_id, guest.in_the_way))
    datasets = tuple(image for image in guest.in_the_way if image not in volumes)
    done: list[Check] = []
    if datasets:
        done.append(partial(salvage_steps.datasets_are_absent, node=guest.target, datasets=datasets))
    if volumes:
        done.append(partial(volumes_are_absent, node=guest.target, volumes=volumes))
    return ActionStep(
        id=f"clear/{guest.vmid}",
        title=f"remove the old cloud-init image of guest {guest.vmid} on {guest.target}",
        gate=(),
        continues_after_failure=True,
        act=tuple(Command(guest.target, image_removal_argv(image), COMMAND_TIMEOUT) for image in guest.in_the_way),
        targets=(Target(guest.vmid),),
        done=tuple(done),
        timeout=STEP_TIMEOUT,
    )
