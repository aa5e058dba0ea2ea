"""High availability: manager, agents, watchdogs, guests under HA, rules and groups."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

HA_WITHOUT_MANAGER = Kind(
    "HAV-E-0001",
    "nobody manages HA",
    "Guests are under HA, but no HA manager reports: nothing is started, moved or recovered. After the death of "
    "the manager's node another takes over within about three minutes.",
    "Another takes over within three minutes. If none does: fab cluster.logs --unit pve-ha-crm --since 15m",
)

HA_AGENT_SILENT = Kind(
    "HAV-E-0002",
    "HA agent is silent",
    "The agent (LRM) of a node that is in the cluster does not report: its guests are not watched, and orders for "
    "them wait.",
    "Never kill the agent: the watchdog would reset the node. On {subject}: systemctl status pve-ha-lrm "
    "watchdog-mux; journalctl -u pve-ha-lrm -n 50",
)

HA_GUEST_IN_ERROR = Kind(
    "HAV-E-0003",
    "guest is in error",
    "HA has given up on the guest and does not touch it until it was set to disabled.",
    "To disable it shuts it down, where it still runs. Why HA gave it up, and the ways out: fab ha.recover {guest}",
)

HA_GUEST_IN_RECOVERY = Kind(
    "HAV-E-0004",
    "guest waits for a node to run on",
    "Its node was fenced, and no other node may take it. It waits for ever: until a node comes back, a rule "
    "changes, or it is disabled.",
    "Leave its configuration where it is: HA moves it. What keeps it off, and the ways out: fab ha.recover {guest}",
)

FENCING_LATE = Kind(
    "HAV-E-0005",
    "node is not fenced in time",
    "Guests wait for their dead node to be fenced, longer than fencing takes.",
    "Do nothing else before it is proven off: fab node.evidence {subject}",
)

WATCHDOG_WITHOUT_QUORUM = Kind(
    "HAV-E-0006",
    "watchdog runs without quorum",
    "An HA daemon holds the watchdog on a node without quorum: the machine resets itself within a minute.",
    "Do not stop pve-ha-lrm or watchdog-mux: nothing stops the watchdog safely now. Bring quorum back: fab "
    "cluster.links",
)

HA_AGENT_LOST_LOCK = Kind(
    "HAV-E-0007",
    "HA agent has lost its lock",
    "The agent could not renew its lock although the node has quorum: the watchdog is about to reset the machine.",
    "If /etc/pve takes no writes there, on {subject}: systemctl restart pve-cluster; journalctl -u pve-ha-lrm -n 50",
)

HA_DISARMED = Kind(
    "HAV-W-0008",
    "HA is disarmed",
    "HA was switched off for a time: no guest is recovered, and orders to HA are dropped although the command "
    "succeeds. It stays so over reboots.",
    "Never while the node of an HA guest is away and not proven off. Once all are back: fab ha.arm",
    acceptable=True,
)

IN_MAINTENANCE = Kind(
    "HAV-W-0009",
    "node is in maintenance",
    "HA runs nothing there until the maintenance is ended; it outlives reboots. Guests that are not under HA stay "
    "where they are.",
    "When the work is done: fab node.undrain {subject}",
    acceptable=True,
)

HA_AGENT_STOPPING = Kind(
    "HAV-W-0010",
    "HA agent is being stopped",
    "The agent is on its way out: in restart mode its guests are frozen and not recovered, in shutdown mode they "
    "are stopped and recovered elsewhere.",
    "If the node is not rebooting, on {subject}: systemctl start pve-ha-lrm",
    acceptable=True,
)

HA_GUESTS_FROZEN = Kind(
    "HAV-W-0011",
    "guests are frozen",
    "A frozen guest is not recovered, even if its node dies.",
    "They thaw once the agent is active again. On {subject}: systemctl status pve-ha-lrm; journalctl -u pve-ha-lrm "
    "-n 50",
    acceptable=True,
)

HA_FAILOVER_UNDER_WAY = Kind(
    "HAV-W-0012",
    "failover under way",
    "The guests of a dead node wait for it to be fenced; that takes about two minutes, three if it was the "
    "manager's node.",
    "Start nothing by hand. See it end: fab ha.status --watch 10",
    acceptable=True,
)

HA_MIGRATION_LONG = Kind(
    "HAV-W-0013",
    "migration takes long",
    "HA has been moving the guest for more than half an hour.",
    "A guest that changes its memory faster than the network carries it never arrives. Its task, on {node}: pvenode "
    "task list --source active --vmid {guest}",
    acceptable=True,
)

HA_GUEST_MISSING = Kind(
    "HAV-W-0014",
    "guest does not exist",
    "HA is configured for a guest that has no configuration file, or that is of the other type.",
    "On {node}: ha-manager remove {subject}",
    acceptable=True,
)

HA_GUEST_ELSEWHERE = Kind(
    "HAV-W-0015",
    "guest is not where HA believes",
    "Its configuration file stands under another node than the HA manager thinks: somebody moved it by hand. The "
    "agent will report the wrong node and the guest end in error.",
    "Add it again once it has gone from ha.status, with the state that it has now. On {node}: ha-manager remove "
    "{subject}",
)

RULE_VIOLATED = Kind(
    "HAV-W-0016",
    "rule is violated",
    "A guest runs where a strict rule or a restricted group forbids it, or guests are not together or apart as "
    "they must be.",
    "HA moves them itself where it can. If it stays so: fab cluster.logs --unit pve-ha-crm --since 1h",
    acceptable=True,
)

RULE_NAMES_UNKNOWN_NODE = Kind(
    "HAV-W-0017",
    "rule names an unknown node",
    "The node is not in the cluster: removed, or misspelt. The rule counts it all the same.",
    "On {node}: {change}",
    acceptable=True,
)

RULE_NAMES_GUEST_OUTSIDE_HA = Kind(
    "HAV-W-0018",
    "rule names a guest that is not under HA",
    "The rule has no effect on it.",
    "Take it out of {subject}, or put it under HA. On {node}: ha-manager add {guest}",
    acceptable=True,
)

RULE_NOT_FOLLOWED = Kind(
    "HAV-W-0019",
    "rule is not followed",
    "The rule cannot be followed, alone or beside another one, so the HA manager drops it.",
    "Change {subject}, or the rule that it is at odds with: fab ha.rules",
    acceptable=True,
)

RULE_WITHOUT_NODE = Kind(
    "HAV-W-0020",
    "no node is left for a strict rule",
    "None of the nodes that the rule allows can take guests now: whatever stops there stays down.",
    "Bring one of its nodes back, or let {subject} have more of them: fab ha.status",
    acceptable=True,
)

GROUPS_AND_RULES_MIXED = Kind(
    "HAV-W-0021",
    "groups and rules are mixed",
    "Both groups.cfg and rules.cfg have content. Until the groups are migrated, rules cannot be changed.",
    "Once every node has Proxmox VE 9, its HA manager turns groups into rules by itself. Who lacks it: fab "
    "cluster.nodes",
    acceptable=True,
)

GROUPS_NOT_MIGRATED = Kind(
    "HAV-W-0022",
    "groups are not migrated to rules",
    "Every node runs Proxmox VE 9, but the groups of version 8 are still there.",
    "The HA manager does it once every node is online, no agent is in maintenance and nothing moves; groups without "
    "guests are lost by it. What holds it up: fab cluster.logs --unit pve-ha-crm --since 1h",
    acceptable=True,
)

RULES_BESIDE_OLD_NODES = Kind(
    "HAV-W-0023",
    "rules beside old nodes",
    "There are HA rules, but a node still runs Proxmox VE 8: an HA manager there ignores them all.",
    "Finish the upgrade, and change neither groups nor rules before. Who lacks it: fab cluster.nodes",
    acceptable=True,
)

GROUP_MISSING = Kind(
    "HAV-W-0024",
    "group does not exist",
    "Guests under HA name a group that is not there: they are bound to no node.",
    "Make the group, or take it out of its guests' settings. On {node}: ha-manager set {guest} --delete group",
    acceptable=True,
)

HA_ORDERS_NOT_TAKEN = Kind(
    "HAV-W-0025",
    "orders to HA are not taken",
    "Orders have been waiting for longer than the manager's round takes; the commands that gave them succeeded.",
    "See what the manager does: fab cluster.logs --unit pve-ha-crm --since 15m",
    acceptable=True,
)

HA_REPORT_FROM_FUTURE = Kind(
    "HAV-W-0026",
    "HA report is from the future",
    "The time of a report lies ahead of the clock it is compared with: locks age wrongly.",
    "On {subject}: chronyc tracking",
    acceptable=True,
)

HA_DAEMON_DOWN = Kind(
    "HAV-W-0027",
    "HA daemon does not run",
    "Without pve-ha-crm the node cannot take over as manager; without watchdog-mux its agent cannot become active.",
    "On {subject}: systemctl start {units}",
    acceptable=True,
)

HA_AGENT_WITHOUT_WATCHDOG = Kind(
    "HAV-W-0028",
    "active agent without watchdog",
    "The agent says that it is active, but nothing holds the watchdog: the node would not reset itself, and its "
    "guests could run twice.",
    "On {subject}: journalctl -u watchdog-mux -n 50",
)

HA_CONFIGURATIONS_DIFFER = Kind(
    "HAV-W-0029",
    "copies of the HA configuration differ",
    "The node's /etc/pve/ha is not that of the node that speaks for the cluster: it is cut off, or pmxcfs lags.",
    "If it stays so after ten seconds, on {subject}: systemctl status pve-cluster; journalctl -u pve-cluster -n 50",
)

IDLE_HA_AGENT_SILENT = Kind(
    "HAV-W-0030",
    "HA agent of a node without HA guests is silent",
    "The agent (LRM) does not report: HA cannot start a guest there.",
    "On {subject}: systemctl status pve-ha-lrm watchdog-mux; journalctl -u pve-ha-lrm -n 50",
    acceptable=True,
)

IGNORED_BY_HA = Kind(
    "HAV-I-0031",
    "guests are ignored by HA",
    "They are configured, but HA keeps its hands off: nobody restarts or recovers them.",
    "Once they should be watched again, for each, on {node}: ha-manager set {guest} --state started",
    acceptable=True,
)

FENCE_CFG_THERE = Kind(
    "HAV-I-0032",
    "fence.cfg is there",
    "Proxmox VE never uses it: it fences by watchdogs alone. Passwords in it are readable to whoever reads /etc/pve.",
    "On {node}: rm /etc/pve/ha/fence.cfg",
    acceptable=True,
)

GUESTS_SHUT_DOWN_BY_HA = Kind(
    "HAV-W-0033",
    "HA shuts guests down",
    "With the state stopped or disabled, HA shuts a guest down and keeps it off.",
    "To have HA keep its hands off, and them run on: fab ha.disable {guests}",
)

GUEST_BOUND_TO_ITS_NODE = Kind(
    "HAV-W-0034",
    "guest cannot be started on another node",
    "HA restarts it on its own node. When that dies, HA tries the others in vain, and gives the guest up.",
    "Move its disks to shared storage, or have them copied. Which copies there are: fab replication.list",
)

RULE_LOSES_GUEST = Kind(
    "HAV-W-0035",
    "rule loses a guest",
    "A guest that leaves HA leaves its rules, and one that joins a group leaves the one that it was in. A rule that is "
    "left with too few guests is removed.",
    "What is left of the rules: fab ha.rules",
)

RULE_WOULD_BE_DROPPED = Kind(
    "HAV-E-0036",
    "rule would not be followed",
    "The rule would be at odds with itself or with others. Proxmox VE refuses to write some such rules, stores the "
    "rest, and then ignores them without a word.",
    "Change first what stands in its way: fab ha.rules",
)

NODES_ALIKE = Kind(
    "HAV-I-0037",
    "nodes are preferred alike",
    "A guest that a rule keeps together with others, or apart from them, can prefer nodes, but not one to the next.",
    "An order needs guests that are in no rule among guests. Who is in which: fab ha.rules",
)

GUESTS_WITHOUT_NODE = Kind(
    "HAV-W-0038",
    "HA would have no node for guests",
    "If it came to what is supposed, these guests would stay where they are, or down: no node may take them, or none "
    "has what they need.",
    "Widen their rules, or give them disks that other nodes have: shared ones, or a copy. Which rules: fab ha.rules",
)

NODE_TOO_SMALL = Kind(
    "HAV-W-0039",
    "node would be too small",
    "If it came to what is supposed, the guests that HA puts there need more memory than the node has to give: some "
    "would not start, or it would swap.",
    "Free memory there, or have some guests prefer another node. Who is there: fab guest.list @node-{subject}",
)

REST_WITHOUT_QUORUM = Kind(
    "HAV-E-0040",
    "the rest would have no quorum",
    "HA would start nothing, and every node that has guests under HA would reset itself within a minute.",
    "A QDevice or one more node gives the votes that are missing: fab cluster.qdevice-setup IP --install",
)

HARDWARE_WATCHDOG_UNUSED = Kind(
    "HAV-W-0041",
    "the hardware watchdog is not in use",
    "The node is told to load one, and the kernel's own stands in for it: that resets no node whose kernel hangs. It "
    "is taken only if no other watchdog is there when the node boots.",
    "Once its module loads, a reboot takes it up. What the kernel says of it, on {subject}: journalctl -k -b -g "
    "watchdog",
    acceptable=True,
)

RULE_MOVES_UNFIT_GUEST = Kind(
    "HAV-W-0042",
    "HA would move a guest that cannot migrate or start there",
    "HA does not check disks, devices, bridges or files before it moves a guest, and it retries a failed migration "
    "without limit. HA shuts a container down before each attempt, so the container stays down or keeps restarting.",
    "Remove the obstacle, choose other nodes, or add --accept HAV-W-0042:{subject}='why' to make the change anyway. "
    "The current rules: fab ha.rules",
    acceptable=True,
)
