"""Findings about nodes that must join again, and findings of ``cluster.join`` beyond the preflight."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

NODE_REINSTALLED = Kind(
    "CLU-E-0002",
    "cluster member was reinstalled",
    "The cluster lists the node and has guests or replication jobs for it, but the node has no cluster configuration. "
    "Its vote is missing, and its guests cannot run until it has rejoined. Their disks may have survived on a data "
    "pool or on shared storage.",
    pvefleet_step(
        "Check each guest's disks, and get the command that joins {subject} again",
        TaskCall("-H {subject} cluster.preflight"),
    ),
    pvefleet_step(
        "restore the node instead",
        TaskCall("runbook.show restore-node --set node={subject}"),
        condition="If you have a backup from cluster.backup --with-secrets",
    ),
)

DO_NOT_DESTROY = remark(
    "Do not destroy any guest on {subject}: that would delete its disks on shared storage, which the cluster may use"
)

NODE_SEPARATED = Kind(
    "CLU-E-0003",
    "cluster member was separated",
    "The node's corosync configuration was deleted, but the node has kept the rest of /etc/pve, and the cluster still "
    "expects its vote. The node and the cluster no longer share any locks, so both can start the same guest or write "
    "to the same volume on shared storage.",
    DO_NOT_DESTROY,
    pvefleet_step(
        "run the pre-checks", TaskCall("-H {subject} cluster.preflight"), condition="To join {subject} again"
    ),
    pvefleet_step(
        "reset the node, which keeps its own guests",
        TaskCall("-H {subject} cluster.reset"),
        condition="To finish the removal instead",
    ),
)

JOIN_WILL_RESUME = Kind(
    "JOI-I-0001",
    "join will be completed or repeated",
    "The node is in the corosync nodelist but is not a member, after an interrupted join or a reinstallation. The "
    "join either removes the stale entry and starts again, or completes the missing steps.",
    remark("No other action is needed"),
    pvefleet_step("Run the join", TaskCall("-H {subject} cluster.join")),
    routine=True,
)

ONLY_MEMBER_MAY_SELF_FENCE = Kind(
    "JOI-W-0002",
    "the only member would self-fence if the second node did not come online",
    "A single-node cluster is not quorate from the moment a second node is added to the nodelist until that node is "
    "online, usually for a few seconds. HA is active on the first node, so its watchdog would reset it if this took a "
    "minute.",
    # ha.disarm is refused while hosts.toml lists a node that has not joined.
    manual_step("Accept this finding, or stop the HA services now and start them again after the join"),
    native_step(
        "Stop them on {subject}; the guests keep running",
        "systemctl stop pve-ha-lrm && systemctl stop pve-ha-crm",
        node="{subject}",
    ),
    acceptable=True,
)

LOGIN_PUBLIC_KEY_UNKNOWN = Kind(
    "JOI-W-0003",
    "public key of the SSH login is unknown",
    "After a join, the node accepts the cluster's authorized keys instead of its own. Your login key is normally "
    "added to them, but its public key was found neither next to the private key nor in ssh-agent.",
    native_step(
        "write the public key next to the private key on your workstation",
        "ssh-keygen -y -f KEY >KEY.pub",
        node="",
        condition="To keep SSH access to {subject}",
    ),
    pvefleet_step("Then run the join", TaskCall("-H {subject} cluster.join")),
)

JOIN_OVERWRITES_DATA = Kind(
    "JOI-W-0004",
    "replication would overwrite unreplicated data after the join",
    "The guest was recovered from a replica on another node, and its old volume has survived the reinstallation. The "
    "data that the guest wrote after its last replication exists only in that volume.",
    native_step(
        "rename the volume before the join, on {subject}",
        "zfs rename {dataset} {aside}",
        node="{subject}",
        condition="To keep the data",
    ),
)
