"""Findings about the pmxcfs database, config.db, and its repair."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

_PLAN_REPAIR = (pvefleet_step("Review the plan of a repair", TaskCall("node.repair-db {subject} --plan")),)

DATABASE_STOPS_PMXCFS = Kind(
    "CDB-E-0001",
    "pmxcfs cannot load its database",
    "config.db is damaged or inconsistent. If pmxcfs is still running, it has /etc/pve in memory and will fail at its "
    "next start.",
    remark("Do not delete config.db, and do not restart a running pmxcfs"),
    *_PLAN_REPAIR,
)

DATABASE_DAMAGED = Kind(
    "CDB-W-0002",
    "pmxcfs database is damaged",
    "pmxcfs can start on this config.db, but files in /etc/pve are missing or out of date, or can be overwritten.",
    *_PLAN_REPAIR,
)

REPAIR_STATE_UNKNOWN = Kind(
    "CDB-E-0003",
    "the state of the node is unknown",
    "A repair must know the defects of the database, whether pmxcfs is running, and whether the HA watchdog is armed.",
    pvefleet_step("Find out why the node cannot be read", TaskCall("cluster.status")),
)

WATCHDOG_CANNOT_BE_RELEASED = Kind(
    "CDB-E-0004",
    "the HA watchdog cannot be released",
    "The HA services release the watchdog only while /etc/pve is writable. The node resets itself within about a "
    "minute, which would interrupt a repair.",
    manual_step("Wait until {subject} has reset itself or is quorate"),
    pvefleet_step("Then repeat", TaskCall("node.repair-db {subject} --plan")),
)

REPAIR_NEEDS_COROSYNC = Kind(
    "CDB-E-0005",
    "corosync is not running on the node to repair",
    "A cluster member needs corosync to get a database from the other nodes, or to confirm that they are down.",
    native_step("Start corosync on {subject}", "systemctl start corosync", node="{subject}"),
    pvefleet_step(
        "", TaskCall("runbook.show corosync-will-not-start --set node={subject}"), condition="If it does not start"
    ),
)

PEER_HAS_DATABASE = Kind(
    "CDB-E-0006",
    "another node may have the current database",
    "A repaired copy or a backup may be out of date, so it is used only if no other node can supply its database.",
    native_step("Start pmxcfs and corosync on {subject}", "systemctl start pve-cluster corosync", node="{subject}"),
    pvefleet_step("Then check that the nodes see each other", TaskCall("cluster.status")),
)

NO_DATABASE_SOURCE = Kind(
    "CDB-E-0007",
    "no usable copy of the database",
    "The backup is missing, damaged or from before the node joined, or too little of config.db is readable.",
    manual_step("pass it with --backup", condition="If cluster.backup has downloaded a file with secrets"),
    pvefleet_step("List the backups on the node", TaskCall("node.check-db {subject}")),
)

BACKUP_OF_ANOTHER_CLUSTER = Kind(
    "CDB-E-0008",
    "the backup is from another cluster",
    "Its authkey, CA or cluster name differs from the node's. It would replace all guest configurations and keys.",
    pvefleet_step("List the node's own backups", TaskCall("node.check-db {subject}")),
)

REPAIR_LOSES_DATA = Kind(
    "CDB-W-0009",
    "the repair removes data from /etc/pve",
    "Some files or changes will not be in the new database. Whatever is readable is kept on the node, in "
    "/var/lib/pvefleet/database-repairs.",
    pvefleet_step(
        "compare the database with its backups",
        TaskCall("node.check-db {subject}"),
        condition="Before you accept the risk",
    ),
    acceptable=True,
)

STALE_GUEST_OWNERS = Kind(
    "CDB-W-0010",
    "the new database may have outdated guest owners",
    "A guest that returns to an earlier owner can start from an outdated replica, which replication then copies over "
    "the current disks. If the guest still runs on its current owner, it runs twice.",
    pvefleet_step(
        "note where each guest and its current disks are",
        TaskCall("guest.list"),
        condition="Before a node regains quorum",
    ),
    acceptable=True,
)

BACKUP_IDENTITY_UNKNOWN = Kind(
    "CDB-W-0011",
    "the backup's cluster cannot be verified",
    "The node and the backup have no readable authkey or CA certificate in common that could be compared.",
    pvefleet_step(
        "check the origin and the time of the backup",
        TaskCall("node.check-db {subject}"),
        condition="Before you accept the risk",
    ),
    acceptable=True,
)

ALL_DATABASES_DAMAGED = Kind(
    "CDB-W-0012",
    "the databases of the other nodes are damaged too",
    "pmxcfs replicates an inconsistency to all nodes. The first node that is repaired becomes the source for the "
    "others, and HA starts to act on its database if the node is quorate.",
    manual_step("Repair the node with the highest version first"),
    pvefleet_step("List the versions", TaskCall("node.check-db")),
    acceptable=True,
)
