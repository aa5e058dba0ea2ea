"""Findings about the evidence that a node is down, and about BMCs and forced power-offs.

A sign of life or insufficient evidence can never be accepted.
"""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

SIGN_OF_LIFE = Kind(
    "EVD-E-0001",
    "node that should be down shows a sign of life",
    "The node responded on an address or a corosync link, another node sees it online, or its BMC reports power on. "
    "Its guests may still be running. Starting them on another node would let two instances write to the same disks.",
    pvefleet_step("Log in to diagnose the node", TaskCall("node.ssh {subject}")),
    pvefleet_step("power it off", TaskCall("node.power {subject} off"), condition="To make sure that it is down"),
)

NOT_CONFIRMED_UNRESPONSIVE = Kind(
    "EVD-E-0002",
    "node is not confirmed unresponsive",
    "A node counts as unresponsive only if all probes fail from two hosts with a working network: this workstation "
    "and another node, or two other nodes. A probe that could not be run does not count.",
    manual_step("Restore access to one more node"),
    pvefleet_step("Then check again", TaskCall("node.evidence {subject}")),
)

EVIDENCE_TOO_WEAK = Kind(
    "EVD-E-0003",
    "not enough evidence that the node is down",
    "The node is unresponsive, but it may only be isolated from the network and still be running its guests. The "
    "cluster's policy in hosts.toml requires stronger evidence. A BMC that does not respond proves nothing either.",
    pvefleet_step("Power the node off through its BMC", TaskCall("node.power {subject} off")),
)

OFF_BUT_ALIVE = Kind(
    "EVD-W-0004",
    "BMC reports power off, but the node responds",
    "The BMC reports power off while the node shows signs of life. Either the BMC belongs to another server or its "
    "report is wrong, so it cannot be trusted for this node.",
    native_step(
        "Compare the serial number and UUID that the BMC reports with those on {subject}",
        "dmidecode -t system",
        node="{subject}",
    ),
)

BMC_OF_ANOTHER_SERVER = Kind(
    "EVD-E-0005",
    "BMC belongs to another server",
    "The BMC that hosts.toml configures for this node reports the host name of another node. A power-off through "
    "this BMC would hit the wrong server.",
    manual_step("Correct the bmc table of {subject} in hosts.toml, or the host name that is stored in the BMC"),
    pvefleet_step("Then check again", TaskCall("node.power {subject} status")),
)

POWER_OFF_OF_QUORATE_MEMBER = Kind(
    "EVD-E-0006",
    "node to be powered off is a quorate member",
    "The node is running and is a member of the quorate partition. A power-off stops its guests without a shutdown.",
    manual_step("type the confirmation text", condition="To force the power-off"),
    pvefleet_step(
        "shut the node down cleanly", TaskCall("-H {subject} cluster.exec -- poweroff"), condition="Otherwise"
    ),
    acceptable=True,
)

POWER_OFF_LOSES_QUORUM = Kind(
    "EVD-E-0007",
    "remaining nodes would lose quorum",
    "Without this node's vote, the rest of the cluster is not quorate: /etc/pve becomes read-only, guests cannot be "
    "started or changed, and nodes with an armed HA watchdog reset themselves after one minute.",
    manual_step("type the confirmation text", condition="To force the power-off"),
    manual_step("bring an offline node back first", condition="Otherwise"),
    pvefleet_step("List the nodes", TaskCall("cluster.status")),
    acceptable=True,
)

RUN_IN_PROGRESS_ON_NODE = Kind(
    "EVD-W-0008",
    "a run is in progress on the node",
    "A pvefleet run holds the node's lease and may be in the middle of a step. A power-off does not wait for the "
    "lease, because a blocked run may need the node to be powered off.",
    pvefleet_step(
        "resume the run", TaskCall("run.resume {run}"), condition="When the node is powered off or back online"
    ),
    acceptable=True,
)
