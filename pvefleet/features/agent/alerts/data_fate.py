"""Decide what has become of endangered data. Its finding disappears when the data is saved, and when it is lost."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from pvefleet.core.advice import manual_step
from pvefleet.core.finding import Finding, Severity
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.jobs import REPLICATION_OVERWRITES_DATA
from pvefleet.core.findings.replication import GUEST_NOT_AT_JOB_SOURCE, ONLY_REPLICAS_REMAIN, POWER_ON_OVERWRITES_DATA
from pvefleet.core.formatting import listed
from pvefleet.features.agent.alerts.causes import Located
from pvefleet.features.agent.alerts.data_observation import DataObservation, Place, Volumes
from pvefleet.features.agent.alerts.event import EventState

_UNREPLICATED = (POWER_ON_OVERWRITES_DATA, REPLICATION_OVERWRITES_DATA, UNREPLICATED_DATA, GUEST_NOT_AT_JOB_SOURCE)
_DOUBT_SECONDS = 600.0
"""The time in which a pool may still be imported, or a transfer complete, and show what has become of the data."""
_AFTER_LOSS = manual_step("Tell the owners of the guests, and check whether a backup has the data")
_CHECK_DATA = manual_step("Check that the guest has its latest data, or that you have a copy of it")


class Fate(StrEnum):
    """What has become of unreplicated data."""

    ENDANGERED = "endangered"
    """The data is still there, or may be: its node is offline or has only just returned."""
    UNKNOWN = "unknown"
    SAFE = "safe"
    """The data was saved or given up on purpose, or there was none."""
    LOST = "lost"


@dataclass(frozen=True, slots=True)
class WatchedData:
    """The unreplicated data of a guest on its former *node*. The alert state stores these fields.

    Attributes:
        owner: the guest's node when the data was last endangered.
        noticed: the cluster's time when the data was first reported.
        replicated: the time of the last replication before the guest left, or an earlier time; 0 if unknown.
            Volumes that were salvaged after an earlier failure are older.
        volume_count: how many volumes must be saved.
        was_seen: a comparison has found the data. Until then, the guest may have written nothing.
        unknown_for: for how many seconds the node's volumes have shown neither the data nor its fate.
    """

    vmid: int
    node: str
    owner: str = ""
    noticed: float = 0.0
    replicated: int = 0
    volume_count: int = 1
    was_seen: bool = False
    fate: Fate = Fate.ENDANGERED
    unknown_for: float | None = None

    @property
    def place(self) -> Place:
        """The VMID and the node."""
        return self.vmid, self.node


def watch(
    watched: Sequence[WatchedData], finding: Finding, seen: DataObservation, nodes: frozenset[str], elapsed: float
) -> tuple[WatchedData, ...]:
    """Return the data that the alert about *finding* covers, each with its fate.

    *nodes* are the cluster's nodes, and *elapsed* is the time since the last check.
    """
    by_place = {data.place: data for data in watched}
    for place in seen.endangered.get((finding.code, finding.subject), ()):
        if place not in by_place or by_place[place].fate is Fate.SAFE:
            by_place[place] = _newly_endangered(place, seen)
    return tuple(_advanced(by_place[place], seen, nodes, elapsed) for place in sorted(by_place))


def data_of_older_alert(finding: Finding, seen: DataObservation) -> tuple[WatchedData, ...]:
    """Return the data of a firing alert whose state has no record of it, because an earlier release wrote that."""
    node = finding.subject if finding.code == POWER_ON_OVERWRITES_DATA else seen.job_targets.get(finding.subject)
    if finding.code not in _UNREPLICATED or node is None:
        return ()
    return tuple(WatchedData(int(vmid), node, noticed=seen.clock) for vmid in finding.affected)


def _newly_endangered(place: Place, seen: DataObservation) -> WatchedData:
    vmid, node = place
    owner = seen.owners.get(vmid, "")
    # The guest's current disks still have the snapshot from which it was recovered.
    oldest = [times[0] for times in seen.volumes.get((vmid, owner), Volumes()).attached]
    replicated = min(oldest, default=0)
    return WatchedData(vmid, node, owner, seen.clock, replicated, max(1, oldest.count(replicated)))


def _advanced(data: WatchedData, seen: DataObservation, nodes: frozenset[str], elapsed: float) -> WatchedData:
    if data.fate is Fate.SAFE:
        return data
    volumes = seen.volumes.get(data.place, Volumes())
    if volumes.has_own_data:
        replicated = min(times[-1] for times in volumes.attached)
        count = max(len(volumes.attached), data.volume_count) if data.was_seen else len(volumes.attached)
        owner = seen.owners.get(data.vmid, "")
        data = replace(data, owner=owner, replicated=replicated, volume_count=count, was_seen=True)
    is_reported = any(data.place in places for places in seen.endangered.values())
    if volumes.has_own_data or is_reported or (data.node in nodes and data.node not in seen.listed):
        return replace(data, fate=Fate.ENDANGERED, unknown_for=None)
    fate = _fate(data, volumes, seen)
    unknown_for = 0.0 if data.unknown_for is None else data.unknown_for + elapsed
    if fate is Fate.UNKNOWN and unknown_for < _DOUBT_SECONDS:
        fate = Fate.ENDANGERED
    return replace(data, fate=fate, unknown_for=unknown_for)


def _fate(data: WatchedData, volumes: Volumes, seen: DataObservation) -> Fate:
    """Return the fate of data that no finding reports any more. Its node was listed, or has left the cluster."""
    saved = sum(time >= data.replicated for time in volumes.renamed)
    if saved:
        return Fate.SAFE if data.replicated and saved >= data.volume_count else Fate.UNKNOWN
    is_overwritten = _is_overwritten(data, volumes, seen)
    if is_overwritten or not volumes.attached:
        if seen.given_up.get(data.vmid, 0.0) > (data.replicated or data.noticed):
            return Fate.SAFE
        return Fate.LOST if is_overwritten else Fate.UNKNOWN
    had_no_data = volumes.has_own_data is False and not volumes.is_job_enabled
    return Fate.SAFE if had_no_data else Fate.UNKNOWN


def _is_overwritten(data: WatchedData, volumes: Volumes, seen: DataObservation) -> bool:
    if seen.owners.get(data.vmid) == data.node:
        # A migration back replicates first. A recovery from a failed owner starts the guest on its old disks instead.
        return data.owner in seen.listed and any(times[-1] >= data.noticed for times in volumes.attached)
    return volumes.is_synced or (data.was_seen and volumes.has_own_data is False)


def loss_finding(finding: Finding, lost: Sequence[WatchedData]) -> Finding:
    """Return *finding* as the report that the *lost* data was overwritten."""
    places = sorted(data.place for data in lost)
    names = listed([f"guest {vmid} on {node}" for vmid, node in places])
    message = f"the unreplicated data of {names} was overwritten and is lost"
    if not all(data.was_seen for data in lost):
        message = f"the old disks of {names} were overwritten: any unreplicated data on them is lost"
    return _as_loss(replace(finding, affected=tuple(str(vmid) for vmid, _ in places)), message)


def ending(located: Located, watched: Sequence[WatchedData], seen: DataObservation) -> tuple[EventState, Finding]:
    """Return the last message of an alert whose finding has disappeared, and none of whose data was overwritten."""
    finding = located.finding
    if finding.code in _UNREPLICATED:
        is_safe = bool(watched) and all(data.fate is Fate.SAFE for data in watched)
    elif finding.code == ONLY_REPLICAS_REMAIN:
        # On another node, the guest runs from a replica.
        vmid = int(finding.subject)
        is_safe = seen.has_disks.get(vmid, False) and seen.owners.get(vmid) in located.nodes
    elif finding.code == IMPORT_PENDING:
        if seen.has_disks.get(int(finding.subject)) is False:
            message = f"a disk of guest {finding.subject} is missing after the import has ended: its data is lost"
            return EventState.LOST, _as_loss(finding, message)
        # A rollback leaves no trace, so it cannot be told from an import that was ended in time.
        is_safe = False
    else:
        is_safe = True
    if is_safe:
        return EventState.RESOLVED, finding
    message = "this alert has ended, but it is unknown whether the data was saved or lost"
    return EventState.UNKNOWN, _reworded(finding, message).with_advice((_CHECK_DATA,))


def _as_loss(finding: Finding, message: str) -> Finding:
    return replace(_reworded(finding, message), severity=Severity.CRITICAL).with_advice((_AFTER_LOSS,))


def _reworded(finding: Finding, message: str) -> Finding:
    return replace(finding, message=message, evidence=(f"the alert was: {finding.message}", *finding.evidence))
