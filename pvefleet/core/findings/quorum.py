"""Findings about quorum, membership, the QDevice vote and the corosync daemon."""

from __future__ import annotations

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

LOWER_EXPECTED_VOTES = pvefleet_step(
    "lower expected votes",
    TaskCall("cluster.expected {votes}"),
    condition="If the missing nodes are confirmed down and cannot be started",
)

QUORUM_LOST = Kind(
    "QUO-E-0001",
    "quorum is lost",
    "No reachable node is quorate. /etc/pve is read-only, no guest can be started, and nodes with active HA resources "
    "fence themselves.",
    manual_step("Bring the missing nodes back online, starting with nodes that are only isolated"),
    LOWER_EXPECTED_VOTES,
)

CLUSTER_PARTITIONED = Kind(
    "QUO-E-0002",
    "cluster is partitioned",
    "The nodes report different corosync memberships.",
    remark("Make no changes in a partition that is not quorate"),
    pvefleet_step("Find out why corosync does not connect", TaskCall("cluster.status")),
    fails=ObjectKind.NETWORK,
)

EXPECTED_VOTES_SET_MANUALLY = Kind(
    "QUO-W-0003",
    "expected votes were set manually",
    "Expected votes differ from the sum of the votes in the nodelist because pvecm expected was run. The setting "
    "lasts until corosync next reloads its configuration.",
    remark(
        "Do not change nodes, storage or guests for now: changes in this partition will overwrite those of the "
        "missing nodes"
    ),
    pvefleet_step("compare the copies of /etc/pve", TaskCall("cluster.compare"), condition="Before a node rejoins"),
    pvefleet_step(
        "restore expected votes", TaskCall("cluster.expected --restore"), condition="When all nodes are online"
    ),
    acceptable=True,
)

RING_IDS_DIFFER = Kind(
    "QUO-W-0004",
    "nodes in one partition report different ring IDs",
    "The nodes report the same members but different corosync ring IDs. Either the membership changed while they were "
    "being read, or one node is stuck in an old ring.",
    manual_step("Check again in ten seconds"),
    pvefleet_step(
        "read the corosync log of {node}, which has the oldest ring ID",
        TaskCall("-H {node} cluster.logs --unit corosync --since 15m"),
        condition="If the difference persists",
    ),
    acceptable=True,
)

JUST_BOOTED = Kind(
    "QUO-W-0005",
    "node has just booted",
    "The node's services are still starting. Corosync needs a few seconds to find the other nodes. HA can need three "
    "minutes, because the CRM waits for the lock of the previous master.",
    pvefleet_step("Wait until the node has started", TaskCall("cluster.status --watch 10")),
    pvefleet_step("find its cause", TaskCall("node.why {subject}"), condition="If the reboot was not planned"),
    acceptable=True,
)

SPLIT_BRAIN = Kind(
    "QUO-E-0006",
    "more than one partition is quorate",
    "Each quorate partition can change /etc/pve and start any guest, so a guest may run twice. When the partitions "
    "reconnect, one copy of /etc/pve replaces the other. The usual cause is pvecm expected, or two_node in "
    "corosync.conf.",
    remark("Do not reconnect the partitions yet"),
    pvefleet_step(
        "Choose the side whose changes are discarded, such as that of {node}",
        TaskCall("runbook.show split-brain --set node={node}"),
    ),
)

QDEVICE_NOT_CONNECTED = Kind(
    "QDV-W-0001",
    "QDevice is not connected",
    "The QNetd server is unreachable or refuses the connection. The QDevice vote is missing, so the next node failure "
    "may cause a loss of quorum.",
    remark("If the state stays at Connecting, a removed node may still be registered with the server"),
    native_step(
        "Start the service if it is stopped, and list its clients, on {server}",
        "systemctl start corosync-qnetd; corosync-qnetd-tool -l",
        node="{server}",
        effect=Effect.STARTS_UNIT,
    ),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

QDEVICE_NOT_RUNNING = Kind(
    "QDV-W-0002",
    "corosync-qdevice is not running",
    "A QDevice is configured in corosync.conf, but this node does not get its vote. The node may lose quorum in "
    "situations where the other nodes keep it.",
    native_step(
        "Start the service and check its log on {subject}",
        "systemctl start corosync-qdevice; journalctl -u corosync-qdevice -n 50",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

QDEVICE_WITHOUT_VOTE = Kind(
    "QDV-W-0003",
    "QDevice is not casting a vote",
    "The QDevice is connected, but the QNetd server does not give its vote to this node's partition.",
    pvefleet_step("Check which partition gets the vote", TaskCall("cluster.qdevice-status")),
    native_step("Read why on {subject}", "journalctl -u corosync-qdevice -n 50", node="{subject}"),
    acceptable=True,
)

COROSYNC_NOT_RUNNING = Kind(
    "COR-E-0001",
    "corosync is not running",
    "The node is up, but it is not a cluster member while corosync is stopped.",
    native_step(
        "Validate the configuration, start corosync and check its log on {subject}",
        "corosync -t && systemctl start corosync; journalctl -u corosync -n 50",
        node="{subject}",
    ),
    fails=ObjectKind.SERVICE,
)

COROSYNC_UNRESPONSIVE = Kind(
    "COR-E-0002",
    "corosync is unresponsive",
    "The corosync process exists, but its command-line tools hang. The process is frozen or starved of CPU time.",
    native_step(
        "Before you restart anything, check the load and the state of the corosync process on {subject}",
        "uptime; ps -o stat,pid,comm -C corosync",
        node="{subject}",
    ),
    native_step(
        "restart corosync on {subject}",
        "systemctl restart corosync",
        node="{subject}",
        condition="If the load is normal and corosync still hangs",
    ),
)

STARTALL_WORKER = "'^task .*:startall:'"
"""The quoted pattern of the worker process. pvesh ignores its failure, so pve-guests.service still stops the guests."""
_STARTALL_IS_OVER = f"pkill -f {STARTALL_WORKER} || systemctl -q is-active pve-guests"
END_STARTALL = f'timeout 600 sh -c "until {_STARTALL_IS_OVER}; do sleep 1; done"'
"""The task does not exist while the unit is queued behind pveproxy, or sleeps for ``startall-onboot-delay``."""

QUORUM_STARTS_SECOND_INSTANCE = Kind(
    "QUO-E-0007",
    "quorum would start an onboot guest a second time",
    "The node has booted without quorum. Its startall task is waiting, and starts the onboot guests in the node's own "
    "copy of /etc/pve as soon as the node has quorum. One of these guests runs on another node, no longer belongs "
    "to this node, or was taken over by a standby cluster.",
    remark("The task may not begin until a few minutes after the boot"),
    remark("Ending the task leaves all onboot guests of {subject} stopped. Start those that it still owns afterwards"),
    native_step(
        "End the startall task on {subject} as soon as it has begun, and then repeat the command",
        END_STARTALL,
        node="{subject}",
    ),
)

HA_STARTS_SECOND_INSTANCE = Kind(
    "QUO-E-0008",
    "quorum would let HA start a guest a second time",
    "HA starts its guests as soon as the node has quorum. One of these guests runs on another node, or a standby "
    "cluster has taken it over.",
    remark("Start pve-ha-lrm again only after you have held the guest, or stopped its other instance"),
    native_step(
        "Stop the LRM on {subject}, and then repeat the command", "systemctl stop pve-ha-lrm", node="{subject}"
    ),
)

NODE_ID_IN_USE = Kind(
    "QUO-E-0009",
    "another host is a member under this node's name",
    "The cluster sees the node as a member, although corosync is not running on the host that answered the login. That "
    "host is probably the old server, which has booted beside its replacement. With quorum, it would start the same "
    "guests. If corosync has only just crashed, the other nodes notice that within a minute.",
    manual_step("If the old server of {subject} is running, power it off and disconnect it from the network"),
    pvefleet_step("Then check the nodes", TaskCall("cluster.nodes")),
)
