"""Findings about pvefleet's agent and its black box."""

from pvefleet.core.advice import manual_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

BLACK_BOX_GUEST_STATES = Kind(
    "AGT-I-0001",
    "last known guest states from the black box",
    "The node cannot report its guests now, so their states are taken from the black box, the agent's periodic "
    "recording of the cluster. Later events are missing from it, and pvefleet never bases a change on it.",
    remark("No action is needed"),
    pvefleet_step(
        "Any report can be read from the black box, for example the guest list",
        TaskCall("node.ssh {node} -- /usr/local/sbin/pvefleet guest.list --offline {file}"),
    ),
    routine=True,
)

AGENT_VERSION_DIFFERS = Kind(
    "AGT-I-0002",
    "agent has a different pvefleet version",
    "Commands typed on the node's console use the pvefleet version that is installed on the node. An older version "
    "may be unable to resume a run that a newer version started.",
    pvefleet_step("Install this version on {subject}", TaskCall("node.install {subject}")),
)

BLACK_BOX_STALE = Kind(
    "AGT-W-0003",
    "black box is not being updated",
    "The agent should record the cluster's state in the node's black box every five minutes. The timer may be "
    "stopped, the disk may be full, or the cluster may exceed the size limit. The agent logs its errors in the "
    "journal of the unit pvefleet-blackbox.",
    pvefleet_step(
        "Reinstall the agent, which starts the timer and reports why the black box cannot be written",
        TaskCall("node.install {subject}"),
    ),
)

ALERT_DELIVERY_FAILS = Kind(
    "AGT-W-0004",
    "alert delivery fails",
    "The agent's last attempt to use this alert channel failed. Alerts for the webhook, mail and the command stay "
    "queued and are retried.",
    manual_step("Repair the receiver, or correct alerts.toml and install the agent again"),
    pvefleet_step("Then send a test", TaskCall("node.test-alert")),
)

ALERTS_UNTESTED = Kind(
    "AGT-W-0005",
    "alerts have never been delivered",
    "Nothing has been delivered with the current alert settings, so a wrong URL or a firewall could go unnoticed "
    "until an outage.",
    pvefleet_step("Send a test from every node, and check that it arrives", TaskCall("node.test-alert")),
)

ALERTS_MISSING = Kind(
    "AGT-W-0006",
    "node has no alert settings",
    "Other nodes have alert settings, but this node's agent has none. It sends no alerts when it records the cluster "
    "or is isolated.",
    pvefleet_step("Install the agent from the workstation that has alerts.toml", TaskCall("node.install {nodes}")),
)

ALERTS_DROPPED = Kind(
    "AGT-W-0007",
    "alerts were dropped",
    "In the last 24 hours, the agent discarded alerts because its queue was full or the receiver repeatedly rejected "
    "them as invalid.",
    manual_step("Check the receiver's log"),
    pvefleet_step("A successful test clears this finding", TaskCall("node.test-alert")),
)

GUARD_MISSING = Kind(
    "AGT-W-0008",
    "replicated HA guests have no guard",
    "If a node fails and returns by itself, replication overwrites what its guests wrote after their last "
    "replication. An import from the failed node can also roll a recovered guest back, hours later. The agent's guard "
    "prevents both. It is part of the agent, unless hosts.toml has policy.guard = false.",
    pvefleet_step("Install the agent with its guard", TaskCall("node.install {nodes}")),
    acceptable=True,
)

GUARD_HAS_ACTED = Kind(
    "AGT-I-0009",
    "the guard has acted",
    "The guard has held, released or salvaged a guest's disks after a node failure, or has ended an import. Only "
    "alerts have this code. The daily check lists the same actions at its top.",
    pvefleet_step("Show what has happened", TaskCall("cluster.check")),
)
