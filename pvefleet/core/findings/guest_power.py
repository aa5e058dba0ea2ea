"""Findings that keep a guest from being started, shut down, stopped, rebooted or resumed."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.quorum import LOWER_EXPECTED_VOTES
from pvefleet.core.statements import off_option
from pvefleet.core.task_call import TaskCall

GUEST_STATE_UNKNOWN = Kind(
    "GST-E-0040",
    "a guest's state is unknown",
    "The guest's node, its configuration or its HA settings could not be read. The guest may be running. The other "
    "selected guests are not affected.",
    pvefleet_step("Check what is wrong with the node", TaskCall("cluster.status")),
)

GUEST_NEEDS_QUORUM = Kind(
    "GST-E-0041",
    "the change to a guest needs quorum",
    "Proxmox VE starts no guest without quorum, and HA accepts no request. Only non-HA guests can be shut down or "
    "stopped.",
    manual_step("Bring the missing nodes back online"),
    LOWER_EXPECTED_VOTES,
)

GUEST_RUNS_ELSEWHERE = Kind(
    "GST-E-0042",
    "a guest is running on a node that does not own it",
    "A second instance would write to the same disks and use the same network addresses. qm and pct cannot stop a "
    "guest on a node that does not have its configuration.",
    pvefleet_step("Show the instances, and how to stop one", TaskCall("guest.list {guests}")),
)

GUEST_MAY_RUN_ELSEWHERE = Kind(
    "GST-W-0043",
    "a guest may be running on an unreachable node",
    "The node's guests could not be read. Either the node is still a cluster member, or the black box last saw the "
    "guest running there. If the guest's configuration was moved by hand, a start would run the guest twice.",
    manual_step("add " + off_option("{subject}"), condition="If you have verified that {subject} is powered off"),
    manual_step("accept the risk only if the guest cannot be running on {subject}", condition="Otherwise"),
    pvefleet_step("Check whether the node is down", TaskCall("node.evidence {subject}")),
    acceptable=True,
)

GUEST_IS_LOCKED = Kind(
    "GST-E-0044",
    "a guest is locked",
    "Proxmox VE does not start or stop a guest while a backup, migration, snapshot or other task has locked it. A "
    "running start, stop, shutdown or reboot task blocks other commands too, although the guest shows no lock.",
    remark("No task is running for the guest"),
    pvefleet_step("Remove the stale lock", TaskCall("guest.unlock {guest}")),
)

GUEST_IS_PAUSED = Kind(
    "GST-E-0045",
    "a VM is paused or hangs",
    "The VM's process exists, but the guest operating system is not running. It cannot be started again, and does not "
    "react to a shutdown request.",
    pvefleet_step("Resume the VM", TaskCall("guest.resume {guests}")),
)

HA_REJECTS_REQUEST = Kind(
    "GST-E-0046",
    "HA would not carry out a request for a guest",
    "HA manages the guest, but does not act on a resource in error state, while HA is disarmed with frozen "
    "resources, or while the HA services are down.",
    pvefleet_step("Show the cause of the error, and recover the HA resource", TaskCall("ha.recover {guest}")),
)

GUESTS_NOT_APPLICABLE = Kind(
    "GST-I-0047",
    "guests were skipped because the command does not apply to them",
    "A template cannot run, and a stopped guest cannot be rebooted or resumed.",
    pvefleet_step("List the guests", TaskCall("guest.list {guests}")),
)

START_WOULD_FAIL = Kind(
    "GST-W-0049",
    "a guest's node lacks something that the guest needs to start",
    "A volume, storage, bridge, file, mapped device or CPU feature is missing on the guest's node. The finding names "
    "it. Accept the finding if a hookscript provides the missing part before the start. "
    "pvefleet searches the local ZFS, LVM and directory storages of every node for the guest's disks. A storage that "
    "cannot be listed is reported, and does not block a start. Shared storages are not searched, because a share can "
    "hang.",
    pvefleet_step("Check the node", TaskCall("cluster.check")),
    acceptable=True,
)
