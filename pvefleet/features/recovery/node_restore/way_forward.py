"""What to do about each guest that stays held, and which of these actions comes first."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from pvefleet.core.advice import (
    Fix,
    NextStep,
    NextStepKind,
    accept_step,
    manual_step,
    next_steps,
    pvefleet_step,
    remark,
    suggest,
)
from pvefleet.core.finding import Finding
from pvefleet.core.findings.node_restore import DISKS_NOT_VERIFIED
from pvefleet.core.formatting import selector_for
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.backup import standby
from pvefleet.features.guests.comparison.advice import NOT_DESTROYED, move_config
from pvefleet.features.guests.comparison.findings import data_finding, discrepancy_findings, doubt_findings
from pvefleet.features.guests.comparison.model import Comparison
from pvefleet.features.guests.comparison.staleness import awaits_verification, is_from_rebuild, listed_backups
from pvefleet.features.guests.start_checks import missing_options, missing_options_finding
from pvefleet.features.recovery.node_restore import disks
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import held_guests


def held_guest_finding(cluster: Cluster, comparison: Comparison, vmid: int, problem: str) -> Finding:
    """Return the finding for a guest that stays held because of *problem*."""
    evidence = [found.description for found in comparison.of(vmid) if found.description != problem]
    finding = DISKS_NOT_VERIFIED.finding(str(vmid), f"guest {vmid} stays held: {problem}", evidence)
    fix = _fix_for_guest(cluster, comparison, vmid)
    if fix and fix[0].kind is NextStepKind.MANUAL and all(found.volume for found in comparison.of(vmid)):
        keep = accept_step(f"{DISKS_NOT_VERIFIED}:{vmid}", condition="If the configured disks are the current ones")
        fix = (*fix[:-1], keep, fix[-1])
    return finding.with_advice(fix) if fix else finding


def unconfigured_findings(cluster: Cluster, comparison: Comparison) -> list[Finding]:
    """Return a finding for each VMID that has volumes or backups, but has lost its configuration."""
    guests = cluster.guests_by_vmid
    findings = (data_finding(cluster, comparison, vmid) for vmid in comparison.by_vmid if vmid not in guests)
    return list(filter(None, findings))


def unread_findings(cluster: Cluster, comparison: Comparison) -> Iterator[Finding]:
    """Yield a risk that can be accepted for each node, storage or standby that could not be compared."""
    yield from doubt_findings(comparison.doubts)
    yield from standby.unread_findings(cluster)


def _fix_for_guest(cluster: Cluster, comparison: Comparison, vmid: int) -> Fix:
    """Return the way to the guest's newest data; no steps if only the operator can judge its disks."""
    guest, instances = cluster.guests_by_vmid.get(vmid), cluster.nodes_with_process.get(vmid, ())
    members = [node for node in instances if node not in cluster.outside_hosts]
    if guest and is_from_rebuild(cluster, vmid) and len(instances) == len(members) == 1 and guest.node not in members:
        # The guest has migrated since the backup, and has kept running.
        return move_config(cluster, guest, members[0])
    causes = (*standby.start_findings(cluster, (vmid,)), *discrepancy_findings(cluster, comparison, (vmid,)))
    if cause := next((finding for finding in causes if str(vmid) in (finding.subject, *finding.affected)), None):
        return cause.advice
    return _fix_for_lost_disks(cluster, comparison, guest) if guest and disks.are_all_lost(cluster, guest) else ()


def _fix_for_lost_disks(cluster: Cluster, comparison: Comparison, guest: Guest) -> Fix:
    vmid, backups = guest.vmid, listed_backups(cluster)
    taken = next((point.taken for point in backups.by_vmid.get(vmid, ()) if point.is_usable), 0)
    replica = max(comparison.volumes.get(vmid, ()), key=lambda volume: volume.replicated_at, default=None)
    if replica and replica.replicated_at > taken:
        command = TaskCall("guest.switchover --guests", vmid, "--to", replica.node)
        text = "start the guest from its replica, which is newer than any backup"
        return (_unless_destroyed(cluster, (vmid,), text, command),)
    if taken:
        return (_restore_step(cluster, (vmid,)),)
    return (
        remark(f"No backup of guest {vmid} was found"),
        manual_step(f"destroy the guest, or end its hold with guest.start {vmid} --discard", condition="If it is lost"),
        pvefleet_step("check the backup storages", TaskCall("guest.backups", vmid), condition="Otherwise"),
    )


def _restore_step(cluster: Cluster, vmids: Collection[int]) -> NextStep:
    command = TaskCall("guest.restore", selector_for(vmids), "--held")
    return _unless_destroyed(cluster, vmids, "restore from the newest backup", command)


def _unless_destroyed(cluster: Cluster, vmids: Collection[int], text: str, command: TaskCall) -> NextStep:
    if any(is_from_rebuild(cluster, vmid) for vmid in vmids):
        return pvefleet_step(text, command, condition=NOT_DESTROYED)
    return pvefleet_step(text.capitalize(), command)


def first_action(cluster: Cluster, comparison: Comparison, *, node: str, accepted: Collection[str]) -> Fix:
    """Return what to do after *node* has no guest left to release; no steps if nothing remains on any node.

    Every node orders the held guests alike, so that the advice never goes back and forth. Whatever needs no decision
    comes first, and a guest without a configuration before the others.
    """
    members = {member.name: member for member in cluster.quorate_nodes or cluster.responding_nodes}
    holds, guests = held_guests(cluster).value, cluster.guests_by_vmid
    held = [
        guest
        for vmid, hold in sorted(holds.items())
        if (guest := guests.get(vmid))
        and guest.node in members
        and (awaits_verification(cluster, vmid) or (hold.released and not hold.site and guest.node == node))
    ]
    problems = {guest.vmid: disks.disk_problem(cluster, members[guest.node], guest.vmid, comparison) for guest in held}
    findings = unconfigured_findings(cluster, comparison)
    findings += (
        held_guest_finding(cluster, comparison, vmid, problem) for vmid, problem in problems.items() if problem
    )
    incomplete = {
        vmid: names for vmid, problem in problems.items() if not problem and (names := missing_options(cluster, vmid))
    }
    findings += (missing_options_finding(vmid, names) for vmid, names in incomplete.items())
    unread = [finding for finding in unread_findings(cluster, comparison) if finding.subject not in accepted]
    if unread and any(is_from_rebuild(cluster, guest.vmid) for guest in held):
        return next_steps(unread[0].advice, unread[0].code)
    verified = (guest for guest in held if not problems[guest.vmid] and guest.vmid not in incomplete)
    if ready := next((guest.node for guest in verified if guest.node != node), ""):
        return (suggest(TaskCall("node.restore", ready)),)
    first = min(findings, key=_needs_decision, default=None)
    if first is None:
        return ()
    advice = {int(finding.subject): finding.advice for finding in findings}
    lost = [vmid for vmid, fix in advice.items() if fix == (_restore_step(cluster, (vmid,)),)]
    return next_steps((_restore_step(cluster, lost),) if int(first.subject) in lost else first.advice, first.code)


def _needs_decision(finding: Finding) -> bool:
    first = next(step for step in finding.advice if step.kind is not NextStepKind.REMARK)
    return not first.command or first.condition not in ("", NOT_DESTROYED)
