"""Findings of ``cluster.join`` beyond the preflight, such as an incomplete join."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

JOIN_WILL_RESUME = Kind(
    "JOI-I-0001",
    "incomplete join will be resumed",
    "The node is in the corosync nodelist but is not a member. The join either removes the stale entry and starts "
    "again, or completes the missing steps.",
    "No other action is needed. Run the join: `pvefleet -H {subject} cluster.join`",
)

ONLY_MEMBER_MAY_SELF_FENCE = Kind(
    "JOI-W-0002",
    "the only member would self-fence if the second node did not come online",
    "A single-node cluster is not quorate from the moment a second node is added to the nodelist until that node is "
    "online, usually for a few seconds. HA is active on the first node, so its watchdog would reset it if this took a "
    "minute.",
    "Accept this finding, or first disarm HA on {subject}: `ha-manager crm-command disarm-ha freeze`",
    acceptable=True,
)

LOGIN_PUBLIC_KEY_UNKNOWN = Kind(
    "JOI-W-0003",
    "public key of the SSH login is unknown",
    "After a join, the node accepts the cluster's authorized keys instead of its own. Your login key is normally "
    "added to them, but its public key was found neither next to the private key nor in ssh-agent.",
    "To keep SSH access to {subject}, write the public key next to the private key on your workstation: `ssh-keygen "
    "-y -f KEY >KEY.pub`. Then run the join: `pvefleet -H {subject} cluster.join`",
)
