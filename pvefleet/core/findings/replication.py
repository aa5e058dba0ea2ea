"""Findings about replication: jobs that fail, are overdue or cannot run, and replicas that are unusable."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

REPLICATION_KEEPS_FAILING = Kind(
    "REP-E-0001",
    "replication job fails repeatedly",
    "At least the last three runs have failed. The scheduler retries 30 minutes after each failure. The replica "
    "stays at the state of the last successful run.",
    pvefleet_step("Read the job's log", TaskCall("replication.log --job {subject}")),
    pvefleet_step(
        "",
        TaskCall("runbook.run replication-broken --set job={subject}"),
        condition="To repair the job without losing data on its target",
    ),
    fails=ObjectKind.STORAGE,
)

REPLICATION_FAILED = Kind(
    "REP-W-0002",
    "replication job failed",
    "The last one or two runs have failed. The scheduler retries after 5 minutes, then after 10 minutes.",
    pvefleet_step("Read the job's log", TaskCall("replication.log --job {subject}")),
    acceptable=True,
    fails=ObjectKind.STORAGE,
)

REPLICATION_OVERDUE = Kind(
    "REP-W-0003",
    "replication job is overdue",
    "A run is overdue but has not failed. The scheduler is waiting for a guest lock (backup, migration or rollback), "
    "is busy with another job, or is not running. Proxmox VE sends no notification in this case.",
    native_step(
        "Check the scheduler on {node}",
        "systemctl status pvescheduler; journalctl -u pvescheduler -n 50",
        node="{node}",
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

NO_REPLICA_YET = Kind(
    "REP-W-0004",
    "replication job has not completed a run from the guest's current node",
    "The job is new, the guest was recovered on this node, or the node was reinstalled. Any volumes of the guest on "
    "the target node come from an earlier source or an earlier job.",
    pvefleet_step("run the job now", TaskCall("replication.run {subject}"), condition="If the target node is online"),
    acceptable=True,
)

JOB_DISABLED = Kind(
    "REP-W-0005",
    "replication job is disabled",
    "The replica is not updated until the job is enabled again.",
    pvefleet_step(
        "Enable the job; the plan first shows any data that the next run would overwrite on the target",
        TaskCall("replication.enable {subject}"),
    ),
    acceptable=True,
)

JOB_REMOVAL_STUCK = Kind(
    "REP-W-0006",
    "removal of a replication job is stuck",
    "The job was marked for removal some time ago but still exists. Removal requires the scheduler on the guest's "
    "node, quorum and, unless the replica is kept, the target node.",
    pvefleet_step(
        "remove the job without any cleanup",
        TaskCall("replication.delete {subject} --forget"),
        condition="If the target node is permanently lost",
    ),
    acceptable=True,
)

JOB_CAN_NEVER_RUN = Kind(
    "REP-E-0007",
    "replication job can never run",
    "The job's configuration prevents every run: the target is the guest's own node or is not a cluster node, or "
    "the schedule is invalid or never occurs.",
    pvefleet_step(
        "correct it", TaskCall("replication.schedule {subject} */15"), condition="If the schedule is the cause"
    ),
    pvefleet_step(
        "remove the job before you create it again",
        TaskCall("replication.delete {subject} --forget"),
        condition="Otherwise",
    ),
)

JOB_WITHOUT_GUEST = Kind(
    "REP-W-0008",
    "replication job belongs to a guest that does not exist",
    "No node runs this job, and no node will remove it automatically.",
    pvefleet_step("Remove the job from replication.cfg", TaskCall("replication.delete {subject} --forget")),
    acceptable=True,
)

GUEST_NOT_AT_JOB_SOURCE = Kind(
    "REP-W-0009",
    "guest is not on the source node of its replication job",
    "The guest's configuration file was moved manually. Within a minute, the scheduler on the new node reverses the "
    "job: the replica on that node becomes the source, and the next run OVERWRITES the volumes on the old source.",
    pvefleet_step(
        "disable the job immediately",
        TaskCall("replication.disable {subject}"),
        condition="If the old source node has data that you still need",
    ),
)

JOB_WITHOUT_SOURCE = Kind(
    "REP-W-0010",
    "replication job has no source node",
    "The job was created by an old Proxmox VE version. If its guest is moved to the target node manually, the job "
    "will point to the guest's own node and never run.",
    native_step("Set the source on {node}", "pvesr update {subject} --source {name}", node="{node}"),
    acceptable=True,
)

JOBS_DIFFER = Kind(
    "REP-W-0011",
    "replication.cfg differs between nodes",
    "Nodes in the same partition have different copies of replication.cfg. If the difference persists, pmxcfs "
    "(/etc/pve) is not synchronizing.",
    native_step(
        "restart pmxcfs on {node}",
        "systemctl restart pve-cluster",
        node="{node}",
        condition="If the copies still differ after ten seconds",
    ),
    acceptable=True,
)

REPLICA_OLDER_THAN_RPO = Kind(
    "REP-W-0012",
    "replica is older than the RPO",
    "If the source node failed now, more data would be lost than rpo_seconds in hosts.toml allows.",
    manual_step("Replicate more often, or provide more bandwidth"),
    pvefleet_step("Check how long a run takes", TaskCall("replication.log --job {subject}")),
    acceptable=True,
)

REPLICATION_STALLED = Kind(
    "REP-W-0013",
    "replication on a node has stalled",
    "All replication jobs of this node are overdue, and none has failed. The scheduler is not running, or hangs in "
    "one job.",
    native_step(
        "Check the scheduler on {subject}",
        "systemctl status pvescheduler; journalctl -u pvescheduler -n 50",
        node="{subject}",
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

REPLICATION_TARGET_OFFLINE = Kind(
    "REP-I-0014",
    "replication target is offline",
    "The scheduler tries each job once, then waits until the target node is back online.",
    manual_step("Bring {subject} back online"),
    pvefleet_step(
        "delete each job before you remove the node",
        TaskCall("replication.delete {job} --forget"),
        condition="If it is permanently lost",
    ),
)

REPLICATION_STATE_UNKNOWN = Kind(
    "REP-I-0015",
    "replication state of a node is unknown",
    "The source node of these jobs could not be read. The age of each replica is taken from the snapshots on its "
    "target node, if that node could be read.",
    manual_step("Bring {subject} back online"),
    pvefleet_step("The age of each replica shows how much data a failover would lose", TaskCall("replication.status")),
)

SCHEDULE_MISLEADING = Kind(
    "REP-I-0016",
    "replication schedule may not do what was intended",
    "Proxmox VE accepts the schedule, but interprets it differently from what it appears to mean.",
    manual_step("change the schedule with replication.schedule", condition="If necessary"),
    pvefleet_step("Show when it runs", TaskCall("replication.explain-schedule {schedule}")),
    acceptable=True,
)

JOB_BEING_REMOVED = Kind(
    "REP-I-0017",
    "replication job is being removed",
    "The scheduler on the guest's node removes the job within a few minutes.",
    pvefleet_step("Check the progress", TaskCall("replication.status")),
)

VOLUME_EXCLUDED = Kind(
    "REP-W-0018",
    "volume is excluded from replication",
    "A local volume of the guest has replicate=0. After a failover, the guest cannot start because the volume is "
    "missing.",
    manual_step("Remove replicate=0 from the volume, or detach the volume before you start the guest from its replica"),
    native_step("Show the configuration on {node}", "{change}", node="{node}"),
    acceptable=True,
)

NOT_REPLICATED = Kind(
    "REP-I-0019",
    "guests on local ZFS have no replication job",
    "If their node fails, these guests stay down until the node is back or they are restored from a backup.",
    pvefleet_step("Create a replication job", TaskCall("replication.create {guest} {node}")),
    acceptable=True,
)

HA_NODE_WITHOUT_REPLICA = Kind(
    "REP-W-0020",
    "HA may recover a guest on a node without a replica",
    "When the guest's node fails, HA chooses any node that the HA rules allow. The guest cannot start on a node that "
    "has no replica of its local volumes.",
    manual_step(
        "Restrict the guest to its node and its replication targets with a strict node affinity rule (a restricted "
        "group up to Proxmox VE 8)"
    ),
    pvefleet_step(
        "replicate it to the other node too", TaskCall("replication.create {guest} {node}"), condition="Alternatively"
    ),
    acceptable=True,
)

REPLICA_DATED_IN_FUTURE = Kind(
    "REP-W-0021",
    "last replication is dated in the future",
    "The time of the last run is ahead of the source node's clock, so the clock was set back. Runs fail with 'start "
    "time before last sync' until the clock has caught up.",
    native_step("Check the time synchronization on {node}", "chronyc tracking", node="{node}"),
    acceptable=True,
)

JOBS_UNKNOWN = Kind(
    "REP-W-0022",
    "replication jobs are unknown",
    "replication.cfg could not be read on any node, so the list of jobs is unknown. The replicas are shown as "
    "recorded in the replication state file of each source node.",
    native_step("Check the load and pmxcfs on {node}", "uptime; systemctl status pve-cluster", node="{node}"),
)

JOB_FROM_UNLISTED_NODE = Kind(
    "REP-W-0023",
    "replication source node is not in hosts.toml",
    "The jobs of this node cannot be checked.",
    manual_step("Add {subject} to hosts.toml"),
    pvefleet_step("Then trust its SSH host key", TaskCall("-H {subject} cluster.trust")),
    acceptable=True,
)

VOLUME_NOT_REPLICABLE = Kind(
    "REP-E-0024",
    "volume prevents replication of the guest",
    "A local volume that cannot be replicated makes every run of the guest's jobs fail, even if only a snapshot or a "
    "pending change refers to the volume.",
    manual_step("Detach the volume, exclude it with replicate=0 (the replica then lacks it), or move it to ZFS"),
    native_step("Run on {node}", "{change}", node="{node}"),
)

REPLICA_OLDER_THAN_TWICE_RPO = Kind(
    "REP-E-0025",
    "replica is more than twice as old as the RPO",
    "Replication is failing, delayed or scheduled too rarely. If the source node failed now, the data loss would be "
    "more than twice rpo_seconds in hosts.toml.",
    pvefleet_step("Find the cause", TaskCall("replication.status")),
    pvefleet_step("run the job", TaskCall("replication.run {subject}"), condition="When it is fixed"),
)

ONLY_REPLICAS_REMAIN = Kind(
    "REP-E-0026",
    "guest's disks are missing or unavailable, and only replicas remain",
    "The guest's node does not have the disks in the guest's configuration: the node was reinstalled, or its pool "
    "is suspended or not imported. Unless that pool can be brought back, the replicas on other nodes are all that is "
    "left of the guest's data.",
    pvefleet_step(
        "start the guest from a replica",
        TaskCall("guest.switchover --guests {subject} --to {node}"),
        condition="If the disks are permanently lost",
    ),
)

POWER_ON_OVERWRITES_DATA = Kind(
    "REP-W-0027",
    "powering the node on would overwrite unreplicated data",
    "These guests were recovered from replicas. The data that they wrote after their last replication exists only on "
    "the offline node. The next replication to that node overwrites it, and so does an HA failback or a migration by "
    "HA's load balancer, even if the replication job is disabled. The same applies to reconnecting a node that has "
    "rebooted after fencing and is still isolated.",
    manual_step("Keep {subject} powered off until the jobs are disabled and HA cannot move the guests back"),
    pvefleet_step("The runbook does both", TaskCall("runbook.run lost-node --set node={subject}")),
)
