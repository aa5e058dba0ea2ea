"""Checks and lookups for replication jobs, based on replication.cfg as a quorate node has it.

The copy on a node without quorum may be outdated, so a check that has only such a copy is not met.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.comments import withhold
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import Seen
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, schedule_of
from pvefleet.model.verdict import MET, Verdict, unmet


@dataclass(frozen=True, slots=True)
class JobSettings:
    """A job's configurable settings. *rate* is in MB (a million bytes) per second, or None for no limit."""

    schedule: str
    rate: float | None = None
    comment: str = ""
    disabled: bool = False


def settings_of(job: ReplicationJob, wanted: str = "", replaced: str | None = None) -> JobSettings:
    """Return a job's settings from replication.cfg. See :func:`withhold` for the other arguments."""
    return JobSettings(schedule_of(job), job.rate, withhold(job.comment, wanted, replaced), job.disabled)


@cached_per_facts
def quorate_view(cluster: Cluster) -> ReplicationView | None:
    """Return a quorate node's view of replication, with hosts.toml node names; None if no such node was read.

    A saved configuration counts as such a view. No change is planned from it.
    """
    seen = cluster.replication
    speaker = seen.owners.get(seen.read_from)
    is_authoritative = seen.is_config_only or (speaker is not None and speaker.quorate)
    return seen if seen.file is not None and is_authoritative else None


def _checked_view(cluster: Cluster) -> ReplicationView:
    return Seen.derived("replication.cfg on a quorate node", quorate_view(cluster)).value


def require_quorate_view(cluster: Cluster) -> ReplicationView:
    """Return :func:`quorate_view`. Raise Refused if no quorate node was read."""
    view = quorate_view(cluster)
    if view is None:
        raise Refused(f"replication.cfg could not be read on any quorate node: {_why_not_read(cluster)}")
    return view


def _why_not_read(cluster: Cluster) -> str:
    for node in sorted(cluster.responding_nodes, key=lambda node: not node.is_known_quorate):
        of_file = node.replication_jobs.problem if node.replication_jobs.was_polled else None
        if problem := node.quorum.problem or node.pmxcfs.problem or of_file:
            return f"on {node.name}, {problem.message}"
    return "no reachable node has quorum"


def require_job(view: ReplicationView, job: str) -> ReplicationJob:
    """Return the job with this ID. If it does not exist, raise a UsageError that lists the existing jobs."""
    found = view.jobs_by_id.get(job)
    if found is None:
        names = ", ".join(other.id for other in view.jobs[:12]) or "none"
        raise UsageError(f"replication job {job!r} does not exist", hint=f"existing jobs: {names}")
    return found


def owner_of(view: ReplicationView, guest: int) -> str:
    """Return the guest's node, which runs its jobs. Raise an error if the guest is unknown or no list was read."""
    if not view.guests.is_read:
        raise Refused("the guest list could not be read on any node")
    if guest not in view.guests.value:
        raise UsageError(f"guest {guest} does not exist", hint=pvefleet_step("list the guests", TaskCall("guest.list")))
    return view.guests.value[guest][0]


def next_job_id(taken: Collection[str], guest: int) -> str:
    """Return the lowest job ID for a guest that is not in *taken*."""
    return next(name for number in range(len(taken) + 1) if (name := f"{guest}-{number}") not in taken)


def pvesr_node(view: ReplicationView, guest: int) -> str:
    """Return the node on which to run ``pvesr`` for a guest's jobs: the owner if it is quorate."""
    owner = view.node_of(guest)
    return owner if owner in view.owners and view.owners[owner].quorate else view.read_from


def job_is_disabled(cluster: Cluster, *, job: str) -> Verdict:
    """Check that the job no longer runs, because it is disabled or has been removed."""
    found = _checked_view(cluster).jobs_by_id.get(job)
    return MET if found is None or found.disabled else unmet(f"replication job {job} is enabled")


def job_is_enabled(cluster: Cluster, *, job: str) -> Verdict:
    """Check that the job exists and is enabled."""
    found = _checked_view(cluster).jobs_by_id.get(job)
    if found is None:
        return unmet(f"replication job {job} does not exist")
    return unmet(f"replication job {job} is disabled") if found.disabled else MET


def job_has_settings(
    cluster: Cluster, *, job: str, target: str, settings: JobSettings, replaced: str | None = None
) -> Verdict:
    """Check that the job exists with this target and these settings. *replaced* is its comment before the change."""
    view = _checked_view(cluster)
    found = view.jobs_by_id.get(job)
    if found is None:
        return unmet(f"replication job {job} does not exist")
    if effective_target(view, found) != target:
        return unmet(f"replication job {job} has a different target: {found.target}")
    seen = settings_of(found, settings.comment, replaced)
    return (
        MET if seen == settings else unmet(f"replication job {job} has different settings: {_describe_settings(seen)}")
    )


def jobs_are_removed(cluster: Cluster, *, jobs: tuple[str, ...]) -> Verdict:
    """Check that the jobs have been removed completely."""
    view = _checked_view(cluster)
    found = next((job for job in view.jobs if job.id in jobs), None)
    if found is None:
        return MET
    owner = view.owners.get(view.node_of(found.guest))
    state = owner.states.get((found.guest, effective_target(view, found))) if owner and owner.states else None
    failed = f": {state.error.splitlines()[0]}" if state and state.fail_count and state.error else ""
    return unmet(f"replication job {found.id} still exists{failed}")


def jobs_marked_for_removal(cluster: Cluster, *, jobs: tuple[str, ...], how: str) -> Verdict:
    """Check that each job is removed, or is marked for removal as *how*: ``full`` or ``local``."""
    view = _checked_view(cluster)
    found = next((job for job in view.jobs if job.id in jobs and job.remove_job != how), None)
    return unmet(f"replication job {found.id} is not marked for removal") if found else MET


def _describe_settings(settings: JobSettings) -> str:
    rate = "no rate limit" if settings.rate is None else f"{settings.rate:g} MB/s"
    return f"{settings.schedule}, {rate}, {'disabled' if settings.disabled else 'enabled'}"
