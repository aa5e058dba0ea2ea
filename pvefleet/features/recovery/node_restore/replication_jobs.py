"""Disable the replication to a restored node, and enable each job again if it cannot overwrite any data there."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.core.formatting import listed
from pvefleet.engine.commands import Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, DecisionStep
from pvefleet.engine.targets import guests_of_jobs
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.owed import held_guests
from pvefleet.model.replicas.target_only import target_only_data, unavailable_for_guest
from pvefleet.model.verdict import MET, Verdict, unmet

_TIMEOUT = 30.0


def have_state(cluster: Cluster, *, node: str, jobs: Sequence[str], disabled: bool) -> Verdict:
    """Check that *node* shows all these jobs as disabled, or all as enabled."""
    config = cluster.node(node).replication_jobs.value
    others = [job.id for job in config.jobs if job.id in jobs and job.disabled != disabled]
    state = "enabled" if disabled else "disabled"
    return unmet(f"replication job {listed(others)} is still {state}") if others else MET


def is_safe_to_enable(cluster: Cluster, *, job: str) -> Verdict:
    """Check that a run of *job* would destroy nothing on its target."""
    view, held = cluster.replication, held_guests(cluster).or_none
    entry = view.jobs_by_id.get(job)
    if entry is None or held is None:
        return unmet("the job or the held guests could not be read")
    vmid, source, target = entry.guest, view.node_of(entry.guest), entry.target
    if vmid in held or source == target:
        return unmet(f"guest {vmid} is held, or has moved to {target}")
    if unavailable := unavailable_for_guest(cluster, target, vmid):
        return unmet(unavailable.explanation)
    unreplicated = target_only_data(cluster, job, source=source, target=target)
    if unreplicated is None:
        return unmet(f"the volumes of guest {vmid} could not be compared")
    return unmet(f"{target} has data of guest {vmid} that {source} lacks") if unreplicated else MET


def _stays_disabled(cluster: Cluster, *, job: str) -> Verdict:
    verdict = is_safe_to_enable(cluster, job=job)
    return Verdict(not verdict.met, verdict.why)


def disable_step(node: str, jobs: Sequence[str]) -> ActionStep:
    """Return the step that disables *jobs* through *node*."""
    return ActionStep(
        id="disable-jobs",
        title=f"disable the replication that could overwrite old disks: {listed(jobs)}",
        gate=(partial(is_pmxcfs_writable, node=node),),
        gate_timeout=_TIMEOUT,
        continues_after_failure=True,
        act=tuple(Command(node, ("pvesr", "disable", job), _TIMEOUT) for job in jobs),
        targets=guests_of_jobs(jobs),
        done=(partial(have_state, node=node, jobs=jobs, disabled=True),),
        timeout=_TIMEOUT,
    )


def enable_lane(node: str, job: str) -> Lane:
    """Return the lane that enables *job* through *node*, unless its target has data that the source lacks."""
    writable, safe = partial(is_pmxcfs_writable, node=node), partial(is_safe_to_enable, job=job)
    enable = ActionStep(
        id=f"enable/{job}",
        title=f"enable replication job {job}",
        allow_cached_facts=True,
        gate=(writable, safe),
        gate_timeout=_TIMEOUT,
        act=(Command(node, ("pvesr", "enable", job), _TIMEOUT),),
        targets=guests_of_jobs((job,)),
        done=(partial(have_state, node=node, jobs=(job,), disabled=False),),
        timeout=_TIMEOUT,
    )
    compare = DecisionStep(
        id=f"compare/{job}",
        title=f"check that replication job {job} overwrites no data",
        gate=(writable,),
        gate_timeout=_TIMEOUT,
        skip_if=partial(_stays_disabled, job=job),
        skips=(enable.id,),
    )
    return Lane((compare, enable), final=True)
