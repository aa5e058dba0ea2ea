"""Findings about corosync links."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

LINK_DOWN = Kind(
    "LNK-W-0001",
    "corosync link is down",
    "Cluster members cannot reach each other over this link. The remaining links carry the corosync traffic.",
    manual_step("Check the cable, the switch port and the firewall (UDP port 5405 and above)"),
    native_step("Test the link on {node}", "ping -c 3 -I {own} {address}", node="{node}"),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

LINK_FLAPPED = Kind(
    "LNK-W-0002",
    "corosync link flapped in the last hour",
    "The link went down and came back up. Typical causes are a faulty cable or port, or an overloaded switch or node.",
    manual_step("Check the switch port and the load at that time"),
    pvefleet_step(
        "Show when the link went down", TaskCall("-H {nodes} cluster.logs --unit corosync --since 1h --grep link")
    ),
    acceptable=True,
)

LINK_HIGH_LATENCY = Kind(
    "LNK-W-0003",
    "corosync link has high latency",
    "The average round-trip time is above 5 ms. Corosync needs an uncongested, low-latency network.",
    manual_step("Give corosync a dedicated network, or move other traffic off this one"),
    pvefleet_step("List the links and their addresses", TaskCall("cluster.links")),
    acceptable=True,
)

LINK_LOW_MTU = Kind(
    "LNK-W-0004",
    "corosync link has a low MTU",
    "The path MTU is lower than on other links, or path MTU discovery has not finished. A common cause is an MTU "
    "mismatch along the path.",
    manual_step("Set the same MTU on both nodes and on all switches between them"),
    pvefleet_step("Show the MTU of each link", TaskCall("cluster.links")),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

RETRANSMITS = Kind(
    "LNK-W-0005",
    "corosync is retransmitting messages",
    "Corosync messages were lost and had to be sent again in the last hour.",
    manual_step("Check for network congestion; the usual cause is a backup over the corosync network"),
    pvefleet_step(
        "Show when the retransmits occurred",
        TaskCall("-H {subject} cluster.logs --unit corosync --since 1h --grep Retransmit"),
    ),
    acceptable=True,
)
