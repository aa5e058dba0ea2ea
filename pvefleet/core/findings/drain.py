"""Findings about draining, rebooting or shutting down a node, and about migrating HA resources."""

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

GUESTS_CANNOT_MIGRATE = Kind(
    "DRN-E-0001",
    "running guests cannot be migrated off the node",
    "The plan shows the blocker for each guest, such as a local device or ISO image, snapshots on a local disk, a "
    "strict HA rule, a different CPU, too little capacity or a running backup. These guests would go down with the "
    "node, so no guest is migrated. If an HA rule is the blocker, --suspend-rules avoids the downtime of --stop-rest.",
    manual_step("Resolve the blocker that the plan shows for each guest"),
    pvefleet_step("Then check again", TaskCall("node.drain {subject} --plan")),
)

HA_NOT_PROCESSING_COMMANDS = Kind(
    "DRN-E-0002",
    "HA is not processing commands",
    "HA is disarmed, or no CRM is active. ha-manager still exits with 0, but the command is lost or stays queued "
    "indefinitely.",
    pvefleet_step("Check the HA status", TaskCall("ha.status")),
)

REBOOT_LOSES_QUORUM = Kind(
    "DRN-W-0003",
    "the cluster loses quorum while the node is down",
    "The cluster has two nodes and no voting QDevice. While one node is down, /etc/pve is read-only on the other. "
    "Running guests keep running, but no guest can be started or changed.",
    pvefleet_step("Add a QDevice to provide a third vote", TaskCall("cluster.qdevice-setup IP --install")),
    acceptable=True,
)

CEPH_STATUS_UNKNOWN = Kind(
    "DRN-W-0004",
    "the node runs Ceph services, and the Ceph status is unknown",
    "The node's monitors and OSDs go down with the node. Ceph does not respond, so it is unknown whether they can be "
    "stopped safely and whether Ceph recovers afterwards.",
    remark("Ceph needs a monitor quorum and an active manager to respond"),
    native_step("Check the Ceph status on {subject}", "ceph -s", node="{subject}"),
    acceptable=True,
)

RUNNING_ON_TARGET_NODE = Kind(
    "DRN-E-0005",
    "the command is running on the node that it would shut down",
    "The command would stop with the node and could not verify the result.",
    manual_step("Log in to another node or to a workstation"),
    pvefleet_step("Then run the command there", TaskCall("node.shutdown {subject}")),
)

OTHER_RESOURCES_MIGRATE_TOO = Kind(
    "DRN-I-0006",
    "other HA resources are migrated as well",
    "A positive resource affinity rule keeps these HA resources on the same node, so HA migrates all of them, one at "
    "a time.",
    pvefleet_step("Show the HA rules", TaskCall("ha.rules")),
)

AFFINITY_BLOCKS_MIGRATION = Kind(
    "DRN-E-0007",
    "a resource affinity rule blocks the migration",
    "A negative resource affinity rule keeps two HA resources apart, and the other resource is on the target node. "
    "The CRM rejects the migration even if ha-manager exits with 0, and reports this only in its journal.",
    manual_step("Choose another target node, or migrate the other HA resource first"),
    pvefleet_step("Show the rules and the current placement", TaskCall("ha.rules")),
)

HA_WOULD_MIGRATE_BACK = Kind(
    "DRN-W-0008",
    "HA would migrate the guest back",
    "An HA rule or group prefers another node. HA performs the migration, then moves the guest away again in its next "
    "round.",
    pvefleet_step(
        "Choose a node that the guest's HA rules prefer, or disable failback for the guest",
        TaskCall("ha.set {guest} --failback=no"),
    ),
    acceptable=True,
)

MIGRATION_WOULD_FAIL = Kind(
    "DRN-W-0009",
    "the guest cannot migrate to the target node or run on it",
    "HA does not check disks, devices or free memory before a migration. If the migration fails, the guest stays on "
    "its current node, and HA restarts it if it was shut down for the migration.",
    pvefleet_step(
        "Resolve the blocker, or check whether another node can take the guest", TaskCall("node.drain {node} --plan")
    ),
    acceptable=True,
)

RULE_SUSPENDED = Kind(
    "DRN-W-0010",
    "an HA rule is suspended for a drain",
    "A drain with --suspend-rules has disabled the rule, or lifted the restriction of the group. Until it is restored, "
    "HA does not apply it: guests that it keeps apart may share a node.",
    manual_step("finish or abort it first", condition="If a run is still open"),
    pvefleet_step("restore the rule", TaskCall("node.undrain {node}"), condition="When the maintenance is over"),
    acceptable=True,
)

STORAGE_GOES_DOWN = Kind(
    "DRN-W-0011",
    "the change takes down the server of a storage that running guests use",
    "A node or guest of this cluster provides the storage. While that server is down, the disk I/O of every guest on "
    "the storage hangs or fails, on all nodes. Migrating those guests does not help.",
    manual_step("Move the disks of these guests to another storage, or shut the guests down first"),
    pvefleet_step("Plan their shutdown", TaskCall("guest.shutdown {guests} --plan")),
    acceptable=True,
)

STORAGE_REPLICAS_NOT_CHECKED = Kind(
    "DRN-W-0012",
    "a rolling reboot cannot wait for a replicated storage",
    "The nodes replicate the storage with DRBD or GlusterFS, whose state pvefleet does not read. If a node is rebooted "
    "before the previous node has resynchronized, the only current replica can go down, and guest I/O hangs or fails.",
    remark("Check the replicas before each reboot, with drbdadm status or gluster volume heal VOLUME info"),
    pvefleet_step("Reboot one node at a time", TaskCall("node.reboot {node} --plan")),
    acceptable=True,
)
