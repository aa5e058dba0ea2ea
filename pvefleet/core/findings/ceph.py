"""Findings about Ceph: whether it tolerates stopping a node, its health, and flags that a run left set."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CEPH_NEEDS_NODE = Kind(
    "CEP-E-0001",
    "Ceph cannot tolerate stopping the node now",
    "While the node is down, Ceph data would be unavailable or the monitors would lose quorum. Guests with disks on "
    "Ceph would hang.",
    remark("Usually Ceph is still recovering data, or an OSD is down"),
    native_step("Check the Ceph health on {subject}", "ceph health detail", node="{subject}"),
)

NOOUT_STILL_SET = Kind(
    "CEP-W-0002",
    "Ceph noout flag is still set",
    "A pvefleet run set the noout flag and ended without clearing it. If an OSD fails now, Ceph does not mark it out "
    "and does not rebuild its data on other OSDs.",
    native_step(
        "clear the flag on {subject}",
        "ceph osd unset noout && ceph config-key rm pvefleet/noout",
        node="{subject}",
        condition="If no node is still down for maintenance",
    ),
)

OSD_DOWN = Kind(
    "CEP-W-0003",
    "Ceph OSD is down",
    "The OSD's node is running, so the disk or the OSD daemon has failed. The data on the OSD has one replica fewer "
    "until Ceph has recovered.",
    pvefleet_step(
        "Follow the runbook for a failed Ceph disk", TaskCall("runbook.show ceph-dead-disk --set osd={subject}")
    ),
)

OSDS_DOWN_WITH_NODE = Kind(
    "CEP-W-0004",
    "Ceph OSDs are down together with their node",
    "The data on these OSDs has one replica fewer. After ten minutes Ceph rebuilds the missing replicas, provided "
    "that enough other nodes are available.",
    pvefleet_step("Follow the runbook for a failed Ceph node", TaskCall("runbook.show ceph-dead-host")),
)

CEPH_FULL = Kind(
    "CEP-W-0005",
    "Ceph is full or nearly full",
    "Ceph may be unable to recover from a disk failure. A single full OSD blocks all writes to its pools, and "
    "guests with disks in those pools hang.",
    pvefleet_step("Follow the runbook for a full Ceph cluster", TaskCall("runbook.show ceph-full")),
)

NO_MONITOR_QUORUM = Kind(
    "CEP-E-0006",
    "Ceph monitors do not respond",
    "Ceph responds only while more than half of its monitors run and reach each other. Without monitor quorum, guests "
    "with disks on Ceph cannot start, and running guests hang sooner or later.",
    native_step(
        "Check the load, and wait longer for Ceph on {node}", "uptime; ceph status --connect-timeout 60", node="{node}"
    ),
    pvefleet_step(
        "follow the runbook for Ceph without monitor quorum",
        TaskCall("runbook.show ceph-no-quorum"),
        condition="If Ceph still does not respond",
    ),
)

MONITOR_DOWN = Kind(
    "CEP-W-0007",
    "Ceph monitor is down",
    "The remaining monitors have quorum, but Ceph may stop if another one fails. Common causes are a full root file "
    "system, a wrong clock, and a fault of the Ceph network.",
    native_step("Read the monitor's log on {subject}", "journalctl -b -n 30 -u {unit}", node="{subject}"),
    fails=ObjectKind.SERVICE,
)

NO_MANAGER = Kind(
    "CEP-W-0008",
    "Ceph has no active manager",
    "Guests keep running, but the reported state of the placement groups is stale, and Ceph cannot tell whether an "
    "OSD can be stopped safely.",
    native_step(
        "On each node that has a manager",
        "systemctl reset-failed 'ceph-mgr@*' && systemctl restart ceph-mgr.target",
        node="",
    ),
    fails=ObjectKind.SERVICE,
)

PGS_INACTIVE = Kind(
    "CEP-E-0009",
    "Ceph placement groups are inactive",
    "Too few OSDs with current data are up. Guests hang when they access the data in these placement groups. Do not "
    "destroy an OSD that is down: it may hold the only current replica.",
    pvefleet_step("Follow the runbook for inactive placement groups", TaskCall("runbook.show ceph-inactive-pgs")),
)

PGS_DAMAGED = Kind(
    "CEP-E-0010",
    "Ceph placement groups are damaged",
    "A scrub has found replicas that differ or cannot be read, usually because a disk is failing.",
    pvefleet_step(
        "Follow the runbook for inconsistent placement groups", TaskCall("runbook.show ceph-inconsistent-pgs")
    ),
)

HEALTH_ERROR = Kind(
    "CEP-E-0011",
    "Ceph reports HEALTH_ERR",
    "A Ceph health check that has no finding of its own reports an error.",
    native_step("Read the details on {node}", "ceph health detail", node="{node}"),
)

WRITES_BLOCKED = Kind(
    "CEP-E-0012",
    "Ceph is full and blocks writes",
    "An OSD has reached the full ratio, or a pool its quota. Guests with disks in the affected pools hang when they "
    "write.",
    pvefleet_step("Follow the runbook for a full Ceph cluster", TaskCall("runbook.show ceph-full")),
)

PGS_DEGRADED = Kind(
    "CEP-W-0013",
    "Ceph data has too few replicas",
    "All OSDs are up. Either Ceph is still recovering, or a pool needs more nodes with OSDs than the cluster has.",
    native_step("On {node}, check that the number of degraded objects falls", "ceph status", node="{node}"),
)

REBOOT_CANNOT_FINISH = Kind(
    "CEP-W-0014",
    "Ceph is not healthy enough to finish the reboot",
    "After each reboot, the run waits for all monitors and for clean placement groups. Unless this fault clears by "
    "itself, the run stops there, with the noout flag set.",
    manual_step("Repair Ceph first, or wait until it has recovered"),
    pvefleet_step("Check its state", TaskCall("cluster.check")),
    acceptable=True,
)

SINGLE_REPLICA_DURING_OUTAGE = Kind(
    "CEP-W-0015",
    "Ceph pool runs on a single replica while a node is down",
    "A pool with size 2 and min_size 1 keeps accepting writes on its last replica. If that disk fails before Ceph has "
    "recovered, the data is lost.",
    native_step(
        "add a replica, on any node",
        "ceph osd pool set {pool} size 3 && ceph osd pool set {pool} min_size 2",
        node="",
        condition="If Ceph has three nodes and enough free space",
    ),
)

NO_MONITOR_READ = Kind(
    "CEP-W-0016",
    "Ceph's state is unknown",
    "Ceph is queried only on nodes that have a monitor. These nodes are offline, or missing from hosts.toml.",
    native_step("Check Ceph on {subject}", "ceph --connect-timeout 20 status", node="{subject}"),
)
