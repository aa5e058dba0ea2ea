"""``snapshot.unlock``: remove a stale lock from a guest, after verifying that no running task holds it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

from pvefleet.cluster import cluster_health
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import Lane, Procedure, Step
from pvefleet.facts.base import QUORUM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.section import Section
from pvefleet.findings.snapshots import (
    GUEST_INCOMPLETE,
    GUEST_NOT_LOCKED,
    LOCK_HELD_BY_TASK,
    LOCK_IS_NOT_STALE,
    LOCK_USE_UNKNOWN,
    ROLLBACK_INTERRUPTED,
)
from pvefleet.guests import guest_marks
from pvefleet.guests.guest_lanes import PROGRAMS, READS, PlacedGuest
from pvefleet.guests.guest_marks import TYPE_LABELS
from pvefleet.guests.locks import unlock_command
from pvefleet.guests.selection import select_single_guest

_UNFINISHED = {"create": "creation", "import": "import", "destroyed": "removal"}
"""Locks of guests that are not yet or no longer complete, each with the name of the interrupted operation."""
TASK_LOCKS = frozenset(
    {
        *("backup", "clone", "disk", "fstrim", "migrate", "mounted"),
        *("rollback", "snapshot", "snapshot-delete", "suspending"),
        *_UNFINISHED,
    }
)
"""Locks that tasks hold while they run, and leave behind if they are killed."""
_CROSS_NODE_LOCKS = frozenset({"clone", "migrate"})
"""Locks whose task may run on a node other than the guest's."""
_TIMEOUT = 15.0


@dataclass(frozen=True, slots=True)
class Premise:
    """The guest and its lock.

    Attributes:
        lock: the lock; empty if the guest is not locked.
        half: the names of incomplete snapshots.
    """

    place: PlacedGuest
    lock: str
    half: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class UnlockGuest(Procedure[Premise]):
    """Remove the lock that a task left behind.

    Attributes:
        guest: a selector that matches exactly one guest.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name: ClassVar[str] = "snapshot.unlock"
    reads: ClassVar[frozenset[Section]] = frozenset({QUORUM, GUEST_CONFIGS, *READS})
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} guest.list"

    guest: str
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"unlock guest {self.guest}"

    @property
    def nothing_to_do_reason(self) -> str:
        return f"guest {self.guest} is not locked"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        guest = select_single_guest(facts, self.guest)
        yield from unlock_findings(facts, node=guest.node, vmid=guest.vmid)

    def premise(self, facts: ClusterFacts) -> Premise:
        guest = select_single_guest(facts, self.guest)
        current = guest_marks.marked_guest(facts, node=guest.node, vmid=guest.vmid)
        if current is None or current.conf is None:
            raise Refused(f"the configuration of guest {guest.vmid} could not be read on {guest.node}")
        incomplete = tuple(snapshot.name for snapshot in current.conf.snapshots if snapshot.snapstate)
        return Premise(PlacedGuest(guest.vmid, guest.type, guest.node), current.conf.get("lock") or "", incomplete)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane with one step, or no lane if the guest is not locked."""
        place = premise.place
        if not premise.lock:
            return
        yield Lane(
            (
                Step(
                    id=f"unlock/{place.vmid}",
                    title=f"remove the {premise.lock} lock from {place.label}",
                    reads=READS,
                    gate=(
                        partial(cluster_health.is_pmxcfs_writable, node=place.node),
                        partial(
                            guest_marks.is_free_to_change,
                            node=place.node,
                            vmid=place.vmid,
                            removable_locks=(premise.lock,),
                        ),
                    ),
                    act=(unlock_command(place, (premise.lock,)),),
                    done=(partial(guest_marks.is_unlocked, node=place.node, vmid=place.vmid),),
                    timeout=_TIMEOUT,
                    atomic=True,
                ),
            )
        )


def unlock_findings(facts: ClusterFacts, *, node: str, vmid: int) -> Iterator[Finding]:
    """Yield findings for what blocks removing the guest's lock or makes it risky."""
    guest = guest_marks.marked_guest(facts, node=node, vmid=vmid)
    if guest is None or guest.conf is None:
        message = f"the configuration of guest {vmid} could not be read on {node}"
        yield LOCK_USE_UNKNOWN.finding(str(vmid), message, node=node)
        return
    name, lock = f"{TYPE_LABELS[guest.type]} {vmid}", guest.conf.get("lock")
    if not lock:
        yield GUEST_NOT_LOCKED.finding(str(vmid), f"{name} is not locked")
        return
    if lock not in TASK_LOCKS:
        message = f"{name} is locked ({lock}), but this is not a lock that a task leaves behind"
        yield LOCK_IS_NOT_STALE.finding(str(vmid), message, node=node)
        return
    unread = [
        node_facts.name
        for node_facts in facts.nodes
        if (node_facts.name == node or lock in _CROSS_NODE_LOCKS)
        and not (node_facts.marks and node_facts.marks.tasks.value is not None)
    ]
    if unread:
        message = f"{name} is locked ({lock}), and the task list of {', '.join(unread)} could not be read"
        yield LOCK_USE_UNKNOWN.finding(str(vmid), message, node=unread[0])
    elif tasks := guest_marks.lock_holding_tasks(facts, guest):
        names = [task.upid.text for task in tasks]
        message = f"{name} is locked ({lock}) by a task that is still running"
        yield LOCK_HELD_BY_TASK.finding(str(vmid), message, names, node=tasks[0].upid.node)
    elif lock == "rollback":
        yield ROLLBACK_INTERRUPTED.finding(str(vmid), f"a snapshot rollback of {name} was interrupted")
    elif lock in _UNFINISHED:
        message = f"the {_UNFINISHED[lock]} of {name} was interrupted, so the guest may be incomplete"
        yield GUEST_INCOMPLETE.finding(str(vmid), message, node=node, program=PROGRAMS[guest.type])
