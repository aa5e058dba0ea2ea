"""Findings about the cluster's design (votes, links, size): nothing is broken, but redundancy may be lacking."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

TWO_NODES_WITHOUT_QDEVICE = Kind(
    "ARC-W-0001",
    "two-node cluster without a QDevice",
    "Quorum requires both nodes. If one node is offline, /etc/pve on the other becomes read-only and no guest can be "
    "started.",
    pvefleet_step(
        "Add a third vote with a QDevice on a host outside the cluster (replace IP with its address)",
        TaskCall("cluster.qdevice-setup IP --install"),
    ),
    acceptable=True,
)

EVEN_VOTES = Kind(
    "ARC-W-0002",
    "even number of votes",
    "If the cluster splits into two equal halves, neither half is quorate. The cluster tolerates no more node "
    "failures than it would with one node fewer.",
    pvefleet_step(
        "Add a node, or add a QDevice on a host outside the cluster (replace IP with its address)",
        TaskCall("cluster.qdevice-setup IP --install"),
    ),
    acceptable=True,
)

SINGLE_LINK = Kind(
    "ARC-W-0003",
    "only one corosync link",
    "Corosync has no redundant link, so the failure of a single switch, cable or address can cause a loss of quorum.",
    manual_step('Add an address on a second network to each node\'s "links" in hosts.toml'),
    pvefleet_step("Then add the link to the running cluster", TaskCall("cluster.add-link --link {link}")),
    acceptable=True,
)

QDEVICE_VOTES_MISMATCH = Kind(
    "ARC-W-0004",
    "QDevice votes do not match the number of nodes",
    "The ffsplit algorithm needs one QDevice vote and an even number of nodes; lms needs one vote fewer than there "
    "are nodes. With any other setting, the QDevice has either too much influence on quorum or none.",
    pvefleet_step(
        "Remove the QDevice, and set it up again when the cluster has an even number of nodes",
        TaskCall("cluster.qdevice-remove"),
    ),
    acceptable=True,
)

UNUSUALLY_MANY_NODES = Kind(
    "ARC-I-0005",
    "unusually large cluster",
    "There is no fixed limit, but a cluster of more than about 30 nodes needs a very reliable, low-latency network.",
    manual_step("Consider splitting the cluster instead of adding nodes"),
    pvefleet_step("Monitor link latency and corosync retransmits", TaskCall("cluster.check --only LNK-W-0005")),
    acceptable=True,
)

TIMEOUTS_NEAR_HA_LIMIT = Kind(
    "ARC-W-0006",
    "corosync timeouts may be too long for HA",
    "After a node failure, corosync needs the token timeout plus the consensus timeout to form a new membership. That "
    "sum is close to the 60 s after which the HA watchdog resets a node.",
    pvefleet_step(
        "Reduce the time that each node adds to the token timeout",
        TaskCall("cluster.set-totem --set token= --set token_coefficient=125 --set consensus= --plan"),
    ),
    acceptable=True,
)

NO_DEDICATED_COROSYNC_NETWORK = Kind(
    "ARC-I-0007",
    "corosync has no dedicated network",
    "All corosync links use bridges that also carry guest traffic. If guests saturate them, corosync loses packets, "
    "and a node with active HA resources that loses quorum fences itself.",
    manual_step('Add an address on a network without guest traffic to each node\'s "links" in hosts.toml'),
    pvefleet_step("Then add the link", TaskCall("cluster.add-link --link {link}")),
    acceptable=True,
)
