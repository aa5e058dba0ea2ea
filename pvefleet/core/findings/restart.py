"""Findings about restarting corosync: blockers, and risks that an operator may accept."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

RESTART_WATCHDOG_ARMED = Kind(
    "RST-W-0001",
    "corosync restart with an armed HA watchdog",
    "While corosync restarts, the LRM on this node cannot renew its lock. If this lasts a minute, the node "
    "self-fences and HA recovers its guests on other nodes.",
    remark(
        "With two connected corosync links, you can accept this finding for {subject}; the restart then has a timeout "
        "of 40 s"
    ),
    pvefleet_step(
        "disarm HA during the restart",
        TaskCall("-H {nodes} cluster.restart-corosync --disarm-ha"),
        condition="Otherwise",
    ),
    acceptable=True,
)

RESTART_LOSES_QUORUM = Kind(
    "RST-W-0002",
    "corosync restart causes a brief loss of quorum",
    "In a two-node cluster without a QDevice, restarting corosync on one node leaves the other node without quorum, "
    "and /etc/pve becomes read-only. Running guests keep running, but nothing can be started or changed until both "
    "nodes are back.",
    remark("If no HA watchdog is armed, you can accept this finding"),
    pvefleet_step(
        "add a QDevice on a host outside the cluster, where IP is the address of that host",
        TaskCall("cluster.qdevice-setup IP --install"),
        condition="Otherwise",
    ),
    acceptable=True,
)

HA_NOT_DISARMABLE = Kind(
    "RST-E-0003",
    "HA cannot be disarmed temporarily",
    "The --disarm-ha option needs Proxmox VE 9.2 or later on all nodes, because any node may become the HA master "
    "that handles the request.",
    manual_step("Omit --disarm-ha"),
    pvefleet_step(
        "You can disarm HA separately beforehand, and must then arm it again afterwards", TaskCall("ha.disarm")
    ),
)

GUEST_MIGRATING = Kind(
    "RST-W-0004",
    "guest migration is in progress",
    "A migration ends by moving the guest's configuration in /etc/pve, which is read-only for a few seconds on a node "
    "whose corosync restarts. The migration could fail at that point and leave the guest stopped or locked.",
    manual_step("Wait until the migration has finished, or accept this finding"),
    native_step("List the active tasks on {subject}", "pvenode task list --source active", node="{subject}"),
    acceptable=True,
)
