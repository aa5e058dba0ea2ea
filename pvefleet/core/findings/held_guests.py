"""Guests that are owed something: a hold until their disks are verified, or a start."""

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

DISCARD_HOLD = pvefleet_step(
    "end the hold", TaskCall("guest.start {vmids} --discard"), condition="If the guests are no longer needed"
)

GUESTS_HELD = Kind(
    "HLD-W-0001",
    "guests are held until their disks are verified",
    "A restore has disabled HA, onboot, replication and backups for these guests, so that a missing or outdated disk "
    "is not started and does not replace a good replica or backup.",
    pvefleet_step("release the guests", TaskCall("node.restore {node}"), condition="If the disks are back"),
    pvefleet_step("restore the guests", TaskCall("guest.restore {guests}"), condition="Otherwise"),
    DISCARD_HOLD,
)

START_OWED = Kind(
    "HLD-W-0002",
    "guests should be running",
    "These guests were running before an outage, and the command that ended the outage could not start them. They are "
    "reported until they have run, are destroyed, or you discard their start.",
    pvefleet_step("Start the guests", TaskCall("guest.start {vmids}")),
    pvefleet_step("discard the start", TaskCall("guest.start {vmids} --discard"), condition="If they should stay off"),
)

DOWN_SINCE_CRASH = Kind(
    "HLD-W-0004",
    "guests have been down since their node crashed",
    "The black box or the statistics of Proxmox VE show that these guests were running when their node went down "
    "without a shutdown. They have neither onboot nor HA, so nothing has started them. This ends a day after the boot.",
    pvefleet_step("Start the guests", TaskCall("guest.start {vmids}")),
    acceptable=True,
)

MAYBE_DOWN_SINCE_CRASH = Kind(
    "HLD-W-0005",
    "it is unknown whether a crash has stopped guests",
    "These guests are stopped, and their node went down without a shutdown. The records that would show whether they "
    "should be running are missing or could not be read. This ends a day after the boot.",
    manual_step("Check whether the guests were stopped on purpose"),
    pvefleet_step("start the guests", TaskCall("guest.start {vmids}"), condition="If they should be running"),
    acceptable=True,
)

HOLD_OF_DELETED_GUEST = Kind(
    "HLD-W-0003",
    "the hold of a deleted guest has left changes in backup jobs",
    "The guest was destroyed while it was held. A job that the hold has disabled stays disabled, and a job that "
    "excludes the VMID would skip a new guest with that VMID.",
    pvefleet_step("Restore the backup jobs", TaskCall("guest.start {vmids} --discard")),
)
