"""Observe the volumes that a finding about endangered data concerns. They still exist when the finding has gone."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime

from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.jobs import REPLICATION_OVERWRITES_DATA
from pvefleet.core.findings.replication import GUEST_NOT_AT_JOB_SOURCE, POWER_ON_OVERWRITES_DATA
from pvefleet.engine.journal import step_history
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.facts.guests.unsynced_replicas import unsynced_replicas
from pvefleet.features.guests.replicas.lost_disks import disks_of
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.jobs import ReplicationView, effective_target
from pvefleet.model.replicas.target_only import target_only_data
from pvefleet.model.replicas.unsalvaged import job_to, unsalvaged_findings
from pvefleet.model.replicas.volumes import replication_time_of

Place = tuple[int, str]
"""A VMID, and a node that has or may have volumes of that guest."""

_GUEST_VOLUME = re.compile(r"(vm|base|subvol|basevol)-[0-9]+-")
_GUEST_OF_SNAPSHOT = re.compile(r"__replicate_([0-9]+)-")


@dataclass(frozen=True, slots=True)
class Volumes:
    """A guest's replicated volumes on one node. Times are those in the names of the replication snapshots.

    Attributes:
        attached: the sorted times of each volume that has the name of a guest's disk.
        renamed: the newest time of each other volume, such as a salvaged one. No replication reaches these.
        is_synced: the guest's present owner has replicated to this node.
        has_own_data: whether the volumes hold data that the owner lacks; None if they were not compared.
        is_job_enabled: a job may have changed the volumes without completing its run.
    """

    attached: tuple[tuple[int, ...], ...] = ()
    renamed: tuple[int, ...] = ()
    is_synced: bool = False
    has_own_data: bool | None = None
    is_job_enabled: bool = False


@dataclass(frozen=True, slots=True)
class DataObservation:
    """What one check shows about endangered data. The default shows nothing.

    Attributes:
        clock: the cluster's time, in seconds since the epoch.
        endangered: the places whose unreplicated data each finding is about, by the finding's code and subject.
        volumes: has no entry for a node without volumes of the guest.
        listed: the nodes whose replication snapshots were listed.
        owners: the node of each guest.
        job_targets: the node that each job writes to.
        has_disks: whether a guest's node has its ZFS disks. A guest for which that is unknown has no entry.
        given_up: when the operator last accepted the loss of each guest's unreplicated data.
    """

    clock: float = 0.0
    endangered: Mapping[tuple[str, str], frozenset[Place]] = field(default_factory=dict)
    volumes: Mapping[Place, Volumes] = field(default_factory=dict)
    listed: frozenset[str] = frozenset()
    owners: Mapping[int, str] = field(default_factory=dict)
    job_targets: Mapping[str, str] = field(default_factory=dict)
    has_disks: Mapping[int, bool] = field(default_factory=dict)
    given_up: Mapping[int, float] = field(default_factory=dict)


def observe_data(cluster: Cluster, findings: Iterable[Finding], runs: Iterable[KnownRun]) -> DataObservation:
    """Return the observation for a check with these *findings*. Only *runs* show what the operator has given up."""
    cluster = with_advice_facts(cluster)
    view = cluster.replication
    endangered = {
        (finding.code, finding.subject): frozenset(
            place for place in _places(cluster, finding) if not _is_migrating(view, place[0])
        )
        for finding in findings
    }
    return DataObservation(
        clock=view.clock,
        endangered={key: places for key, places in endangered.items() if places},
        volumes=dict(_volumes(cluster, view)),
        listed=frozenset(name for name, owner in view.owners.items() if owner.replication_snapshots is not None),
        owners={vmid: view.node_of(vmid) for vmid in view.guests.or_else(())},
        job_targets={job.id: effective_target(view, job) for job in view.jobs},
        has_disks=dict(_has_disks(view)),
        given_up=_given_up(runs),
    )


def _places(cluster: Cluster, finding: Finding) -> list[Place]:
    view = cluster.replication
    if finding.code == POWER_ON_OVERWRITES_DATA:
        return [(int(vmid), finding.subject) for vmid in finding.affected]
    if finding.code == UNREPLICATED_DATA:
        return [(vmid, node) for vmid, node in unsalvaged_findings(cluster) if str(vmid) == finding.subject]
    job = view.jobs_by_id.get(finding.subject)
    if job is None:
        return []
    is_about_to_reverse = finding.code == GUEST_NOT_AT_JOB_SOURCE and job.target == view.node_of(job.guest)
    if is_about_to_reverse or finding.code == REPLICATION_OVERWRITES_DATA:
        return [(job.guest, effective_target(view, job))]
    return []


def _is_migrating(view: ReplicationView, vmid: int) -> bool:
    """Check for a migration. Its last moments look like a recovery, because it reverses the job after the move."""
    conf = view.configs.get(vmid)
    return conf is not None and conf.get("lock") == "migrate"


def _volumes(cluster: Cluster, view: ReplicationView) -> Iterator[tuple[Place, Volumes]]:
    unsynced = set(unsynced_replicas(cluster))
    for node, member in view.owners.items():
        attached, renamed = defaultdict[int, list[tuple[int, ...]]](list), defaultdict[int, list[int]](list)
        for dataset, snapshots in (member.replication_snapshots or {}).items():
            times = tuple(sorted(replication_time_of(name) or 0 for name in snapshots))
            for vmid in {int(match[1]) for name in snapshots if (match := _GUEST_OF_SNAPSHOT.match(name))}:
                if _GUEST_VOLUME.match(dataset.rpartition("/")[2]):
                    attached[vmid].append(times)
                else:
                    renamed[vmid].append(times[-1])
        for vmid in attached.keys() | renamed.keys():
            owner, job = view.owners.get(view.node_of(vmid)), job_to(view, vmid, node)
            state = owner.states.get((vmid, node)) if owner and owner.states else None
            own_data = None
            if owner and (vmid, node) in unsynced:
                own_data = target_only_data(cluster, job.id if job else f"{vmid}-0", source=owner.name, target=node)
            volumes = Volumes(
                attached=tuple(attached[vmid]),
                renamed=tuple(renamed[vmid]),
                is_synced=bool(state and state.last_sync) and (vmid, node) not in unsynced,
                has_own_data=None if own_data is None else bool(own_data),
                is_job_enabled=job is not None and not job.disabled,
            )
            yield (vmid, node), volumes


def _has_disks(view: ReplicationView) -> Iterator[tuple[int, bool]]:
    for vmid, conf in view.configs.items() if view.storages.is_read else ():
        owner, disks = view.owners.get(view.node_of(vmid)), disks_of(vmid, conf, view.storages.value)
        # The listing also has the name of each available pool.
        if disks and owner and owner.disks and all(name.partition("/")[0] in owner.disks for name in disks):
            yield vmid, disks <= owner.disks


def _given_up(runs: Iterable[KnownRun]) -> dict[int, float]:
    found: dict[int, float] = {}
    for run in runs:
        for risk in run.header.accepted:
            vmid = risk.subject.partition("-")[0]
            is_loss = risk.code in (UNREPLICATED_DATA, REPLICATION_OVERWRITES_DATA) and vmid.isdecimal()
            if is_loss and step_history(run.entries).acted:
                started = datetime.fromisoformat(run.header.started).timestamp()
                found[int(vmid)] = max(started, found.get(int(vmid), 0.0))
    return found
