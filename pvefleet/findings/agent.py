"""The agent on nodes, and its black box."""

from pvefleet.findings.kind import Kind

BLACK_BOX_KNEW = Kind(
    "AGT-I-0001",
    "what a black box knew of the node",
    "The node cannot tell of its guests now. This is what it said last; whatever has happened since is not in it, and "
    "no change rests on it.",
    "Any report as of then, such as: fab node.ssh {node} -- pvefleet guest.list --offline {file}",
)

AGENT_OF_ANOTHER_VERSION = Kind(
    "AGT-I-0002",
    "the agent is another version of pvefleet",
    "What is typed at the node's console is done by that version. An older one may not go on with a newer one's run.",
    "Give it this one: fab node.install {subject}",
)

BLACK_BOX_UNUSABLE = Kind(
    "AGT-W-0003",
    "the black box is not kept",
    "It is to be written every five minutes. The timer may be off, the disk full, or the cluster too large for it. "
    "journalctl -u pvefleet-blackbox has the agent's own words.",
    "This starts the timer, and says what keeps the box from being written: fab node.install {subject}",
)
