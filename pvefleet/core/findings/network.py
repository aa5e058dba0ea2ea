"""Findings about a node's own network interfaces and firewall."""

from __future__ import annotations

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall


def _stop_firewall(command: str) -> Fix:
    return (
        remark("Stopping the firewall also removes the rules of the node's guests"),
        native_step("Stop it at the console, on {subject}", command, node="{subject}"),
        pvefleet_step("Then correct the rules", TaskCall("runbook.run firewall-lockout --set node={subject}")),
    )


_STOP_FIREWALL = _stop_firewall("pve-firewall stop")
STOP_NFTABLES = _stop_firewall("systemctl stop proxmox-firewall")
"""The fix for a node that uses the nftables-based firewall."""

NODE_CUT_OFF = Kind(
    "NET-E-0001",
    "node is cut off from the cluster",
    "None of the node's corosync links can work, because their addresses are on no interface or their NICs are "
    "missing, down or unplugged. A kernel update or a hardware change can rename a NIC. Other nodes may be healthy.",
    remark("Do not lower expected votes"),
    pvefleet_step("Restore the node's network at its console", TaskCall("runbook.run no-network --set node={subject}")),
    fails=ObjectKind.NETWORK,
)

OWN_ADDRESS_MISSING = Kind(
    "NET-E-0002",
    "node's own address is on no interface",
    "No interface has the address of a corosync link, or the address to which the hostname resolves. The link is down, "
    "or other nodes cannot reach this node for migration, replication and the web interface.",
    manual_step("correct /etc/hosts or the corosync link", condition="If the address was changed on purpose"),
    pvefleet_step(
        "restore the address", TaskCall("runbook.run no-network --set node={subject}"), condition="Otherwise"
    ),
    fails=ObjectKind.NETWORK,
)

INTERFACE_NOT_WORKING = Kind(
    "NET-W-0003",
    "configured interface is not working",
    "An interface that /etc/network/interfaces gives an address is missing, down or unplugged, or lacks that address. "
    "Storage or migration traffic on its network fails.",
    manual_step("Check the cable and the switch port"),
    native_step("Compare the configuration with the interfaces on {subject}", "ip -brief address", node="{subject}"),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

NO_WORKING_PORT = Kind(
    "NET-E-0004",
    "bridge or bond has no working port",
    "All ports of a bridge or bond that is in use are missing, down or unplugged. Its addresses and guests have no "
    "connection to the network.",
    pvefleet_step(
        "Check the cable, the switch port and the NIC's name", TaskCall("runbook.run no-network --set node={subject}")
    ),
    fails=ObjectKind.NETWORK,
)

PORT_NOT_WORKING = Kind(
    "NET-W-0005",
    "port of a bridge or bond is not working",
    "A configured port is missing, down or unplugged. A bond has lost redundancy, or a bridge cannot connect guests "
    "through that port.",
    manual_step("Check the cable, the switch port and the NIC's name"),
    native_step("List the interfaces on {subject}", "ip -brief link", node="{subject}"),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

NETWORK_CHANGE_PENDING = Kind(
    "NET-W-0006",
    "network change is pending",
    "/etc/network/interfaces.new holds changes that were not applied. The next boot applies them unchecked, "
    "even if that boot is unplanned.",
    manual_step("Apply or revert the changes under System > Network in the web interface"),
    native_step("Show them on {subject}", "diff /etc/network/interfaces /etc/network/interfaces.new", node="{subject}"),
    acceptable=True,
)

FIREWALL_LOCKS_OUT = Kind(
    "NET-E-0007",
    "firewall blocks SSH for all administrators",
    "No host outside the cluster can open an SSH connection to the node. Open connections stay up. Rules in host.fw "
    "and cluster.fw take precedence over pve-firewall's built-in rules for management access.",
    *_STOP_FIREWALL,
)

FIREWALL_BLOCKS_ACCESS = Kind(
    "NET-W-0008",
    "firewall blocks SSH or the web interface",
    "The firewall blocks new connections from the hosts that the message names. The nodes need both ports among "
    "themselves for migration, replication and the web interface.",
    manual_step("Keep your current session open"),
    pvefleet_step("Correct the rules", TaskCall("runbook.run firewall-lockout --set node={subject}")),
    acceptable=True,
)

FIREWALL_BLOCKS_COROSYNC = Kind(
    "NET-E-0009",
    "firewall blocks a corosync link",
    "The firewall lets neither end establish the link. A link that is still up fails at its next interruption or "
    "reboot. A node that loses all links loses quorum, and resets itself if it runs HA resources.",
    pvefleet_step(
        "Allow UDP ports 5405 to 5412 between the nodes, in both directions",
        TaskCall("runbook.run firewall-lockout --set node={subject}"),
    ),
)

CUT_OFF_BY_FIREWALL = Kind(
    "NET-E-0010",
    "firewall cuts the node off from the cluster",
    "The node sees no other cluster member, and its own firewall blocks all corosync links. The other nodes may be "
    "healthy.",
    *_STOP_FIREWALL,
    fails=ObjectKind.NETWORK,
)

STOPPED_FIREWALL_WOULD_BLOCK = Kind(
    "NET-W-0011",
    "stopped firewall would block access",
    "The firewall service is stopped, so the node and its guests are not filtered. Its configuration blocks SSH, the "
    "web interface or corosync, and takes effect again at the next boot.",
    pvefleet_step(
        "Correct the rules before the firewall starts", TaskCall("runbook.run firewall-lockout --set node={subject}")
    ),
    acceptable=True,
)

FIREWALL_CHANGED_RECENTLY = Kind(
    "NET-I-0012",
    "firewall was changed recently and restricts access",
    "The firewall configuration was changed within the last day, and accepts SSH or the web interface only from some "
    "addresses. This is reported only on the node's console.",
    pvefleet_step(
        "allow it",
        TaskCall("runbook.run firewall-lockout --set node={subject}"),
        condition="If your workstation has another address",
    ),
)

FIREWALL_DROPS_INCOMING_COROSYNC = Kind(
    "NET-W-0013",
    "firewall rule drops incoming corosync packets",
    "A UDP rule drops the packets of a corosync link. The link works only while the firewall takes them for replies "
    "to the node's own packets.",
    pvefleet_step(
        "Allow UDP ports 5405 to 5412 between the nodes", TaskCall("runbook.run firewall-lockout --set node={subject}")
    ),
    acceptable=True,
)
