"""Findings about HA: the CRM, LRMs, watchdogs, resources, rules and groups."""

from __future__ import annotations

from pvefleet.core.advice import Effect, accept_step, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

_CHECK_LRM = native_step(
    "Check the LRM on {subject}",
    "systemctl status pve-ha-lrm watchdog-mux; journalctl -u pve-ha-lrm -n 50",
    node="{subject}",
)

NO_CRM_MASTER = Kind(
    "HAV-E-0001",
    "no active CRM master",
    "HA resources are configured, but no CRM master is updating the HA status, so HA starts, migrates and recovers "
    "nothing. If the master's node has failed, another CRM takes over within about three minutes.",
    manual_step("Wait three minutes for another CRM to become master"),
    pvefleet_step("read the CRM log", TaskCall("cluster.logs --unit pve-ha-crm --since 15m"), condition="If none does"),
    fails=ObjectKind.SERVICE,
)

LRM_UNRESPONSIVE = Kind(
    "HAV-E-0002",
    "LRM is unresponsive",
    "The LRM of a cluster member is not updating its status. The node's HA resources are not monitored, and HA "
    "commands for them are not executed.",
    remark("Never kill the LRM: the watchdog would reset the node"),
    _CHECK_LRM,
    fails=ObjectKind.SERVICE,
)

HA_GUEST_IN_ERROR = Kind(
    "HAV-E-0003",
    "HA resource is in error state",
    "HA does not manage a resource in error state until its requested state has been set to disabled.",
    remark("Setting the resource to disabled clears the error, but shuts the guest down if it is still running"),
    pvefleet_step("Show the cause and the recovery options", TaskCall("ha.recover {guest}")),
    fails=ObjectKind.VM,
)

HA_GUEST_IN_RECOVERY = Kind(
    "HAV-E-0004",
    "HA resource has no recovery node",
    "The resource's node was fenced, and no other node is eligible to run it. The resource stays in recovery state "
    "until a node comes back, an HA rule is changed, or the resource is disabled.",
    remark("Do not move the guest's configuration file; HA moves it during recovery"),
    pvefleet_step("Show the cause and the recovery options", TaskCall("ha.recover {guest}")),
)

FENCING_OVERDUE = Kind(
    "HAV-E-0005",
    "fencing is overdue",
    "HA resources have been waiting for their failed node to be fenced for longer than fencing normally takes.",
    pvefleet_step("Before you do anything else, confirm that the node is down", TaskCall("node.evidence {subject}")),
)

WATCHDOG_WITHOUT_QUORUM = Kind(
    "HAV-E-0006",
    "watchdog is armed without quorum",
    "An HA service has armed the watchdog on a node that is not quorate. The node will reset itself (self-fence) "
    "within a minute.",
    remark("Do not stop pve-ha-lrm or watchdog-mux: the watchdog cannot be disarmed safely now"),
    pvefleet_step("check the corosync links", TaskCall("cluster.links"), condition="To restore quorum"),
)

LRM_LOST_LOCK = Kind(
    "HAV-E-0007",
    "LRM has lost its agent lock",
    "The LRM could not renew its lock although the node is quorate. The watchdog is about to reset the node.",
    native_step(
        "restart pmxcfs and read the LRM log on {subject}",
        "systemctl restart pve-cluster; journalctl -u pve-ha-lrm -n 50",
        node="{subject}",
        condition="If /etc/pve is not writable",
    ),
)

HA_DISARMED = Kind(
    "HAV-W-0008",
    "HA is disarmed",
    "HA has been disarmed temporarily. No guest is recovered, and HA commands are dropped even though they exit "
    "successfully. HA stays disarmed across reboots.",
    remark("Never arm HA while a node with HA resources is offline and not confirmed down"),
    pvefleet_step("arm HA", TaskCall("ha.arm"), condition="When all nodes are back"),
    acceptable=True,
)

IN_MAINTENANCE = Kind(
    "HAV-W-0009",
    "node is in maintenance mode",
    "HA runs no resources on the node until maintenance mode is disabled. The mode persists across reboots. Non-HA "
    "guests are not moved.",
    pvefleet_step(
        "return the node to service", TaskCall("node.undrain {subject}"), condition="When the maintenance is finished"
    ),
    acceptable=True,
)

LRM_STOPPING = Kind(
    "HAV-W-0010",
    "LRM is stopping",
    "The LRM is in restart or shutdown mode. In restart mode, the node's HA resources are frozen and not recovered. "
    "In shutdown mode, they are stopped and recovered on other nodes.",
    native_step(
        "start the LRM on {subject}",
        "systemctl start pve-ha-lrm",
        node="{subject}",
        condition="Unless the node is rebooting",
        effect=Effect.STARTS_UNIT,
    ),
    acceptable=True,
)

HA_GUESTS_FROZEN = Kind(
    "HAV-W-0011",
    "HA resources are frozen",
    "An HA resource in freeze state is not recovered, even if its node fails.",
    remark("The resources leave the freeze state when the LRM is active again"),
    native_step(
        "Check the LRM on {subject}", "systemctl status pve-ha-lrm; journalctl -u pve-ha-lrm -n 50", node="{subject}"
    ),
    acceptable=True,
)

HA_FAILOVER_IN_PROGRESS = Kind(
    "HAV-W-0012",
    "HA failover in progress",
    "The HA resources of a failed node are waiting for the node to be fenced. Fencing takes about two minutes, or "
    "three if the node was the CRM master.",
    remark("Do not start the guests manually"),
    pvefleet_step("Watch the failover", TaskCall("ha.status --watch 10")),
    acceptable=True,
)

HA_MIGRATION_TOO_LONG = Kind(
    "HAV-W-0013",
    "HA migration does not complete",
    "HA has been migrating the guest for more than 30 minutes. Or at least three attempts in a row have failed, the "
    "last of them in the past five minutes.",
    remark("A live migration never completes if the guest changes its memory faster than the network can transfer it"),
    native_step(
        "Check the migration task on {node}", "pvenode task list --source active --vmid {guest}", node="{node}"
    ),
    acceptable=True,
    fails=ObjectKind.VM,
)

HA_GUEST_MISSING = Kind(
    "HAV-W-0014",
    "HA resource has no guest",
    "An HA resource refers to a guest that has no configuration file, or to a guest of the other type (VM or "
    "container).",
    native_step("Remove the stale HA resource on {node}", "ha-manager remove {subject}", node="{node}"),
    acceptable=True,
)

HA_GUEST_ON_WRONG_NODE = Kind(
    "HAV-W-0015",
    "guest is not on the node that the CRM expects",
    "The guest's configuration file is on a different node than the CRM has recorded, because the file was moved "
    "manually. The LRM will report the wrong node, and the HA resource will enter the error state.",
    manual_step(
        "Remove the HA resource, wait until ha.status no longer lists it, and add it again with the guest's current "
        "state"
    ),
    native_step("Remove it on {node}", "ha-manager remove {subject}", node="{node}"),
)

RULE_VIOLATED = Kind(
    "HAV-W-0016",
    "HA rule is violated",
    "An HA resource runs on a node that a strict node affinity rule or a restricted group forbids, or resources are "
    "not together or apart as a resource affinity rule requires.",
    remark("HA migrates the resources automatically where it can"),
    pvefleet_step(
        "read the CRM log", TaskCall("cluster.logs --unit pve-ha-crm --since 1h"), condition="If the violation persists"
    ),
    acceptable=True,
)

RULE_LISTS_UNKNOWN_NODE = Kind(
    "HAV-W-0017",
    "HA rule lists an unknown node",
    "An HA rule or group lists a node that is not in the cluster: the node was removed, or its name is misspelled. "
    "The rule still counts that node.",
    native_step("Remove the unknown node from the rule or group, on {node}", "{change}", node="{node}"),
    acceptable=True,
)

RULE_LISTS_NON_HA_GUEST = Kind(
    "HAV-W-0018",
    "HA rule lists a guest that is not an HA resource",
    "An HA rule has no effect on a guest that is not an HA resource.",
    native_step(
        "Remove the guest from rule {subject}, or add the guest as an HA resource on {node}",
        "ha-manager add {guest}",
        node="{node}",
    ),
    acceptable=True,
)

CONFLICTING_RULE_IGNORED = Kind(
    "HAV-W-0019",
    "CRM ignores a conflicting HA rule",
    "The rule cannot be satisfied, on its own or in combination with another rule, so the CRM ignores it.",
    manual_step("Change rule {subject} or the rule that it conflicts with"),
    pvefleet_step("List the rules", TaskCall("ha.rules")),
    acceptable=True,
)

RULE_WITHOUT_NODE = Kind(
    "HAV-W-0020",
    "strict HA rule has no available node",
    "None of the nodes that the strict rule or restricted group allows is available. HA cannot restart its resources "
    "if they stop.",
    manual_step("Bring one of the allowed nodes back, or add nodes to {subject}"),
    pvefleet_step("Check the state of the nodes", TaskCall("ha.status")),
    acceptable=True,
)

GROUPS_AND_RULES_MIXED = Kind(
    "HAV-W-0021",
    "both HA groups and HA rules exist",
    "Both groups.cfg and rules.cfg have entries. HA rules cannot be changed until the groups have been migrated to "
    "rules.",
    manual_step("Bring every node online with Proxmox VE 9, so that the CRM migrates the groups to rules"),
    pvefleet_step("Then check the rules", TaskCall("ha.rules")),
    acceptable=True,
)

GROUPS_NOT_MIGRATED = Kind(
    "HAV-W-0022",
    "HA groups have not been migrated to rules",
    "Every node runs Proxmox VE 9, but the HA groups from Proxmox VE 8 still exist.",
    remark(
        "The CRM migrates the groups once every node is online, no LRM is in maintenance mode and no resource is "
        "migrating"
    ),
    remark("Groups without resources are discarded"),
    pvefleet_step("Find the cause of the delay in the CRM log", TaskCall("cluster.logs --unit pve-ha-crm --since 1h")),
    acceptable=True,
)

RULES_WITH_PVE8_NODE = Kind(
    "HAV-W-0023",
    "HA rules exist while a node runs Proxmox VE 8",
    "HA rules are configured, but a node still runs Proxmox VE 8. A CRM master on that node ignores all rules.",
    manual_step("Finish the upgrade before you change any HA group or rule"),
    pvefleet_step("Check the version of each node", TaskCall("cluster.nodes")),
    acceptable=True,
)

GROUP_MISSING = Kind(
    "HAV-W-0024",
    "HA group does not exist",
    "HA resources refer to a group that does not exist, so they can run on any node.",
    native_step(
        "Create the group, or remove the group setting from each resource, on {node}",
        "ha-manager set {guest} --delete group",
        node="{node}",
    ),
    acceptable=True,
)

CRM_COMMANDS_NOT_PROCESSED = Kind(
    "HAV-W-0025",
    "CRM commands are not being processed",
    "Commands have been in the CRM queue for longer than one CRM cycle, although ha-manager reported success when it "
    "queued them.",
    pvefleet_step("Read the CRM log", TaskCall("cluster.logs --unit pve-ha-crm --since 15m")),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

HA_STATUS_DATED_IN_FUTURE = Kind(
    "HAV-W-0026",
    "HA status timestamp is in the future",
    "The timestamp of a CRM or LRM status is ahead of the clock that it is compared with. With such a time drift, HA "
    "locks expire at the wrong time.",
    native_step("Check the time synchronization on {subject}", "chronyc tracking", node="{subject}"),
    acceptable=True,
)

HA_DAEMON_DOWN = Kind(
    "HAV-W-0027",
    "HA service is not running",
    "Without pve-ha-crm, the node cannot become CRM master. Without watchdog-mux, the node's LRM cannot become active.",
    native_step(
        "Start the HA services on {subject}", "systemctl start {units}", node="{subject}", effect=Effect.STARTS_UNIT
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

LRM_WITHOUT_WATCHDOG = Kind(
    "HAV-W-0028",
    "LRM is active without a watchdog",
    "The LRM reports that it is active, but the watchdog is not armed. The node would not self-fence, so its guests "
    "could run on two nodes at once.",
    native_step("Read the watchdog-mux log on {subject}", "journalctl -u watchdog-mux -n 50", node="{subject}"),
    fails=ObjectKind.SERVICE,
)

HA_CONFIGURATIONS_DIFFER = Kind(
    "HAV-W-0029",
    "HA configuration differs between nodes",
    "The node's /etc/pve/ha differs from that of the node used for this report. Either the node is isolated, or its "
    "pmxcfs is lagging.",
    native_step(
        "check pmxcfs on {subject}",
        "systemctl status pve-cluster; journalctl -u pve-cluster -n 50",
        node="{subject}",
        condition="If the difference persists after ten seconds",
    ),
)

IDLE_LRM_UNRESPONSIVE = Kind(
    "HAV-W-0030",
    "LRM is unresponsive on a node without HA resources",
    "The LRM is not updating its status, so HA cannot start a guest on the node.",
    _CHECK_LRM,
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

IGNORED_BY_HA = Kind(
    "HAV-I-0031",
    "HA resources are set to ignored",
    "HA does not restart or recover a resource whose requested state is ignored.",
    native_step(
        "set the requested state of each, on {node}",
        "ha-manager set {guest} --state started",
        node="{node}",
        condition="To have HA manage the resources again",
    ),
    acceptable=True,
)

FENCE_CFG_UNUSED = Kind(
    "HAV-I-0032",
    "unused fence.cfg exists",
    "Proxmox VE fences only by watchdog and never uses fence.cfg. Anyone who can read /etc/pve can read the passwords "
    "in that file.",
    native_step("Move the file out of /etc/pve on {node}", "mv -b /etc/pve/ha/fence.cfg /root/", node="{node}"),
    acceptable=True,
)

GUESTS_SHUT_DOWN_BY_HA = Kind(
    "HAV-W-0033",
    "HA will shut down guests",
    "When the requested state is stopped or disabled, HA shuts the guest down and keeps it stopped.",
    pvefleet_step(
        "set them to ignored instead",
        TaskCall("ha.disable {guests}"),
        condition="To keep the guests running without HA management",
    ),
)

GUEST_BOUND_TO_ITS_NODE = Kind(
    "HAV-W-0034",
    "guest cannot start on another node",
    "HA can restart the guest only on its current node. If that node fails, the start fails on the other nodes, and "
    "the HA resource enters the error state.",
    manual_step("Move the guest's disks to shared storage, or replicate them"),
    pvefleet_step("List the replication jobs", TaskCall("replication.list")),
)

RULE_LOSES_GUEST = Kind(
    "HAV-W-0035",
    "resource will be removed from an HA rule or group",
    "A guest that is removed from HA is also removed from its rules, and a resource that joins a group leaves its "
    "previous group. A rule that is left with too few resources is deleted.",
    pvefleet_step("Review the remaining rules", TaskCall("ha.rules")),
)

RULE_WOULD_CONFLICT = Kind(
    "HAV-E-0036",
    "HA rule would conflict",
    "The rule could not be satisfied, on its own or in combination with other rules. Proxmox VE rejects some such "
    "rules; it saves the others and then silently ignores them.",
    manual_step("Resolve the conflict first"),
    pvefleet_step("List the existing rules", TaskCall("ha.rules")),
)

NODE_PRIORITIES_EQUALIZED = Kind(
    "HAV-I-0037",
    "preferred nodes get equal priority",
    "A resource in a resource affinity rule can have preferred nodes, but all of those nodes must have the same "
    "priority.",
    manual_step("remove the resources from all resource affinity rules", condition="To rank the nodes"),
    pvefleet_step("List the rules", TaskCall("ha.rules")),
)

GUESTS_WITHOUT_NODE = Kind(
    "HAV-W-0038",
    "some guests would not reach another node",
    "In the simulated scenario, these guests would stay on their node or stay down. Either their HA rules allow no "
    "other node, or the selected node lacks something that they need.",
    manual_step("Allow more nodes in the rules of these resources, or put their disks on shared or replicated storage"),
    pvefleet_step("List the rules", TaskCall("ha.rules")),
)

NODE_WOULD_RUN_OUT_OF_MEMORY = Kind(
    "HAV-W-0039",
    "node would run out of memory",
    "In the simulated scenario, the guests that HA moves to the node need more memory than is available. Some guests "
    "would not start, or the node would swap.",
    manual_step("Free memory on {subject}, or make some guests prefer another node"),
    pvefleet_step("List the node's guests", TaskCall("-H {subject} guest.list")),
)

REMAINING_NODES_LOSE_QUORUM = Kind(
    "HAV-E-0040",
    "remaining nodes would lose quorum",
    "Without quorum, HA would start no guests, and every node with HA resources would reset itself (self-fence) "
    "within a minute.",
    pvefleet_step(
        "Add a node or a QDevice to provide the missing votes", TaskCall("cluster.qdevice-setup IP --install")
    ),
)

HARDWARE_WATCHDOG_UNUSED = Kind(
    "HAV-W-0041",
    "hardware watchdog is not in use",
    "A hardware watchdog module is configured, but the node uses the software watchdog (softdog), which cannot reset "
    "a node whose kernel hangs. softdog is used only if no other watchdog is present when the node boots.",
    manual_step("Make sure that the module loads, then reboot the node"),
    native_step("Read the kernel's watchdog messages on {subject}", "journalctl -k -b -g watchdog", node="{subject}"),
    acceptable=True,
)

RULE_MOVES_GUEST_TO_UNFIT_NODE = Kind(
    "HAV-W-0042",
    "HA would move a guest to a node where it cannot migrate or start",
    "HA does not check disks, devices, bridges or files before it moves a guest, and it retries a failed migration "
    "without limit. HA shuts a container down before each attempt, so the container stays down or keeps restarting.",
    manual_step("Remove the obstacle, or choose other nodes"),
    accept_step("HAV-W-0042:{subject}", condition="To make the change anyway"),
    pvefleet_step("List the current rules", TaskCall("ha.rules")),
    acceptable=True,
)

HA_CANNOT_RECOVER = Kind(
    "HAV-W-0043",
    "HA cannot recover a guest",
    "If the guest's node failed, HA would not start the guest on another node, or the start would fail.",
    manual_step("Remove the obstacle, or waive this finding if the guest must stay on its node"),
    pvefleet_step("Show what HA would do", TaskCall("ha.what-if --lost {node}")),
)
