"""Guests of a node that is to leave the cluster: by which steps all of them go, and nobody replicates there then."""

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
"""Seconds until HA has another manager, where the node that was switched off had it."""

Jobs = tuple[OldJob, ...]


def jobs_back(verdicts: GuestVerdicts) -> Iterator[Jobs]:
    """Yield the jobs that lead to where guests go, and back from there: together those of which that is certain."""
    ours = tuple(OldJob(one.job, one.off) for one in verdicts.migrations if one.job)
    yield from ((ours,) if ours else ())
    yield from ((OldJob(one.job, one.off),) for one in verdicts.by_ha if one.job)


def emptying(leaving: Leaving, emptied: Emptied, jobs: Sequence[Jobs], *, rests: bool) -> Iterator[Step]:
    """Yield the steps; *rests*: is the node in maintenance already?"""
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
    """Do the checks hold, or is the node off already, with no guest left there? Its maintenance is over by then."""
    off = (
        partial(gone, node=leaving.node),
        partial(removal.empty, node=leaving.node, pve_name=leaving.pve_name),
    )
    return MET if first_unmet(off, facts).met else first_unmet(checks, facts)


def _not_back(facts: ClusterFacts, *, checks: tuple[Check, ...], jobs: Sequence[str], node: str) -> Verdict:
    """Do the checks hold, or does none of these jobs lead to the node? HA may have chosen another one than expected."""
    view = view_of_record(facts)
    leads = view is None or any(job.id in jobs and copies_to(view, job) == node for job in view.jobs)
    return first_unmet(checks, facts) if leads else MET


def end_maintenance(leaving: Leaving) -> Step:
    """Return the step that has HA forget the node's maintenance: once it has left the nodelist nobody can."""
    step = service_step(leaving.node, leaving.pve_name, leaving.through)
    title = f"disable HA maintenance mode for {leaving.node} before it leaves the nodelist"
    return replace(step, title=title, gate_timeout=_NEW_MANAGER)
