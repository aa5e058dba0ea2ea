"""The commands of a rescue, and the finding about its end. :mod:`.guests.rescue` chooses between them."""

from __future__ import annotations

from pvefleet.core.advice import native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

FAIL_OVER = pvefleet_step(
    "fail over its guests", TaskCall("guest.failover {subject}"), condition="If {subject} stays down"
)
SALVAGE = pvefleet_step("Save the unreplicated data on {subject}", TaskCall("guest.salvage {subject}"))
FAIL_BACK = pvefleet_step("Move the guests back to {subject}", TaskCall("guest.failback {subject}"))
DISCARD_FAILBACK = pvefleet_step(
    "discard the failback", TaskCall("guest.failback {subject} --discard"), condition="To leave them where they are"
)

FAILBACK_PENDING = Kind(
    "FOV-W-0040",
    "guests have not been failed back",
    "The guests left this node when it failed, and the node is a member again. A failback migrates them to the node, "
    "after a replication if they have a job. If the node has unreplicated data, or the old disks of a guest that was "
    "restored from a backup, salvage that data first.",
    SALVAGE,
    FAIL_BACK,
    DISCARD_FAILBACK,
    acceptable=True,
)

RECOVERED_BY_HA = Kind(
    "FOV-I-0041",
    "HA has recovered guests from a node that is back",
    "The guests are on shared storage, so the node has no data of its own, and they can stay where they are. HA does "
    "not move them back, because no rule prefers the node or their failback is off. This note ends six hours after the "
    "node's boot.",
    FAIL_BACK,
)


RECOVERED_DATA_OVERWRITTEN = Kind(
    "FOV-I-0042",
    "replication has overwritten the unreplicated data of recovered guests",
    "HA started the guests from their replicas. Their node then returned, and replication to it ran before its disks "
    "were salvaged. What the guests wrote between their last replication and the failure is on no disk, unless a "
    "backup from that time has it. This note ends six hours after the node's boot.",
    pvefleet_step("List the copies that remain", TaskCall("guest.backups {vmids}")),
)

FAILBACK_STILL_OFF = Kind(
    "FOV-W-0043",
    "HA failback is still off after a rescue",
    "The failback was turned off while a node was missing, so that HA would not overwrite that node's unreplicated "
    "data. All nodes are back, and the guests have no unsaved data there.",
    pvefleet_step("Turn the failback on again", TaskCall("ha.set {vmids} --failback yes")),
    pvefleet_step("confirm that", TaskCall("ha.set {vmids} --failback no"), condition="If it should stay off"),
    acceptable=True,
)

DATA_WAS_OVERWRITTEN = Kind(
    "FOV-W-0044",
    "replication has overwritten the unreplicated data of a recovered guest",
    "HA started the guest from its replica. Its node then returned, and replication to that node replaced the old "
    "disks. What the guest wrote between its last replication and the failure is on no disk, unless a backup from "
    "that time has it. The finding stays until it is waived, or until the recovery is 30 days old.",
    remark("When the guest's users know of the loss, waive this finding in waivers.toml"),
    pvefleet_step("Show how many seconds of writes are missing", TaskCall("node.why {node}")),
    acceptable=True,
)

DATA_WAS_KEPT = Kind(
    "FOV-I-0045",
    "salvaged disks have data that the guest lacks",
    "These are the guest's disks from before the failure of their node. They have the writes after the last "
    "replication. They use space until you delete them, and nothing deletes them for you.",
    native_step("List them on {node}", "zfs list | grep salvage-", node="{node}"),
)


def failover_command(node: str) -> TaskCall:
    """Return the command that starts the guests of the dead *node* elsewhere. It shows its plan before it asks."""
    return TaskCall("guest.failover", node)


def salvage_command(node: str) -> TaskCall:
    """Return the command that saves the unreplicated data on *node*."""
    return TaskCall("guest.salvage", node)


def failback_command(node: str) -> TaskCall:
    """Return the command that moves the guests of *node* back."""
    return TaskCall("guest.failback", node)
