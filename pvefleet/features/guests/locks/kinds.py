"""The kinds of guest locks, and which command removes a stale one in the cluster's current state."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import Fix, pvefleet_step
from pvefleet.core.findings.snapshots import ROLLBACK_INTERRUPTED
from pvefleet.core.task_call import TaskCall
from pvefleet.model.advice.prerequisites import missing_nodes, return_of_nodes
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.inventory import running_tasks
from pvefleet.model.quorum.expected_votes import offline_nodes

HIBERNATED = "suspended"
"""The lock of a hibernated VM. It belongs to no task."""
UNFINISHED = {"create": "creation", "import": "import", "destroyed": "removal"}
"""Locks of guests that are not yet or no longer complete, each with the name of the interrupted operation."""
LOCAL_LOCKS = frozenset(
    {"backup", "disk", "fstrim", "mounted", "rollback", "snapshot", "snapshot-delete", "suspending", *UNFINISHED}
)
"""Locks for which the task list of the guest's own node suffices."""
TASK_LOCKS = LOCAL_LOCKS | {"clone", "migrate"}
"""Locks that tasks hold while they run, and leave behind if they are killed."""


@dataclass(frozen=True, slots=True)
class UnlockAdvice:
    """How to remove a lock.

    Attributes:
        command: the task and its arguments.
        condition: what must happen first, such as ``pve02 is back online``.
        first: the steps that lead to that condition.
        conjunction: the word that introduces the condition.
    """

    command: TaskCall
    condition: str = ""
    first: Fix = ()
    conjunction: str = "when"

    def fix(self, goal: str = "remove the stale lock") -> Fix:
        """Return the steps that reach the *goal*."""
        text = goal if self.condition else goal[:1].upper() + goal[1:]
        condition = self.condition and f"{self.conjunction.capitalize()} {self.condition}"
        return *self.first, pvefleet_step(text, self.command, condition=condition)

    @property
    def hint(self) -> str:
        """The advice as the end of a message."""
        return f"{f'{self.conjunction} {self.condition}, ' if self.condition else ''}unlock it: {self.command}"


def possible_task_nodes(cluster: Cluster, owner: str) -> list[str]:
    """Return the nodes of the owner's cluster, including those that are missing in hosts.toml."""
    outside = cluster.outside_hosts
    names = [*(node.name for node in cluster.nodes), *(peer.name for peer in cluster.membership.peers)]
    return [owner] if owner in outside else [name for name in dict.fromkeys(names) if name not in outside]


def needs_rollback(guest: Guest) -> bool:
    """Return whether a rollback of the guest was interrupted and can be repeated."""
    return guest.known_lock == "rollback" and bool(guest.conf and guest.conf.snapshots)


def unlock_advice(cluster: Cluster, guest: Guest) -> UnlockAdvice:
    """Return how to unlock a guest, and which nodes must respond first."""
    read = {node.name for node in cluster.responding_nodes if running_tasks(node) is not None}
    unread = [name for name in possible_task_nodes(cluster, guest.node) if name not in read]
    unlock = TaskCall("guest.unlock", guest.vmid)
    owner_suffices = guest.known_lock in LOCAL_LOCKS
    missing = [name for name in unread if name == guest.node or not owner_suffices]
    down = {node.name for node in cluster.nodes if not node.responded}.intersection(offline_nodes(cluster))
    if missing and guest.node not in missing and down.issuperset(missing):
        # guest.unlock collects the evidence that these nodes are down.
        condition = f"{', '.join(missing)} {'stays' if len(missing) == 1 else 'stay'} down"
        if not is_pmxcfs_writable(cluster, node=guest.node).met:
            condition += f" and /etc/pve on {guest.node} is writable again"
        return UnlockAdvice(unlock, condition, conjunction="if")
    offline = [name for name in missing_nodes(cluster) if name in missing]
    first, condition = (return_of_nodes(cluster, offline) if offline else ()), ""
    if missing:
        state = "back online" if guest.owner_down else "reachable"
        condition = f"{', '.join(missing)} {'is' if len(missing) == 1 else 'are'} {state}"
    elif not is_pmxcfs_writable(cluster, node=guest.node).met:
        condition = f"/etc/pve on {guest.node} is writable again"
    if guest.known_lock == "rollback":
        reason = "will repeat the rollback" if needs_rollback(guest) else "no snapshot to roll back to"
        unlock = unlock.accepting(ROLLBACK_INTERRUPTED, reason)
    return UnlockAdvice(unlock, condition, first)
