"""The unreplicated data that a guest has left on a former owner, and that is neither salvaged nor given up yet.

:mod:`pvefleet.model.replicas.target_only` decides what a replication would destroy. This module adds the nodes that
cannot be compared, and builds the findings for the engine and for the reports.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, manual_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.jobs import REPLICATION_OVERWRITES_DATA
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.guard import GUARD, GuardAction
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.unsynced_replicas import unsynced_replicas
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.replicas.jobs import ReplicationView, effective_target, replication_view
from pvefleet.model.replicas.target_only import TargetOnlyData, pool_of, target_only_data
from pvefleet.model.replicas.unreplicated import DisplacedGuest, displaced_guests, overwrite_cause

READS = frozenset({HA, REPLICATION, GUEST_CONFIGS, ZFS})
"""The sections that :func:`data_at_stake` needs."""

_SALVAGE = pvefleet_step("Save the unreplicated data", TaskCall("guest.salvage --node {node} --guests {guest}"))
_DISABLE_AND_SALVAGE = (
    pvefleet_step("Disable the job before its next attempt", TaskCall("replication.disable {subject}")),
    _SALVAGE,
    pvefleet_step("Enable the job again", TaskCall("replication.enable {subject}")),
)
_WAIT_FOR_NODE = (
    manual_step("Postpone this change until {node} is back and its data is salvaged"),
    pvefleet_step("Check the nodes", TaskCall("cluster.status")),
)
_WITHOUT_FAILBACK = pvefleet_step(
    "turn off its failback, and repeat the change",
    TaskCall("ha.set {subject} --failback no"),
    condition="To let HA manage the guest before {node} is back",
)
_UNBLOCK = (
    manual_step("Remove that obstacle, for example by freeing space on {node}; the guard then continues by itself"),
    pvefleet_step("Check the result", TaskCall("cluster.status --watch 10")),
    replace(_SALVAGE, text="salvage it, and delete the salvaged disks", condition="If the data is not needed"),
)
_CHECK_SOURCES = (pvefleet_step("Find out what could not be read", TaskCall("cluster.check")),)


@dataclass(frozen=True, slots=True)
class DataAtStake:
    """The data of a guest that a replication to *node* would destroy.

    Attributes:
        is_certain: False if the volumes could not be compared, although the guest may have run on *node*.
        evidence: the data, or why it is unknown.
        fix: the way forward, with the placeholders of FOV-W-0020.
    """

    vmid: int
    node: str
    is_certain: bool
    evidence: tuple[str, ...]
    fix: Fix = ()

    @property
    def description(self) -> str:
        """The clause ``pve02 has unreplicated data of guest 100``."""
        return f"{self.node} {'has' if self.is_certain else 'may have'} unreplicated data of guest {self.vmid}"

    def finding(self, message: str) -> Finding:
        """Return the finding for a change that would destroy the data."""
        return UNREPLICATED_DATA.finding(str(self.vmid), message, self.evidence, fix=self.fix, node=self.node)


def job_to(view: ReplicationView, vmid: int, node: str) -> ReplicationJob | None:
    """Return the job that replicates the guest to *node*, which a migration to that node runs too."""
    jobs = (job for job in view.jobs_of(vmid) if not job.remove_job and effective_target(view, job) == node)
    return next(jobs, None) if view.node_of(vmid) != node else None


def data_at_stake(facts: ClusterFacts, vmid: int, node: str) -> DataAtStake | None:
    """Return what a replication of the guest to *node* would destroy, or None."""
    view = replication_view(facts)
    if view.file is None or not view.guests.is_read:
        why = "replication.cfg or the guest list could not be read"
        return DataAtStake(vmid, node, False, (why,), _CHECK_SOURCES)
    job = job_to(view, vmid, node)
    if job is None:
        return None
    displaced = _displaced_by_job(facts).get(job.id)
    if displaced is None and not job.disabled:
        # The scheduler has been replicating the guest from its present owner.
        return None
    found = target_only_data(facts, job.id, source=view.node_of(vmid), target=node)
    if found is not None:
        # A run fails on a volume without a common snapshot, and leaves that volume as it is.
        evidence = tuple(data.description for data in found if not data.unrelated)
        return DataAtStake(vmid, node, True, evidence) if evidence else None
    if displaced is None or displaced.new_job:
        return None
    never_synced = f"replication job {job.id} has not succeeded since guest {vmid} arrived on {displaced.owner}"
    if facts.responding_node(node) is None:
        fix = (_WITHOUT_FAILBACK, *_WAIT_FOR_NODE) if _is_ignored_with_failback(facts, vmid) else _WAIT_FOR_NODE
        return DataAtStake(vmid, node, False, (never_synced, f"{node} is unreachable"), fix)
    return DataAtStake(vmid, node, False, (never_synced, "the ZFS volumes could not be compared"), _CHECK_SOURCES)


def _is_ignored_with_failback(facts: ClusterFacts, vmid: int) -> bool:
    ha = build_ha_model(facts)
    resources = (resource for resource in ha.resources.value.values() if resource.vmid == vmid)
    is_ignored = any(resource.state == "ignored" and resource.failback is not False for resource in resources)
    return is_ignored and bool(ha.all_support_rules)


@cached_per_facts
def _displaced_by_job(facts: ClusterFacts) -> Mapping[str, DisplacedGuest]:
    return {guest.job.id: guest for node in facts.nodes for guest in displaced_guests(facts, node.name)}


def unsalvaged_findings(facts: ClusterFacts) -> Mapping[tuple[int, str], Finding]:
    """Return a finding for each guest and member node with unreplicated data. It is critical if a run is to come."""
    facts = with_advice_facts(facts)
    if not all(ZFS in node.sections for node in facts.responding_nodes):
        return {}
    found = {(vmid, node): _unsalvaged_finding(facts, vmid, node) for vmid, node in unsynced_replicas(facts)}
    return {replica: finding for replica, finding in found.items() if finding}


def _unsalvaged_finding(facts: ClusterFacts, vmid: int, node: str) -> Finding | None:
    job = job_to(replication_view(facts), vmid, node)
    if (job is None or job.disabled) and awaits_its_disks(facts, vmid):
        # The guest may have moved to this node after a configuration backup. A salvage would rename its current disks.
        return None
    displaced = _displaced_by_job(facts).get(job.id) if job else None
    at_stake = data_at_stake(facts, vmid, node) if displaced and displaced.confirmed else None
    if held := _held_finding(facts, vmid, node):
        return held
    if displaced and displaced.at_risk and at_stake and at_stake.is_certain:
        return _overwrite_finding(displaced, at_stake)
    data = _data_only_on(facts, vmid, node, job) or at_stake
    if data is None:
        return None
    fix = data.fix or (_SALVAGE,)
    return UNREPLICATED_DATA.finding(
        str(vmid), data.description, data.evidence, fix=fix, affected=(vmid,), node=node, guest=vmid
    )


def _held_finding(facts: ClusterFacts, vmid: int, node: str) -> Finding | None:
    """Return the finding for disks that the guard protects. No replication can overwrite them."""
    guard = seen.or_none if (seen := facts.node(node).get(GUARD)) else None
    if guard is None or (hold := guard.holds.get(vmid)) is None or not hold.is_protected:
        return None
    message, fix = (
        f"the guard on {node} holds unreplicated data of guest {vmid}, and is about to salvage it",
        (_SALVAGE,),
    )
    if hold.is_blocked and (entry := guard.last(GuardAction.BLOCKED, vmid)):
        message = f"replication of guest {vmid} to {node} is blocked to protect unreplicated data: {entry.text}"
        return UNREPLICATED_DATA.finding(str(vmid), message, fix=_UNBLOCK, affected=(vmid,), node=node, guest=vmid)
    return UNREPLICATED_DATA.finding(str(vmid), message, fix=fix, affected=(vmid,), node=node, guest=vmid)


def awaits_its_disks(facts: ClusterFacts, vmid: int) -> bool:
    """Check that a restore holds the guest until its disks are verified. The status reports that hold."""
    owner = facts.responding_node(replication_view(facts).node_of(vmid))
    seen = owner.get(HELD_GUESTS) if owner else None
    held = seen.value.get(vmid) if seen and seen.or_none else None
    return held is not None and held.by == "node.restore" and not (held.released or held.site)


def _data_only_on(facts: ClusterFacts, vmid: int, node: str, job: ReplicationJob | None) -> DataAtStake | None:
    """Return the data that a run would destroy, and also the guest's writes on *node* that no run would reach."""
    owner = replication_view(facts).node_of(vmid)
    found = target_only_data(facts, job.id if job else f"{vmid}-0", source=owner, target=node)
    if found is None:
        found = _writes_without_comparison(facts, vmid, node) if job and job.disabled else ()
    evidence = tuple(data.description for data in found if data.written or (job and not data.unrelated))
    return DataAtStake(vmid, node, True, evidence) if evidence else None


def _writes_without_comparison(facts: ClusterFacts, vmid: int, node: str) -> tuple[TargetOnlyData, ...]:
    """Return the guest's VM disks on *node* that were written to. That needs no facts from the guest's owner."""
    pool = pool_of(facts, node)
    if pool is None:
        return ()
    written = (name for name in pool.guest_disks.get(vmid, ()) if pool.has_changed(name))
    return tuple(TargetOnlyData("", name, pool.datasets[name].written, (), unrelated=False) for name in written)


def _overwrite_finding(displaced: DisplacedGuest, data: DataAtStake) -> Finding:
    job = displaced.job
    message = f"the next run of replication job {job.id} would overwrite data that exists only on {data.node}"
    evidence = (*data.evidence, *([overwrite_cause(displaced)] if job.disabled or displaced.moved_by_ha else []))
    fix = (_SALVAGE,) if job.disabled else _DISABLE_AND_SALVAGE
    return REPLICATION_OVERWRITES_DATA.finding(
        job.id, message, evidence, fix=fix, affected=(data.vmid,), node=data.node, guest=data.vmid
    )
