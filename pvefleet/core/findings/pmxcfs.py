"""Findings about pmxcfs, the cluster file system."""

from __future__ import annotations

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

_RESTART_IF_IT_LASTS = native_step(
    "restart pmxcfs on {subject}",
    "systemctl restart pve-cluster",
    node="{subject}",
    condition="If this lasts longer than ten seconds",
)

PMXCFS_NOT_RUNNING = Kind(
    "PMX-E-0001",
    "pmxcfs is not running",
    "/etc/pve is not mounted. Guests on the node cannot be listed, started or changed, and new SSH key logins fail.",
    native_step(
        "Start pmxcfs and check its log on {subject}",
        "systemctl start pve-cluster; journalctl -u pve-cluster -n 50",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
    fails=ObjectKind.SERVICE,
)

PMXCFS_HANGS = Kind(
    "PMX-E-0002",
    "pmxcfs is unresponsive",
    "Reading /etc/pve timed out, so pmxcfs hangs or the node is slow. If pmxcfs hangs, so does every process that "
    "reads /etc/pve on the node, including new SSH key logins.",
    native_step(
        "Check the load and the state of the pmxcfs process on {subject}",
        "uptime; ps -o stat,pid,comm -C pmxcfs",
        node="{subject}",
    ),
    pvefleet_step(
        "follow the runbook",
        TaskCall("runbook.show pmxcfs-hangs --set node={subject}"),
        condition="If the load is normal and pmxcfs still hangs",
    ),
)

PMXCFS_DISCONNECTED = Kind(
    "PMX-W-0004",
    "pmxcfs is disconnected from the other nodes",
    "The node is a corosync member, but pmxcfs on the other nodes lists it as offline. Changes to /etc/pve are not "
    "synchronized between them.",
    _RESTART_IF_IT_LASTS,
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

PMXCFS_READ_ONLY = Kind(
    "PMX-W-0003",
    "/etc/pve is read-only although the node is quorate",
    "pmxcfs normally becomes writable a few seconds after corosync gains quorum. If it stays read-only, it has lost "
    "its connection to corosync.",
    _RESTART_IF_IT_LASTS,
    acceptable=True,
)

PMXCFS_REJECTS_WRITES = Kind(
    "PMX-E-0007",
    "pmxcfs rejects writes after a database error",
    "A write to config.db has failed, usually because the root disk was full. Every change to /etc/pve now fails on "
    "this node until pmxcfs is restarted, even if the disk has space again. HA cannot renew its locks, so an armed "
    "watchdog resets the node about a minute after the error.",
    pvefleet_step(
        "free space first",
        TaskCall("runbook.show disk-full --set node={subject}"),
        condition="If the root disk is full",
    ),
    native_step("Restart pmxcfs on {subject}", "systemctl restart pve-cluster", node="{subject}"),
)

ISOLATED_NODE_WOULD_OVERWRITE = Kind(
    "PMX-E-0005",
    "isolated node would overwrite the cluster's /etc/pve",
    "The node's copy of /etc/pve has a higher version because it was changed in isolation, with lowered expected "
    "votes or with pmxcfs in local mode. When nodes reconnect, the highest version replaces all others, regardless of "
    "quorum. Guests that were moved off the node would belong to it again and could run twice.",
    manual_step("Keep {subject} isolated"),
    native_step(
        "move the node's pmxcfs database aside on {subject}",
        "systemctl stop pve-cluster corosync && mkdir /root/old-pve && mv /var/lib/pve-cluster/config.db* "
        "/root/old-pve/",
        node="{subject}",
        condition="If the cluster's copy is the correct one",
    ),
    native_step(
        "Then reconnect the node and start the services on {subject}",
        "systemctl start corosync pve-cluster",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
)

ISOLATED_NODE_LOSES_CHANGES = Kind(
    "PMX-W-0006",
    "isolated node would lose its changes to /etc/pve",
    "/etc/pve was changed on the node while it was isolated, but the cluster's copy has a higher version and will "
    "replace the node's copy when it reconnects.",
    native_step(
        "save its copy of /etc/pve, on {node}",
        "cp -r /etc/pve /root/old-pve",
        node="{node}",
        condition="Before you reconnect the node",
    ),
)
