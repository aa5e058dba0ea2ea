"""Findings about corosync.conf: timers, link edits, drift between files and running values, and votes."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CONSENSUS_TOO_SHORT = Kind(
    "TOT-E-0001",
    "corosync consensus timeout is too short",
    "With a consensus timeout below 1.2 times the effective token timeout, nodes abandon a new membership before they "
    "can agree on it, which causes unnecessary membership changes. Corosync accepts such a value without a warning.",
    pvefleet_step(
        "Unset consensus, so that corosync uses 1.2 times the effective token timeout",
        TaskCall("cluster.set-totem --set consensus="),
    ),
)

CONSENSUS_TOO_SHORT_TO_GROW = Kind(
    "TOT-E-0002",
    "corosync consensus timeout is too short for an additional node",
    "The consensus timeout is long enough now, but it is a fixed value, and each additional node increases the token "
    "timeout.",
    pvefleet_step(
        "Unset consensus, so that it grows with the token timeout", TaskCall("cluster.set-totem --set consensus=")
    ),
    acceptable=True,
)

CONSENSUS_SET_EXPLICITLY = Kind(
    "TOT-I-0003",
    "corosync consensus timeout is set explicitly",
    "A fixed consensus timeout does not follow the token timeout, which changes whenever a node is added or removed.",
    pvefleet_step(
        "unset consensus", TaskCall("cluster.set-totem --set consensus="), condition="Unless you need a fixed value"
    ),
)

TIMEOUTS_TOO_LONG_FOR_HA = Kind(
    "TOT-E-0004",
    "corosync timeouts are too long for HA",
    "The token and consensus timeouts add up to 30 s or more, and HA is in use. A node with an armed watchdog "
    "self-fences 60 s after it loses quorum, and the remaining nodes need additional time to recover after they "
    "detect a failure.",
    pvefleet_step(
        "Remove the guests from HA first, or reduce how much each node adds to the token timeout",
        TaskCall("cluster.set-totem --set token= --set token_coefficient=125 --set consensus= --plan"),
    ),
    acceptable=True,
)

TIMERS_REJECTED = Kind(
    "TOT-E-0005",
    "corosync would reject the timer values",
    "With these values, a configuration reload would fail, and corosync would not start after a restart.",
    manual_step("Change the value shown in the evidence"),
    pvefleet_step("Show the current timers", TaskCall("cluster.corosync")),
)

TOKEN_VERY_SHORT = Kind(
    "TOT-W-0006",
    "corosync token timeout is very short",
    "With a token timeout below one second, a busy node or network is enough to break the corosync membership.",
    pvefleet_step(
        "use corosync's default of 3000 ms",
        TaskCall("cluster.set-totem --set token="),
        condition="Unless your measurements support a lower value",
    ),
    acceptable=True,
)

LINK_FAILURE_DETECTED_LATE = Kind(
    "TOT-W-0007",
    "corosync link failure would be detected too late",
    "The token times out before knet marks a failed link as down, so a redundant link cannot prevent a membership "
    "change.",
    pvefleet_step(
        "Unset the knet ping timers, so that they are derived from the token timeout",
        TaskCall(
            "cluster.set-totem --set interface.{link}.knet_ping_interval= --set interface.{link}.knet_ping_timeout="
        ),
    ),
    acceptable=True,
)

SETTING_REQUIRES_RESTART = Kind(
    "TOT-I-0008",
    "setting requires a corosync restart",
    "The setting is written to corosync.conf, but corosync reads it only at startup.",
    pvefleet_step("Restart corosync on one node at a time", TaskCall("cluster.restart-corosync")),
)

LINK_TIMERS_NEED_RELOAD = Kind(
    "TOT-I-0009",
    "corosync link timers need a second reload",
    "If the knet ping timers are not set explicitly, corosync derives them before it reads the new token timeout, so "
    "the old values stay in effect until the next reload. Proxmox VE's corosync 3.1.10 and later apply them "
    "immediately.",
    remark("No action is needed; the next reload updates the link timers"),
    pvefleet_step("Show the running values", TaskCall("cluster.corosync")),
    routine=True,
)

TOTEM_UNCHANGED = Kind(
    "TOT-I-0010",
    "corosync settings are unchanged",
    "Every setting already has the requested value.",
    remark("No action is needed"),
    pvefleet_step("Show the current settings", TaskCall("cluster.corosync")),
    routine=True,
)

TOKEN_ADJUSTED = Kind(
    "TOT-I-0011",
    "token setting is adjusted automatically",
    "Corosync adds token_coefficient only for nodes that have an address on link 0. When link 0 is added or removed, "
    "the token setting is adjusted so that the effective token timeout stays the same. Without link 0, the timeout "
    "does not grow when nodes are added.",
    remark("No action is needed"),
    pvefleet_step("Show the current settings", TaskCall("cluster.corosync")),
    routine=True,
)

TOTEM_WITHOUT_EFFECT = Kind(
    "TOT-I-0013",
    "corosync setting has no effect with knet",
    "Corosync accepts the setting, but only its legacy transports use it.",
    manual_step("Omit this setting"),
    pvefleet_step("Show the current settings", TaskCall("cluster.corosync")),
)

TOKEN_CHANGES = Kind(
    "TOT-W-0012",
    "effective token timeout changes",
    "When link 0 is added again, corosync adds token_coefficient for every node beyond the second. There is no "
    "explicit token setting that could be lowered to compensate.",
    pvefleet_step(
        "lower the coefficient afterwards",
        TaskCall("cluster.set-totem --set token_coefficient=125"),
        condition="If the new timeout is too long",
    ),
)

VERSION_WOULD_NOT_INCREASE = Kind(
    "EDT-E-0001",
    "config_version would not increase",
    "pmxcfs rejects a corosync.conf with a lower config_version and reports this only in its log. Reusing the current "
    "version would give two different files the same version.",
    manual_step("Use a config_version above every version that any node has in its files or is running"),
    pvefleet_step("Show the versions", TaskCall("cluster.corosync")),
)

EDIT_CHANGES_UNRELATED_PARTS = Kind(
    "EDT-E-0002",
    "edit would change unrelated parts of corosync.conf",
    "Nodes, node IDs, names, votes and the quorum section may be changed only by their dedicated commands.",
    remark("This is a bug in pvefleet or an error in corosync.conf"),
    pvefleet_step(
        "Please report it, and attach the directory that this command creates",
        TaskCall("cluster.corosync --record pvefleet-report --anonymize"),
    ),
)

ADDRESS_WOULD_CHANGE_IN_PLACE = Kind(
    "EDT-E-0003",
    "address of an active corosync link would change",
    "Corosync rejects a reload that changes the address of an existing link. Both copies of corosync.conf would then "
    "have a version that no node is running.",
    pvefleet_step(
        "Remove the link and add it again with the new address",
        TaskCall("cluster.change-link --link {link} --address {node}={address}"),
    ),
)

LINKS_WOULD_DIFFER = Kind(
    "EDT-E-0004",
    "nodes would have different corosync links",
    "Corosync rejects a configuration in which a node lacks a link that other nodes have.",
    manual_step("Specify an address for every node"),
    pvefleet_step("Show the current links", TaskCall("cluster.links")),
)

CONF_WOULD_BE_MISPARSED = Kind(
    "EDT-E-0005",
    "corosync.conf would not be parsed as intended",
    "Corosync and Proxmox VE use different parsers. Syntax that only one of them accepts causes a failure at the next "
    "start or join.",
    manual_step("Use the format that pvecm writes: one 'key: value' per line, and comments on separate lines"),
    pvefleet_step("Check how the file is parsed", TaskCall("cluster.corosync")),
)

NO_SUCH_LINK = Kind(
    "EDT-E-0006",
    "invalid corosync link number",
    "Links are numbered 0 to 7. A link must exist to be removed or changed, and must not exist to be added.",
    pvefleet_step("List the existing links", TaskCall("cluster.links")),
)

ADDRESSES_DO_NOT_MATCH_NODES = Kind(
    "EDT-E-0007",
    "link addresses do not match the cluster's nodes",
    "A corosync link needs exactly one address for each node of the cluster.",
    manual_step("Pass --address NODE=IP for each node, or add the addresses to hosts.toml"),
    pvefleet_step("Show the current links", TaskCall("cluster.links")),
)

NOT_A_LINK_ADDRESS = Kind(
    "EDT-E-0008",
    "invalid address for a corosync link",
    "A link needs an IPv4 or IPv6 address of the node. Hostnames and loopback, multicast or link-local addresses are "
    "not allowed.",
    manual_step("Use an address that is configured on the node"),
    native_step("List the addresses on {subject}", "ip -brief address", node="{subject}"),
)

DUPLICATE_LINK_ADDRESS = Kind(
    "EDT-E-0009",
    "duplicate corosync link address",
    "If two nodes or two links share an address, corosync starts but does not work.",
    manual_step("Use a unique address for each node and link"),
    pvefleet_step("Show the current links", TaskCall("cluster.links")),
)

ADDRESS_NOT_ON_NODE = Kind(
    "EDT-E-0010",
    "link address is not configured on the node",
    "No interface of the node has this address, so the link could never connect.",
    manual_step("Configure the address first, or use an existing address"),
    native_step("List the addresses on {subject}", "ip -brief address", node="{subject}"),
)

MIXED_ADDRESS_FAMILIES = Kind(
    "EDT-E-0011",
    "corosync link mixes IPv4 and IPv6",
    "The addresses of one link must be either all IPv4 or all IPv6.",
    manual_step("Use one address family for the link"),
    pvefleet_step("Show the current links", TaskCall("cluster.links")),
)

ADDRESS_NO_PING_REPLY = Kind(
    "EDT-E-0012",
    "new link address does not reply to ping",
    "A node could not ping another node's address on the new link. The link may still work if only ICMP is filtered. "
    "The change is safe as long as another link is connected.",
    manual_step("Check the VLANs, switches and firewalls between the nodes"),
    native_step("Repeat the test on {node}", "ping -c 3 {address}", node="{node}"),
    acceptable=True,
)

NODE_WOULD_LOSE_ALL_LINKS = Kind(
    "EDT-E-0013",
    "nodes would have no connected corosync link",
    "None of the remaining links is currently reported as connected by both nodes.",
    manual_step("Repair another link between these nodes first"),
    pvefleet_step("Show the link states", TaskCall("cluster.links")),
)

QDEVICE_NEEDS_LINK_0 = Kind(
    "EDT-E-0014",
    "QDevice requires corosync link 0",
    "corosync-qdevice determines the node's address from ring0_addr and fails without it.",
    pvefleet_step(
        "Remove the QDevice before the change, and set it up again afterwards", TaskCall("cluster.qdevice-remove")
    ),
)

NO_LINK_0 = Kind(
    "EDT-I-0015",
    "cluster would have no corosync link 0",
    "Corosync works without link 0, but a QDevice cannot be set up, and older tools expect ring0_addr.",
    manual_step("keep link 0 and remove another link", condition="If possible"),
    pvefleet_step("List the links", TaskCall("cluster.links")),
)

RELOAD_ACROSS_VERSIONS = Kind(
    "EDT-E-0016",
    "cannot reload corosync with mixed versions",
    "A cluster-wide configuration reload is not supported while the nodes run different corosync versions.",
    manual_step("Finish the upgrade, one node at a time"),
    native_step("Run on {node}", "apt update && apt full-upgrade", node="{node}"),
    acceptable=True,
)

RUNNING_SETTINGS_DIFFER = Kind(
    "DRF-W-0001",
    "running corosync settings differ from corosync.conf",
    "Corosync is running with values that differ from its configuration file. This can happen even if the "
    "config_version matches.",
    manual_step("Reload the configuration; if that fails, the corosync log has the reason"),
    native_step("Run on {node}", "corosync-cfgtool -R", node="{node}"),
    acceptable=True,
)

RESTART_PENDING = Kind(
    "DRF-W-0002",
    "corosync restart is pending",
    "corosync.conf has changed settings that corosync reads only at startup.",
    pvefleet_step("Restart corosync on one node at a time", TaskCall("cluster.restart-corosync")),
    acceptable=True,
)

SAME_VERSION_OTHER_CONTENT = Kind(
    "DRF-E-0003",
    "different corosync.conf files have the same version",
    "The files differ but have the same config_version, so corosync and pmxcfs treat them as identical.",
    manual_step(
        "Write the correct content to /etc/pve/corosync.conf with a config_version above all existing versions"
    ),
    pvefleet_step("Show the differences", TaskCall("cluster.corosync")),
)

RELOAD_REJECTED = Kind(
    "DRF-W-0004",
    "corosync rejected the last configuration reload",
    "Corosync keeps its previous settings, so the running configuration may differ from corosync.conf.",
    manual_step("Correct corosync.conf and increase its config_version"),
    native_step("Find the reason on {node}", "journalctl -u corosync -n 50", node="{node}"),
    acceptable=True,
)

ADDRESS_CHANGED_IN_PLACE = Kind(
    "DRF-W-0005",
    "address of an active corosync link was changed",
    "Corosync rejects the entire reload, so no setting of the new file applies on any node. A node that restarts on "
    "its own would not find the other nodes.",
    manual_step(
        "Restore the old address in /etc/pve/corosync.conf with a higher config_version, then change it with "
        "cluster.change-link"
    ),
    pvefleet_step("Show the addresses", TaskCall("cluster.links")),
)

QUORUM_WOULD_BE_LOST = Kind(
    "VOT-E-0001",
    "quorum would be lost",
    "Without this node's votes, another node would lose quorum. /etc/pve would become read-only, and nodes with an "
    "armed HA watchdog would self-fence.",
    manual_step("Restore the missing votes first"),
    pvefleet_step("Check the nodes and the QDevice", TaskCall("cluster.status")),
)

QUORUM_STATUS_UNREAD = Kind(
    "VOT-E-0002",
    "quorum status of a node could not be read",
    "The effect on quorum is calculated from every node's own status. A node that could not be read might be the node "
    "that loses quorum.",
    manual_step("Restore access to {subject} first"),
    pvefleet_step("Check why it could not be read", TaskCall("cluster.status")),
)

MEMBERSHIP_DISPUTED = Kind(
    "VOT-E-0003",
    "nodes disagree on the corosync membership",
    "The effect on quorum cannot be calculated while the nodes report different members.",
    manual_step("Wait until the membership is stable"),
    pvefleet_step("Show each node's membership", TaskCall("cluster.status")),
)

WOULD_WAIT_FOR_ALL = Kind(
    "VOT-E-0004",
    "wait_for_all would keep the node from regaining quorum",
    "With wait_for_all, a node that starts is not quorate until all nodes have been online at the same time, and at "
    "least one node is offline.",
    manual_step("Bring the offline nodes back first"),
    pvefleet_step("Check the nodes", TaskCall("cluster.status")),
)

UNSUPPORTED_VOTEQUORUM_OPTION = Kind(
    "VOT-E-0005",
    "unsupported votequorum option",
    "votequorum is running with an option for which pvefleet cannot calculate the effect on quorum.",
    manual_step("Perform the operation manually, following the votequorum(5) manual page"),
    pvefleet_step("Show the quorum settings", TaskCall("cluster.corosync")),
)

EXPECTED_VOTES_OUT_OF_RANGE = Kind(
    "VOT-E-0006",
    "expected votes value is out of range",
    "Corosync rejects a value below the number of votes present. While the cluster is quorate, it also rejects a "
    "value for which the present votes would not be a majority.",
    pvefleet_step("Use a valid number of expected votes", TaskCall("cluster.expected {votes}")),
)
