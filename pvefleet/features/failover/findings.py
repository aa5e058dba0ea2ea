"""The findings that block a failover, and the rows of its plan."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.findings.evidence import SIGN_OF_LIFE
from pvefleet.core.findings.failover import (
    BACKUP_IS_NEWER,
    CONFIG_REFERS_TO_FAILED_NODE,
    DATA_LOSS_EXCEEDS_RPO,
    DEVICE_OF_FAILED_NODE,
    DISK_TIMES_DIFFER,
    FAILED_NODE_NOT_CHECKED,
    FAILED_NODE_STILL_RUNNING,
    FILE_MISSING_ON_TARGET,
    HA_NOT_RECOVERING,
    KEY_NOT_LOADED,
    MEMBER_UNREACHABLE,
    NO_CAPACITY_AT_NEWEST_REPLICA,
    NO_CAPACITY_FOR_GUEST,
    NO_QUORUM,
    NODE_MAY_HAVE_KEPT_RUNNING,
    NODES_DISAGREE,
    REPLICA_DATED_AFTER_FAILURE,
    REPLICA_IN_UNAVAILABLE_POOL,
    REPLICA_MODIFIED,
    REPLICA_OF_UNKNOWN_GUEST,
    REPLICA_TIMES_DIFFER,
)
from pvefleet.core.findings.guests import RUNS_WITHOUT_CONF
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.decision import Decision, Rejected, Relocated
from pvefleet.features.guests.placement.fit import doubt_findings
from pvefleet.features.guests.placement.host_tuning import host_tuning_findings
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.membership import unresponsive_members
from pvefleet.model.nodes.references import REPLICATION_CFG, find_node_references, is_ssh_key_of
from pvefleet.model.quorum import expected_votes as expected
from pvefleet.model.quorum.departure import left_membership_at
from pvefleet.model.replicas.jobs import cluster_time
from pvefleet.model.replicas.unreplicated import is_down, wait_for_recovery

_SAME_TIME_SECONDS = 60
"""Replicas whose times differ by at most this many seconds count as being from the same point in time."""
_DRAIN_FIX = (
    pvefleet_step("migrate its guests instead", TaskCall("node.drain {subject} --plan"), condition="If the node works"),
    pvefleet_step(
        "power it off first, on site or, if hosts.toml lists its BMC, with",
        TaskCall("node.power {subject} off"),
        condition="If the node is faulty",
    ),
)
"""The fix for a node that is still a cluster member."""
PER_GUEST_CODES = frozenset(
    {
        RUNS_WITHOUT_CONF,
        DATA_LOSS_EXCEEDS_RPO,
        BACKUP_IS_NEWER,
        REPLICA_MODIFIED,
        NO_CAPACITY_FOR_GUEST,
        DEVICE_OF_FAILED_NODE,
        FILE_MISSING_ON_TARGET,
        HA_NOT_RECOVERING,
        REPLICA_DATED_AFTER_FAILURE,
        NO_CAPACITY_AT_NEWEST_REPLICA,
        DISK_TIMES_DIFFER,
        KEY_NOT_LOADED,
        REPLICA_IN_UNAVAILABLE_POOL,
        REPLICA_OF_UNKNOWN_GUEST,
    }
)
_WAIT_FOR_CRM = pvefleet_step(
    "Another node becomes the CRM master within about two minutes", TaskCall("cluster.status --watch 10")
)


def failover_findings(cluster: Cluster, options: FailoverOptions) -> Iterator[Finding]:
    """Yield the blockers (the node may be running, no quorum, nodes disagree) and the risks of single guests.

    The risks are calculated as if none were accepted, so that an accepted risk does not disappear from the findings.
    """
    members, name = cluster.membership, options.lost
    main = members.main
    seen_by = members.seen_by(name)
    if seen_by or any(node.name == name for node in cluster.responding_nodes):
        sign = f"it is in the corosync membership of {', '.join(seen_by)}" if seen_by else "it responds to commands"
        fix: Fix = _DRAIN_FIX if seen_by else ()
        yield FAILED_NODE_STILL_RUNNING.finding(name, f"{name} is still running: {sign}", fix=fix)
        return
    proof = cluster.evidence_for(name)
    if proof is None:
        yield FAILED_NODE_NOT_CHECKED.finding(name, f"{name} could not be checked for signs of life")
    elif not proof.suffices and (proof.alive or not is_futile(cluster, options)):
        wait = wait_for_recovery(cluster, name) if proof.alive else ()
        for finding in proof.findings:
            yield finding.with_advice(wait) if wait and finding.code == SIGN_OF_LIFE else finding
    if main is None or not main.quorate:
        status, subject = expected.main_quorum_status(cluster), cluster.name or "cluster"
        if len(members.partitions) > 1:
            # Lowering the expected votes would give quorum to one partition while the other is still running.
            sides = " and ".join("+".join(partition.viewers) for partition in members.partitions)
            message = f"the cluster is split into the partitions {sides}, and none is quorate"
            fix = (
                manual_step("Reconnect the partitions first"),
                pvefleet_step("Check the corosync links", TaskCall("cluster.links")),
            )
            yield NODES_DISAGREE.finding(subject, message, fix=fix)
        elif status is None:
            message = "the quorum state could not be read on any remaining node"
            fix = (
                manual_step("Restore access to a node on which corosync is running"),
                pvefleet_step("Check the nodes", TaskCall("cluster.nodes")),
            )
            yield NO_QUORUM.finding(subject, message, fix=fix)
        else:
            yield NO_QUORUM.finding(subject, "the remaining nodes are not quorate", votes=max(1, status.total_votes))
        return
    if len(members.partitions) > 1 or not unanimous_owners(cluster).is_read:
        yield NODES_DISAGREE.finding(
            cluster.name or "cluster", "the reachable nodes disagree on the cluster membership or on guest ownership"
        )
        return
    for member in unresponsive_members(cluster):
        message = f"{member} is a cluster member but is unreachable, so its running guests and replicas are unknown"
        yield MEMBER_UNREACHABLE.finding(member, message, lost=name)
    decision = decide_failover(cluster, options)
    behind_ha = _blocked_after_ha_release(cluster, options, decision)
    yield from doubt_findings({**decision.doubts, **behind_ha.doubts})
    for guest in (*decision.staying, *behind_ha.staying):
        for risk in guest.risks:
            kind, message = kind_by_code(risk.code), f"cannot fail over guest {guest.vmid}: {risk.why}"
            fix = (BACKUP_IS_NEWER.fix[0], kind.fix[-1]) if guest.has_no_replica else ()
            if kind == HA_NOT_RECOVERING and _is_crm_master_down(cluster):
                fix = (
                    _WAIT_FOR_CRM,
                    replace(kind.fix[0], text="check why", condition="If HA does not act"),
                    kind.fix[-1],
                )
            yield kind.finding(str(guest.vmid), message, fix=fix, lost=name)
    yield from host_tuning_findings(cluster, {guest.vmid: guest.target for guest in decision.going})
    yield from _isolation_findings(cluster, options, decision)
    yield from _replica_age_findings(decision, name)
    yield from _mentions(cluster, name)


def _is_crm_master_down(cluster: Cluster) -> bool:
    manager = cluster.ha.manager
    return bool(manager and manager.master_node and not manager.disarm and is_down(cluster, manager.master_node))


def is_futile(cluster: Cluster, options: FailoverOptions) -> bool:
    """Check that the node has guests, but that none could be moved even if it were confirmed down."""
    if not cluster.quorate_nodes or not unanimous_owners(cluster).is_read:
        return False
    decision = decide_failover(cluster, options)
    return bool(decision.staying) and not (decision.going or any(guest.risks for guest in decision.staying))


def _blocked_after_ha_release(cluster: Cluster, options: FailoverOptions, decision: Decision) -> Decision:
    """Return the guests that HA does not recover and that another reason would block after their release from HA."""
    held = {guest.vmid for guest in decision.staying if any(risk.code == HA_NOT_RECOVERING for risk in guest.risks)}
    if not held:
        return Decision((), ())
    taken = decide_failover(cluster, options, frozenset(f"{HA_NOT_RECOVERING}:{vmid}" for vmid in held))
    return Decision((), tuple(guest for guest in taken.staying if guest.vmid in held), taken.doubts)


def _isolation_findings(cluster: Cluster, options: FailoverOptions, decision: Decision) -> Iterator[Finding]:
    """Yield a finding that the node may have been isolated but running, unless ``--died`` was passed."""
    since = left_membership_at(cluster, options.lost)
    if options.died is None and since is not None and any(guest.moment is not None for guest in decision.going):
        minutes = max(1, round((cluster_time(cluster) - since) / 60))
        message = (
            f"if {options.lost} was isolated rather than down, its guests may have kept writing for up to "
            f"{count(minutes, 'minute')}"
        )
        yield NODE_MAY_HAVE_KEPT_RUNNING.finding(options.lost, message)


def _replica_age_findings(decision: Decision, lost: str) -> Iterator[Finding]:
    """Yield a finding if the guests' replicas differ in age, because related guests may then be inconsistent."""
    moments = {guest.moment for guest in decision.going if guest.moment is not None}
    if len(moments) > 1 and max(moments) - min(moments) > _SAME_TIME_SECONDS:
        lines = [f"{guest.vmid} {guest.name}".rstrip() + f": data loss {guest.lost} s" for guest in decision.going]
        yield REPLICA_TIMES_DIFFER.finding(
            lost, f"the guests' replicas differ in age by up to {max(moments) - min(moments)} s", lines
        )


def _mentions(cluster: Cluster, lost: str) -> Iterator[Finding]:
    """Yield the references to the node that do not move with a guest: backup jobs, storages and HA rules."""
    pve_name = cluster.names.in_cluster(lost)
    found = find_node_references(cluster, pve_name, [node.name for node in cluster.quorate_nodes])
    lines = [
        f"/etc/pve/{line.file}, {line.section or 'top level'}: {line.text}"
        for line in found
        if not is_ssh_key_of(line, pve_name) and line.file not in ("corosync.conf", REPLICATION_CFG)
    ]
    if lines:
        yield CONFIG_REFERS_TO_FAILED_NODE.finding(
            lost, f"the cluster configuration has references to {lost} that a failover does not update", lines
        )


def guest_moves(cluster: Cluster, decision: Decision, lost: str) -> tuple[GuestMove, ...]:
    """Return the plan's row for each guest, beginning with the moved guests in their startup order."""
    now = cluster_time(cluster)
    staying = (
        GuestMove(guest.vmid, guest.name, lost, "", None, None, False, guest.why, _reasons(guest.rejected))
        for guest in decision.staying
    )
    return (*(failover_row(guest, lost, now) for guest in decision.going), *staying)


def failover_row(guest: Relocated, lost: str, now: float = 0.0) -> GuestMove:
    """Return the row for a guest that is failed over. Without *now*, the row is for the result and has no age."""
    notes = []
    if guest.back:
        notes.append("the disks are rolled back to their last common replication snapshot")
    if kept := guest.kept_disks:
        disks = "old" if guest.set_aside or list(kept) == list(kept.values()) else "salvaged"
        notes.append(f"the guest starts from its {disks} disks on {guest.target}: {listed(list(kept.values()))}")
    if guest.duplicates:
        notes.append(f"the guest starts from a duplicate of {listed([old for old, _ in guest.duplicates])}")
    if guest.destroyed_snapshots:
        notes.append(f"the rollback destroys newer snapshots on {guest.target}: {', '.join(guest.destroyed_snapshots)}")
    if guest.needs_rollback:
        notes.append("the guest is not started and stays locked, because its snapshot rollback was interrupted")
    if guest.unlock:
        notes.append(f"the stale lock ({guest.unlock}) is removed")
    notes += [*guest.stale, *guest.kept_writes, *(f"accepted: {risk.why}" for risk in guest.risks)]
    if all(risk.code != NO_CAPACITY_AT_NEWEST_REPLICA for risk in guest.risks):
        notes += [
            f"{other.node} has a replica that is {other.newer} s newer but is not used: {other.why}"
            for other in guest.rejected
            if other.newer
        ]
    age = max(0, int(now) - guest.moment) if guest.moment and now else None
    return GuestMove(
        guest=guest.vmid,
        name=guest.name,
        source=lost,
        target=guest.target,
        copy_age=age,
        lost=None if guest.needs_rollback and guest.moment is None else guest.lost,
        starts=guest.start,
        why="; ".join(notes),
        rejected=_reasons(guest.rejected),
        lost_at_most=guest.lost_at_most,
    )


def kept_snapshot_steps(guests: Sequence[Relocated]) -> Iterator[NextStep]:
    """Yield a note for each node on which snapshots have saved old disks."""
    for node in dict.fromkeys(guest.target for guest in guests if guest.kept_disks):
        kept = [guest for guest in guests if guest.target == node and guest.kept_disks]
        text = f"snapshots have the disks of {format_vmids([guest.vmid for guest in kept])} from before this start"
        if any(guest.kept_from for guest in kept):
            blocks = f"{text}, and block a rollback to older snapshots until you destroy them"
            yield native_step(
                f"{blocks}. List them on {node}", "zfs list -t all | grep -e @salvage- -e /old-", node=node
            )
        if any(guest.kept_volumes for guest in kept):
            yield native_step(f"{text}. List those on LVM on {node}", "lvs | grep -e salvage- -e old-", node=node)


def _reasons(rejected: Sequence[Rejected]) -> tuple[str, ...]:
    return tuple(f"{other.node}: {other.why}" for other in rejected)


def waiting_target_findings(cluster: Cluster, lost: str) -> Iterator[Finding]:
    """Yield a finding for each QEMU process that still waits for a live migration from *lost*, and blocks its VM.

    Stopping the process loses no data: a migration resumes the VM on its target only after it has moved the
    configuration, so the VM has never run there.
    """
    for vmid, node in cluster.guest_inventory.running_unowned:
        guest = cluster.guests_by_vmid.get(vmid)
        if guest and guest.owner_down and (guest.node, guest.type, guest.known_lock) == (lost, "qemu", "migrate"):
            message = f"a QEMU process on {node} still waits for the interrupted migration of VM {vmid} from {lost}"
            stop = native_step(f"Stop that process on {node}", f"systemctl stop {vmid}.scope", node=node)
            yield RUNS_WITHOUT_CONF.finding(str(vmid), message, fix=(stop,))
