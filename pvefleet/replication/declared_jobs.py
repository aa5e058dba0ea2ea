"""Replication jobs as a file asks for them, and what has to be done to the cluster's own until they are so.

A file says on which nodes a guest has its disks, not from where to where: so it still holds after a migration, which
turns the guest's job round.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.node_name import hint_at
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.guest_list import universe
from pvefleet.guests.replication_jobs import JobSettings, copies_to, free_id, settings_of
from pvefleet.guests.replication_view import JobPlace, ReplicationView
from pvefleet.guests.selector import Lookup, parse


@dataclass(frozen=True, slots=True)
class Declaration:
    """One entry of a file.

    Attributes:
        guests: a selector, as ``--guests`` takes it.
        nodes: those that have the guests' disks: a copy goes to each but the one that the guest is on.
        comments: does the entry say what the comment is? Else it stays as it is.
    """

    guests: str
    nodes: tuple[str, ...]
    settings: JobSettings
    comments: bool


@dataclass(frozen=True, slots=True)
class Changed:
    """A job that is to be changed."""

    id: str
    source: str
    target: str
    before: JobSettings
    after: JobSettings

    @property
    def place(self) -> JobPlace:
        """Where it runs."""
        return JobPlace(self.id, self.source, self.target)

    @property
    def enables(self) -> bool:
        """Will it run again?"""
        return self.before.disabled and not self.after.disabled


def difference(
    facts: ClusterFacts, view: ReplicationView, entries: Sequence[Declaration]
) -> tuple[dict[JobPlace, JobSettings], list[Changed], list[ReplicationJob]]:
    """Return the jobs to make, with their settings, those to change, and those that no entry asks for.

    *view* is what a node with quorum has. *facts* hold GUEST_CONFIGS, and GUESTS where a selector goes by state. An
    error where two entries ask for the same copy, it is not known which guests are meant, or a job that is asked for
    is just being removed.
    """
    wanted = _wanted(facts, view, entries)
    there = {(job.guest, copies_to(view, job)): job for job in view.jobs}
    taken = {job.id for job in view.jobs}
    made = {}
    changed = []
    for (guest, target), (source, entry) in sorted(wanted.items()):
        job = there.get((guest, target))
        if job is None:
            place = JobPlace(free_id(taken, guest), source, target)
            made[place] = entry.settings
            taken.add(place.job)
            continue
        if job.remove_job:
            hint = f"wait until the job is gone: {PROGRAM} replication.status"
            raise Refused(f"replication job {job.id} is being removed", hint=hint)
        before = settings_of(job)
        after = entry.settings if entry.comments else replace(entry.settings, comment=before.comment)
        if after != before:
            changed.append(Changed(job.id, source, target, before, after))
    others = [job for key, job in there.items() if key not in wanted and not job.remove_job]
    return made, changed, others


def _wanted(
    facts: ClusterFacts, view: ReplicationView, entries: Sequence[Declaration]
) -> dict[tuple[int, str], tuple[str, Declaration]]:
    """Return each copy that is asked for, by guest and node, with the node that the guest is on."""
    everybody = Lookup(universe(facts, guest_inventory(facts)))
    found: dict[tuple[int, str], tuple[str, Declaration]] = {}
    for entry in entries:
        unknown = [node for node in entry.nodes if view.nodes is not None and node not in view.nodes]
        if unknown:
            raise UsageError(f"{unknown[0]} is not a cluster node", hint=hint_at(unknown[0], view.nodes or ()))
        selection = everybody.select(parse(entry.guests))
        if selection.unsure:
            vmid, term = selection.unsure[0]
            raise Refused(
                f"cannot determine whether {term!r} selects guest {vmid}: the required data could not be read"
            )
        for vmid in selection.vmids:
            source = view.node_of(vmid)
            for node in entry.nodes:
                if (vmid, node) in found:
                    raise UsageError(f"the file declares a replica of guest {vmid} on {node} twice")
                if node != source:
                    found[vmid, node] = source, entry
    return found
