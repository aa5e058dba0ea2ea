"""Volumes and backups that the guest configurations do not explain."""

from pvefleet.core.advice import accept_step, manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

UNEXPLAINED_DISKS = Kind(
    "DAT-W-0001",
    "a guest has disks that its configuration does not explain",
    "The configuration may be older than the disks: a disk was added or moved, or the guest was migrated. The guest "
    "would run on outdated data, and replication deletes a replicated disk that the configuration lacks.",
    pvefleet_step("Find out which disks are current", TaskCall("node.restore {node}")),
    acceptable=True,
    per_subject=True,
)

DATA_WITHOUT_CONFIG = Kind(
    "DAT-W-0002",
    "a VMID has volumes or backups, but no configuration",
    "/etc/pve was rebuilt from a backup, and the guest was probably created after that backup was made. If the guest "
    "was destroyed on purpose, waive this finding, and end the warning of cluster.status with guest.start "
    "--discard. It becomes a note 30 days after the rebuild.",
    pvefleet_step("Find out how to get the guest back", TaskCall("node.restore {node}")),
)

LEFTOVER_DATA = Kind(
    "DAT-I-0003",
    "volumes or backups belong to no guest configuration",
    "They are usually left from a destroyed guest, a restore or a failed migration. On a shared storage, they may "
    "belong to another cluster.",
    native_step("List the storage's content on {node}", "pvesm list {storage}", node="{node}"),
)

DATA_NOT_COMPARED = Kind(
    "DAT-W-0004",
    "a node or storage could not be compared with the guest configurations",
    "It may have disks or backups that are newer than the data which the configuration refers to.",
    manual_step("Restore {subject} or bring it online, and repeat the command"),
    accept_step("DAT-W-0004:{subject}", condition="If {subject} is permanently lost"),
    pvefleet_step("Show the cause", TaskCall("cluster.check")),
    acceptable=True,
)

LEFTOVERS_UNKNOWN = Kind(
    "DAT-I-0005",
    "some storages were not searched for volumes without a guest",
    "A storage did not respond, or pvefleet cannot list a storage of its type.",
    native_step("Check the storages on {node}", "pvesm status", node="{node}"),
)
