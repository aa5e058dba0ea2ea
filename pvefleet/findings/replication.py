"""Storage replication: jobs that fail, are late, cannot run, and guests whose copies would not serve."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

REPLICATION_KEEPS_FAILING = Kind(
    "REP-E-0001",
    "replication fails again and again",
    "The last three runs or more have failed. The scheduler tries again half an hour after each; the copy stays "
    "as old as the last run that succeeded.",
    "'No common base snapshot' means that the target's volume must be removed, or the job be made anew: fab "
    "replication.log --job {subject}",
)

REPLICATION_FAILED = Kind(
    "REP-W-0002",
    "replication failed",
    "The last run, or the last two, have failed; the scheduler tries again after 5, then 10 minutes.",
    "fab replication.log --job {subject}",
    acceptable=True,
)

REPLICATION_LATE = Kind(
    "REP-W-0003",
    "replication is late",
    "A run is overdue without having failed: the scheduler waits for the guest's lock (a backup, a migration, a "
    "rollback), is busy with another job, or does not run. Proxmox VE itself notifies nobody of that.",
    "On {node}: systemctl status pvescheduler; journalctl -u pvescheduler -n 50",
    acceptable=True,
)

NO_COPY_YET = Kind(
    "REP-W-0004",
    "there is no copy yet",
    "The job has never succeeded: what the target has of the guest, if anything, is of an earlier job.",
    "Have it run now: fab replication.run {subject}",
    acceptable=True,
)

JOB_DISABLED = Kind(
    "REP-W-0005",
    "replication job is disabled",
    "Its copy ages until somebody enables it again.",
    "It says first what the next run would take away on the target: fab replication.enable {subject}",
    acceptable=True,
)

JOB_NOT_REMOVABLE = Kind(
    "REP-W-0006",
    "replication job cannot be removed",
    "It was marked for removal some time ago and is still there. Removing needs the owner's scheduler, quorum and, "
    "unless the copy is kept, the target.",
    "If the target is gone for good (this cleans up nothing anywhere): fab replication.delete {subject} --forget",
    acceptable=True,
)

JOB_CANNOT_RUN = Kind(
    "REP-E-0007",
    "replication job can never run",
    "As it is written, no run will ever come: the target is the guest's own node or no node of the cluster, or "
    "the schedule never comes or is none.",
    "A schedule can be corrected: fab replication.schedule {subject} '*/15'. Else make the job anew, after: fab "
    "replication.delete {subject} --forget",
)

JOB_WITHOUT_GUEST = Kind(
    "REP-W-0008",
    "replication job of a guest that does not exist",
    "No node runs it, and none removes it.",
    "fab replication.delete {subject} --forget",
    acceptable=True,
)

GUEST_NOT_AT_JOB_SOURCE = Kind(
    "REP-W-0009",
    "guest is not where its replication job says",
    "The guest's configuration was moved by hand. The scheduler of its new node rewrites the job within a minute: "
    "a copy on that node is then source, and the old source becomes the target and is OVERWRITTEN at the next run.",
    "If the old source holds anything that is still needed, at once: fab replication.disable {subject}",
)

JOB_WITHOUT_SOURCE = Kind(
    "REP-W-0010",
    "replication job names no source",
    "An old job. If its guest is moved to the target by hand, the job will point to itself and never run.",
    "On {node}: pvesr update {subject} --source {name}",
    acceptable=True,
)

JOBS_DIFFER = Kind(
    "REP-W-0011",
    "nodes hold different replication jobs",
    "Nodes of one partition have different copies of replication.cfg. A difference that stays is a broken "
    "cluster file system.",
    "If it stays so after ten seconds, on {node}: systemctl restart pve-cluster",
    acceptable=True,
)

COPY_TOO_OLD = Kind(
    "REP-W-0012",
    "copy is older than the policy allows",
    "More would be lost with the source than rpo_seconds in hosts.toml allows.",
    "A tighter schedule, or more bandwidth. How long a run takes: fab replication.log --job {subject}",
    acceptable=True,
)

REPLICATION_STANDS_STILL = Kind(
    "REP-W-0013",
    "a node's replication stands still",
    "All jobs of this node are late, and none of them fails: its scheduler does not run, or hangs in one job.",
    "On {subject}: systemctl status pvescheduler; journalctl -u pvescheduler -n 50",
    acceptable=True,
)

REPLICATION_WAITS_FOR_NODE = Kind(
    "REP-I-0014",
    "replication waits for a node",
    "The target is offline. Each job is tried once, then the scheduler waits until the target is back.",
    "Bring {subject} back. If it is gone for good, delete each job before the node is removed: fab "
    "replication.delete {job} --forget",
)

REPLICATION_UNSEEN = Kind(
    "REP-I-0015",
    "replication of a node was not seen",
    "The node that runs these jobs was not read. How old their copies are is told by the snapshots on the targets, "
    "where those were read.",
    "Bring {subject} back; what would be lost without it is the age of each copy: fab replication.status",
)

SCHEDULE_MISLEADING = Kind(
    "REP-I-0016",
    "schedule means something else than it seems to",
    "Proxmox VE accepts it, but does not take it as one may think.",
    "fab replication.schedule changes it. When it comes: fab replication.explain-schedule {schedule}",
    acceptable=True,
)

JOB_BEING_REMOVED = Kind(
    "REP-I-0017",
    "replication job is being removed",
    "Its owner's scheduler removes it within some minutes.",
    "See it go: fab replication.status",
)

COPY_LACKS_VOLUME = Kind(
    "REP-W-0018",
    "copy lacks a volume",
    "A local volume of the guest is left out of the copy (replicate=0): after a failover the guest does not start "
    "without it.",
    "Take replicate=0 off the volume, or detach it before the guest is started from the copy. On {node}: {change}",
    acceptable=True,
)

NOT_REPLICATED = Kind(
    "REP-I-0019",
    "guests on local ZFS without a replication job",
    "If their node fails, they are down until it is back, or must come from a backup.",
    "fab replication.create {guest} {node}",
    acceptable=True,
)

HA_NODE_WITHOUT_COPY = Kind(
    "REP-W-0020",
    "HA may move a guest to where no copy of it is",
    "When its node fails, HA picks any node that its rules allow. On one without a copy of the guest's local "
    "volumes it cannot start.",
    "Bind the guest to its node and its targets, by a strict node affinity rule (a restricted group up to Proxmox VE "
    "8). Or copy it there, too: fab replication.create {guest} {node}",
    acceptable=True,
)

COPY_FROM_FUTURE = Kind(
    "REP-W-0021",
    "copy is from the future",
    "The last run lies ahead of its node's clock: the clock was set back. Runs are refused until it has caught up "
    "(start time before last sync).",
    "On {node}: chronyc tracking",
    acceptable=True,
)

JOBS_UNSEEN = Kind(
    "REP-W-0022",
    "replication jobs were not seen",
    "No node's copy of replication.cfg could be read: which jobs there are is not known. What their owners' state "
    "files say of the copies is shown.",
    "On {node}: systemctl start pve-cluster",
)

JOB_FROM_UNLISTED_NODE = Kind(
    "REP-W-0023",
    "replication runs from a node that is not in hosts.toml",
    "Nobody looks at these jobs.",
    "Add {subject} to hosts.toml, then: fab -H {subject} cluster.trust",
    acceptable=True,
)

VOLUME_NOT_REPLICABLE = Kind(
    "REP-E-0024",
    "volume keeps the guest from being replicated",
    "A local volume that cannot be replicated makes every run of the guest's jobs fail, also where only a snapshot "
    "or a pending change names it.",
    "Detach it, exclude it with replicate=0 (the copy then lacks it), or move it to ZFS. On {node}: {change}",
)

COPY_FAR_TOO_OLD = Kind(
    "REP-E-0025",
    "copy is twice as old as the policy allows",
    "It has not only missed a run: more than twice rpo_seconds of hosts.toml would be lost with the source.",
    "The reason is in fab replication.status. Once that is mended: fab replication.run {subject}",
)

DISKS_GONE_COPIES_LEFT = Kind(
    "REP-E-0026",
    "a guest's disks are gone from its node, and copies of them are left",
    "The node does not have the disks that the guest's configuration names: it was installed anew, its pool has "
    "failed or was not imported. What other nodes have is all that is left of the guest's data.",
    "Where the disks are gone for good: fab guest.switchover --guests {subject} --to {node}",
)

POWER_ON_OVERWRITES_DATA = Kind(
    "REP-W-0027",
    "powering the node on would overwrite unreplicated data",
    "These guests were recovered from replicas. The data that they wrote after their last replication exists only on "
    "the offline node. The next replication to that node overwrites it, and so does an HA failback, even if the "
    "replication job is disabled.",
    "Keep {subject} powered off until the jobs are disabled and HA failback is suspended. The runbook does both: fab "
    "runbook.run lost-node --set node={subject}",
)
