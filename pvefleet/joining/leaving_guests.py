"""Steps of ``cluster.remove --drain``: migrate all guests off the node and delete replication jobs that target it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pvefleet.cluster import removal
from pvefleet.cluster.verdict import MET, Check, Verdict, first_unmet
from pvefleet.drain.emptying import Emptied
from pvefleet.drain.going_down import gone
from pvefleet.drain.guest_verdicts import GuestVerdicts, Wish
from pvefleet.drain.node_steps import emptying_steps, left_step, service_step
from pvefleet.engine.procedure import Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.replication_jobs import copies_to, view_of_record
from pvefleet.joining.delnode import Leaving
from pvefleet.replication.replication_steps import OldJob, Removal, delete_step

EVERYBODY = Wish(all=True)
_NEW_MANAGER = 300.0
"""Seconds for HA to elect a new CRM master if the powered-off node was the master."""

Jobs = tuple[OldJob, ...]


def jobs_back(verdicts: GuestVerdicts) -> Iterator[Jobs]:
    """Yield groups of replication jobs that will reverse direction and target the node after the migration.

    Jobs for which this is certain form one group. Each job of a guest that HA places is a group of its own.
    """
    certain = tuple(OldJob(migration.job, migration.off) for migration in verdicts.migrations if migration.job)
    yield from ((certain,) if certain else ())
    yield from ((OldJob(migration.job, migration.off),) for migration in verdicts.by_ha if migration.job)


def emptying(leaving: Leaving, emptied: Emptied, jobs: Sequence[Jobs], *, rests: bool) -> Iterator[Step]:
    """Yield the steps that drain the leaving node. *rests* is true if it is already in HA maintenance mode."""
    for step in emptying_steps(emptied, rests=rests):
        if step.id == f"maintenance/{leaving.node}":
            yield replace(step, restored_by=end_maintenance(leaving).id, undo=None, temporary=False)
        else:
            yield step
    left = left_step(emptied)
    yield replace(left, done=(partial(_or_off, checks=left.done, leaving=leaving),))
    for group in jobs:
        step = delete_step(group, Removal.DELETE, through=leaving.through)
        ids = tuple(job.id for job in group)
        yield replace(step, done=(partial(_not_back, checks=step.done, jobs=ids, node=leaving.node),), atomic=False)


def _or_off(facts: ClusterFacts, *, checks: tuple[Check, ...], leaving: Leaving) -> Verdict:
    """Check that *checks* pass, or that the node is already off and owns no guests. Its maintenance is over by then."""
    off = (
        partial(gone, node=leaving.node),
        partial(removal.empty, node=leaving.node, pve_name=leaving.pve_name),
    )
    return MET if first_unmet(off, facts).met else first_unmet(checks, facts)


def _not_back(facts: ClusterFacts, *, checks: tuple[Check, ...], jobs: Sequence[str], node: str) -> Verdict:
    """Check that *checks* pass, or that none of *jobs* targets *node*: HA may have chosen an unexpected node."""
    view = view_of_record(facts)
    targets_node = view is None or any(job.id in jobs and copies_to(view, job) == node for job in view.jobs)
    return first_unmet(checks, facts) if targets_node else MET


def end_maintenance(leaving: Leaving) -> Step:
    """Return the step that disables HA maintenance mode, which is impossible once the node has left the nodelist."""
    step = service_step(leaving.node, leaving.pve_name, leaving.through)
    title = f"disable HA maintenance mode for {leaving.node} before it leaves the nodelist"
    return replace(step, title=title, gate_timeout=_NEW_MANAGER)
