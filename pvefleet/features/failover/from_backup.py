"""Lead the guests that a failover cannot move, because they have no replica, to their newest backups."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.core.advice import NextStep, manual_step, pvefleet_step, remark, suggest
from pvefleet.core.formatting import listed, selector_for, span
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.backup.backups import BACKUPS
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.replica_files import REPLICA_FILES
from pvefleet.facts.pve.ha import HA
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.starts import DEFAULT_START, StartPolicy, known_states
from pvefleet.features.guests.copy_advice import duplicate_step
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.listing import COPY_READS, copy_to_duplicate, spare_copies
from pvefleet.model.copies.old_volumes import old_volumes
from pvefleet.model.copies.restore_points import restore_points
from pvefleet.model.guests import owed
from pvefleet.model.replicas.unreplicated import is_down

READS = owed.READS | {*COPY_READS, BACKUPS, BLACK_BOX, HA, REPLICA_FILES}
"""A listing can take minutes, so it is read only after the other guests have started, or if none can be moved."""


def restore_advice(cluster: Cluster, options: FailoverOptions, vmids: Sequence[int]) -> Iterator[NextStep]:
    """Yield which of the guests have a backup, and last the command that restores those."""
    with if_polled():
        is_polled = cluster.was_polled(lambda node: node.newest_backups)
    if not (vmids and is_polled):
        return
    points, lost = restore_points(cluster, BACKUPS), options.lost
    left = (old_volumes(cluster, vmid, node.name) for vmid in vmids for node in cluster.responding_nodes)
    if unknown := [old.evidence[-1] for old in left if old.unknown]:
        yield remark(f"whether a newer copy exists is unknown: {'; '.join(unknown)}")
    newest = {vmid: points.by_vmid[vmid][0].taken for vmid in vmids if vmid in points.by_vmid}
    for vmid in vmids:
        if (copy := copy_to_duplicate(cluster, vmid)) and (copy.time or 0) > newest.get(vmid, 0):
            yield remark(
                f"the old disks of guest {vmid} on {copy.node} are its newest copy; repeat the failover afterwards"
            )
            yield duplicate_step(cluster, vmid, copy)
            return
    missing = [vmid for vmid in vmids if vmid not in newest]
    # Listing again does not help with the storages of a node that is down.
    down = {node.name for node in cluster.nodes if is_down(cluster, node.name)}
    gap = next((gap for gap in points.gaps if gap.node not in {lost, *down}), None)
    if missing and gap:
        text = f"no replica of {format_vmids(missing)}, and the backups are unknown: {gap.reason}. List them again"
        yield pvefleet_step(text, TaskCall("guest.backups", selector_for(missing)))
    elif missing:
        yield remark(f"no replica and no backup of {format_vmids(missing)} on the remaining nodes and their storages")
        others = [(vmid, copy) for vmid in missing for copy in spare_copies(cluster, vmid) if copy.time]
        for vmid, copy in others:
            yield remark(f"{copy.node} has {listed(copy.volumes)} of guest {vmid}, but {copy.problem}")
        only = "complete " if any(copy.missing for _, copy in others) else "current " if others else ""
        yield manual_step(f"repair {lost}, or move its disks to another server: they have the only {only}copy")
    if not newest:
        return
    now = max((machine.clock for machine in cluster.machines.values()), default=0.0)
    age = f"{'up to ' if len(newest) > 1 else ''}{span(max(0.0, now - min(newest.values())))}"
    kind = "complete and current " if any(spare_copies(cluster, vmid) for vmid in newest) else ""
    yield remark(f"no {kind}replica of {format_vmids(list(newest))}; the newest backup is {age} old")
    *later, first = _restore_commands(cluster, options, list(newest))
    yield from (pvefleet_step("restore the other guests afterwards", command) for command in later)
    yield suggest(first)


def _restore_commands(cluster: Cluster, options: FailoverOptions, vmids: Sequence[int]) -> list[TaskCall]:
    """Return the restores that start the same guests as the failover would have. The most urgent is the last."""
    if options.start is StartPolicy.WAS_RUNNING:
        states = known_states(cluster, options.lost)
        groups: dict[tuple[str, ...], list[int]] = {
            ("--start", "onboot"): [vmid for vmid in vmids if vmid not in states],
            (): [vmid for vmid in vmids if vmid in states],
        }
    else:
        groups = {() if options.start is DEFAULT_START else ("--start", options.start): list(vmids)}
    return [TaskCall("guest.restore", selector_for(group), *option) for option, group in groups.items() if group]
