"""Replication jobs declared in a file, and the changes that make the cluster's jobs match them.

The file lists the nodes that hold a guest's disks, not a source and a target. It therefore stays valid after a
migration, which reverses the direction of the guest's job.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.node_name import unknown_node_hint
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.replicas.jobs import JobSettings, next_job_id, settings_of
from pvefleet.features.guests.selector import Lookup, parse
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import JobPlace, ReplicationView, effective_target


@dataclass(frozen=True, slots=True)
class Declaration:
    """One ``[[copies]]`` entry of the file.

    Attributes:
        guests: a guest selector, as for ``--guests``.
        nodes: the nodes that hold the guests' disks. Each gets a replica, except the node that the guest is on.
        comments: whether the entry sets the comment. If it does not, the existing comment is kept.
    """

    guests: str
    nodes: tuple[str, ...]
    settings: JobSettings
    comments: bool


@dataclass(frozen=True, slots=True)
class JobChange:
    """An existing job whose settings must change."""

    id: str
    source: str
    target: str
    before: JobSettings
    after: JobSettings

    @property
    def place(self) -> JobPlace:
        """The job's ID, source and target."""
        return JobPlace(self.id, self.source, self.target)

    @property
    def enables(self) -> bool:
        """Whether the change enables a disabled job."""
        return self.before.disabled and not self.after.disabled


def diff_declared_jobs(
    cluster: Cluster, view: ReplicationView, entries: Sequence[Declaration]
) -> tuple[dict[JobPlace, JobSettings], list[JobChange], list[ReplicationJob]]:
    """Return the jobs to create with their settings, the jobs to change, and the jobs that no entry declares.

    *view* must come from a quorate node. Raise an error if two entries declare the same replica, if a selector cannot
    be evaluated, or if a declared job is being removed.
    """
    wanted = _declared_replicas(cluster, view, entries)
    existing = {(job.guest, effective_target(view, job)): job for job in view.jobs}
    taken = {job.id for job in view.jobs}
    to_create = {}
    changed = []
    for (guest, target), (source, entry) in sorted(wanted.items()):
        job = existing.get((guest, target))
        if job is None:
            place = JobPlace(next_job_id(taken, guest), source, target)
            to_create[place] = entry.settings
            taken.add(place.job)
            continue
        if job.remove_job:
            hint = pvefleet_step("wait until the job is gone", TaskCall("replication.status"))
            raise Refused(f"replication job {job.id} is being removed", hint=hint)
        before = settings_of(job, entry.settings.comment)
        after = entry.settings if entry.comments else replace(entry.settings, comment=before.comment)
        if after != before:
            changed.append(JobChange(job.id, source, target, before, after))
    undeclared = [job for key, job in existing.items() if key not in wanted and not job.remove_job]
    return to_create, changed, undeclared


def _declared_replicas(
    cluster: Cluster, view: ReplicationView, entries: Sequence[Declaration]
) -> dict[tuple[int, str], tuple[str, Declaration]]:
    """Return the source node and the entry of each declared replica, by guest and target node."""
    lookup = Lookup(selector_scope(cluster, cluster.guest_inventory))
    replicas: dict[tuple[int, str], tuple[str, Declaration]] = {}
    for entry in entries:
        unknown = [node for node in entry.nodes if view.nodes is not None and node not in view.nodes]
        if unknown:
            raise UsageError(
                f"{unknown[0]} is not a cluster node", hint=unknown_node_hint(unknown[0], sorted(view.nodes or ()))
            )
        selection = lookup.select(parse(entry.guests))
        if selection.uncertain:
            vmid, term = selection.uncertain[0]
            raise Refused(
                f"cannot determine whether {term!r} selects guest {vmid}: the required data could not be read"
            )
        for vmid in selection.vmids:
            source = view.node_of(vmid)
            for node in entry.nodes:
                if (vmid, node) in replicas:
                    raise UsageError(f"the file declares a replica of guest {vmid} on {node} twice")
                if node != source:
                    replicas[vmid, node] = source, entry
    return replicas
