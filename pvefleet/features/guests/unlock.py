"""``guest.unlock``: remove a stale lock from a guest, after verifying that no running task holds it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar

from parsers.guest_conf import GuestConf
from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.snapshots import (
    GUEST_INCOMPLETE,
    GUEST_NOT_LOCKED,
    LOCK_HELD_BY_TASK,
    LOCK_IS_NOT_STALE,
    LOCK_USE_UNKNOWN,
    ROLLBACK_INTERRUPTED,
)
from pvefleet.core.statements import off_placeholder
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep
from pvefleet.engine.targets import Target
from pvefleet.facts.demand import ask
from pvefleet.features.guests.locks.kinds import HIBERNATED, LOCAL_LOCKS, TASK_LOCKS, UNFINISHED, possible_task_nodes
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.owed_steps import owe_starts_step
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.guests.steps import guest_marks
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.evidence.checks import UNREACHABLE_BMC_CAUTION, needs_only_statement, needs_statement_for_bmc
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import PROGRAMS, TYPE_LABELS, Guest
from pvefleet.model.quorum.expected_votes import offline_nodes
from pvefleet.model.verdict import MET, Verdict, unmet

_LEFT_BEHIND = {
    "backup": "an incomplete archive, frozen file systems, a fleecing image or a snapshot named vzdump",
    "clone": "an incomplete clone and its disks",
    "create": "missing or partly written disks",
    "destroyed": "a configuration whose disks are partly deleted",
    "disk": "a partial copy of a volume on the target storage",
    "import": "missing or partly written disks",
    "migrate": "copies of the disks or a paused instance on the target node",
    "rollback": "disks of which only some were rolled back",
    "snapshot": "an incomplete snapshot or frozen file systems",
    "snapshot-delete": "a partly deleted snapshot",
    "suspending": "a paused VM and a volume with part of its RAM",
}
"""What the interrupted operation may have left behind, by its lock."""
_FIX_BY_HAND = (
    manual_step("Add {node} to hosts.toml, and repeat the command"),
    pvefleet_step(
        "remove the lock without checks",
        TaskCall("cluster.exec {owner} -- {program} unlock {subject}"),
        condition="Only if {node} is powered off",
    ),
)
_STATE_OFF = (
    manual_step("Verify on site that {node} is powered off"),
    pvefleet_step("Then remove the lock", TaskCall("guest.unlock {subject}").stating_off([off_placeholder("{node}")])),
)
_STATE_OFF_WITHOUT_BMC = (
    remark(f"The BMC of {{node}} does not respond either, but {UNREACHABLE_BMC_CAUTION}"),
    _STATE_OFF[0],
    pvefleet_step(
        "Then remove the lock",
        TaskCall("guest.unlock {subject}").stating_off([off_placeholder("{node}", bmc_unreachable=True)]),
    ),
)
_CHECK_IF_DOWN = (
    manual_step("Restore access to {node}"),
    pvefleet_step("", TaskCall("guest.unlock {subject}"), condition="If {node} stays down"),
)
_TIMEOUT = 15.0


@dataclass(frozen=True, slots=True)
class Premise:
    """The guest and its lock.

    Attributes:
        lock: the lock; empty if the guest is not locked.
        half: the names of incomplete snapshots.
        newest: the newest complete snapshot if a rollback has left the lock; otherwise empty.
        down: the nodes that could hold the lock, but are confirmed down.
        owed_for: identifies this unlock if the failed migration has left a container stopped; otherwise empty.
    """

    place: PlacedGuest
    lock: str
    half: tuple[str, ...]
    newest: str = ""
    down: tuple[str, ...] = ()
    owed_for: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class RemoveLock(Procedure[Premise]):
    """Remove the lock that a task left behind.

    Attributes:
        guest: a selector that matches exactly one guest.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
        off: pairs of a node and how the operator knows that it is off.
    """

    name = "guest.unlock"
    any_lock: ClassVar[bool] = True
    """Also remove locks of an unknown kind, which requires the task list of every node."""
    traits = Traits(status_task="guest.list")

    guest: str
    accepted: tuple[str, ...] = ()
    off: tuple[tuple[str, str], ...] = ()

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(stated_off=self.off)

    def confirmation(self, premise: Premise | None) -> Confirmation:  # noqa: ARG002
        return Confirmation(self.special_hosts.off_confirmation)

    @property
    def summary(self) -> str:
        return f"unlock guest {self.guest}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"guest {self.guest} is not locked"

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        guest = select_single_guest(cluster, self.guest)
        yield from unlock_findings(cluster, node=guest.node, vmid=guest.vmid, any_lock=self.any_lock)

    def premise(self, cluster: Cluster) -> Premise:
        guest = select_single_guest(cluster, self.guest)
        current = guest_marks.marked_guest(cluster, node=guest.node, vmid=guest.vmid)
        if current is None or current.conf is None:
            raise Refused(f"the configuration of guest {guest.vmid} could not be read on {guest.node}")
        incomplete = tuple(snapshot.name for snapshot in current.conf.snapshots if snapshot.snapstate)
        lock = current.conf.get("lock") or ""
        newest = _newest_snapshot(guest.conf) if lock == "rollback" else ""
        down = _confirmed_down(cluster) if lock and lock not in LOCAL_LOCKS else ()
        place = PlacedGuest(guest.vmid, guest.type, guest.node)
        return Premise(place, lock, incomplete, newest, down, _owed_event(cluster, guest) if lock == "migrate" else "")

    def rescued_guests(self, premise: Premise) -> tuple[int, ...]:
        return (premise.place.vmid,)

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        left = _LEFT_BEHIND.get(premise.lock)
        return (f"the interrupted operation may have left {left}",) if left else ()

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if not outcome.applied:
            return
        premise, vmid, label = outcome.premise, outcome.premise.place.vmid, outcome.premise.place.label
        for name in premise.half:
            yield pvefleet_step("Delete the incomplete snapshot", TaskCall("snapshot.delete", vmid, name))
        if premise.newest:
            text = f"Repeat the rollback before you start {label}. For its newest snapshot"
            yield pvefleet_step(text, TaskCall("snapshot.rollback", vmid, premise.newest))
        if premise.lock == "migrate":
            yield native_step(
                "the migration may have left copies of them on its target node. List the copies there",
                f"pvesm list STORAGE --vmid {vmid}",
                node="",
                condition=f"If {label} has local disks without a replication job",
            )
        if premise.owed_for:
            yield suggest(TaskCall("guest.start", vmid))

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        place = premise.place
        if not premise.lock:
            return
        other_nodes = () if premise.lock in LOCAL_LOCKS else (partial(are_all_tasks_known, owner=place.node),)
        reasons, event = {place.vmid: "a failed migration has stopped the guest"}, premise.owed_for
        owe = (owe_starts_step(place.node, reasons, id="owe", by=self.name, event=event),) if event else ()
        yield Lane(
            (
                *owe,
                ActionStep(
                    id=f"unlock/{place.vmid}",
                    title=f"remove the {premise.lock} lock from {place.label}",
                    gate=(
                        partial(cluster_health.is_pmxcfs_writable, node=place.node),
                        *other_nodes,
                        partial(
                            guest_marks.is_free_to_change,
                            node=place.node,
                            vmid=place.vmid,
                            removable_locks=(premise.lock,),
                        ),
                    ),
                    act=(unlock_command(place, (premise.lock,)),),
                    targets=(Target(place.vmid),),
                    done=(partial(guest_marks.is_unlocked, node=place.node, vmid=place.vmid),),
                    timeout=_TIMEOUT,
                    atomic=True,
                ),
            )
        )


def _owed_event(cluster: Cluster, guest: Guest) -> str:
    """The lock is the last sign of the failed migration, so a start that it has prevented must be recorded."""
    if guest.type != "lxc" or guest.ha_managed.is_yes:
        return ""
    ask(*owed.READS)
    is_owed = owed.recorded_starts(cluster).is_read and owed.was_stopped_by_migration(cluster, guest.vmid)
    return f"unlock-{cluster.machines[guest.node].clock:.0f}" if is_owed else ""


def _newest_snapshot(conf: GuestConf | None) -> str:
    complete = [snapshot for snapshot in conf.snapshots if not snapshot.snapstate] if conf else []
    return max(complete, key=lambda snapshot: snapshot.snaptime or 0).name if complete else ""


def _confirmed_down(cluster: Cluster) -> tuple[str, ...]:
    return tuple(sorted(filter(cluster.is_confirmed_down, offline_nodes(cluster))))


def _nodes_with_unknown_tasks(cluster: Cluster, owner: str) -> list[str]:
    known = cluster.answers(lambda node: node.awaited_tasks).keys() | (set(_confirmed_down(cluster)) - {owner})
    return [name for name in possible_task_nodes(cluster, owner) if name not in known]


def are_all_tasks_known(cluster: Cluster, *, owner: str) -> Verdict:
    """Check that every node in the cluster of *owner* has reported its running tasks, or is confirmed down."""
    unread = _nodes_with_unknown_tasks(cluster, owner)
    return unmet(f"the task list of {', '.join(unread)} could not be read") if unread else MET


def unlock_findings(cluster: Cluster, *, node: str, vmid: int, any_lock: bool) -> Iterator[Finding]:
    """Yield findings for what blocks removing the guest's lock or makes it risky."""
    guest = guest_marks.marked_guest(cluster, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        message = f"the configuration of guest {vmid} could not be read on {node}"
        yield LOCK_USE_UNKNOWN.finding(str(vmid), message, node=node)
        return
    name, lock = f"{TYPE_LABELS[guest.type]} {vmid}", guest.conf.get("lock")
    if not lock:
        yield GUEST_NOT_LOCKED.finding(str(vmid), f"{name} is not locked")
        return
    if lock == HIBERNATED or not (any_lock or lock in TASK_LOCKS):
        message = f"{name} is locked ({lock}), but this is not a lock that a task leaves behind"
        fix: Fix = (
            ()
            if lock == HIBERNATED
            else (pvefleet_step("", TaskCall("guest.unlock {subject}"), condition="To remove a lock of any kind"),)
        )
        yield LOCK_IS_NOT_STALE.finding(str(vmid), message, fix=fix)
        return
    unread = _nodes_with_unknown_tasks(cluster, node)
    if unread and (lock not in LOCAL_LOCKS or node in unread):
        message = f"{name} is locked ({lock}), and the task list of {', '.join(unread)} could not be read"
        causes = [cause for proof in cluster.proofs if proof.node == unread[0] for cause in proof.findings]
        fix = () if node in unread else _fix_for_unread_node(cluster, unread[0], causes, reads_evidence=any_lock)
        evidence = [cause.message for cause in causes]
        yield LOCK_USE_UNKNOWN.finding(
            str(vmid), message, evidence, fix=fix, node=unread[0], owner=node, program=PROGRAMS[guest.type]
        )
    elif tasks := guest_marks.lock_holding_tasks(cluster, guest):
        names = [task.upid.text for task in tasks]
        message = f"{name} is locked ({lock}) by a task that is still running"
        yield LOCK_HELD_BY_TASK.finding(str(vmid), message, names, node=tasks[0].upid.node)
    elif lock == "rollback":
        yield ROLLBACK_INTERRUPTED.finding(str(vmid), f"a snapshot rollback of {name} was interrupted")
    elif lock in UNFINISHED:
        message = f"the {UNFINISHED[lock]} of {name} was interrupted, so the guest may be incomplete"
        yield GUEST_INCOMPLETE.finding(str(vmid), message, node=node, program=PROGRAMS[guest.type])


def _fix_for_unread_node(cluster: Cluster, name: str, causes: list[Finding], *, reads_evidence: bool) -> Fix:
    """Return how to rule out a task on the node *name*. *causes* say why the node is not confirmed down."""
    if cluster.find_node(name) is None:
        return _FIX_BY_HAND
    if any(proof.node == name and needs_statement_for_bmc(proof) for proof in cluster.proofs):
        return _STATE_OFF_WITHOUT_BMC
    if causes and needs_only_statement(causes[0]):
        return _STATE_OFF
    return () if reads_evidence else _CHECK_IF_DOWN
