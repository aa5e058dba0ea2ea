"""Findings about nodes that cannot be read, or whose identity is wrong."""

from __future__ import annotations

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.rescue import FAIL_OVER
from pvefleet.core.task_call import TaskCall

_PREPARE_LATER = pvefleet_step(
    "make SSH login independent of pmxcfs",
    TaskCall("-H {subject} node.prepare"),
    condition="When the node has recovered",
)
FIND_CAUSE = pvefleet_step("", TaskCall("node.why {subject}"), condition="To find the cause")

NODE_DOWN = Kind(
    "NOD-E-0001",
    "node is down",
    "The node is unreachable on all its addresses and is not in the corosync membership of any reachable node. Its "
    "guests are not running unless HA has recovered them.",
    FAIL_OVER,
    FIND_CAUSE,
)

UNREACHABLE_BUT_MEMBER = Kind(
    "NOD-W-0002",
    "node is unreachable over SSH but still a cluster member",
    "At least one other node has the node in its corosync membership, but the SSH connection to the node fails.",
    manual_step("Check the node's address and gateway in hosts.toml, and the firewall"),
    native_step(
        "Check that sshd is running on {subject} by connecting from another node, on {peer}",
        "ssh {name} systemctl status ssh",
        node="{peer}",
    ),
    acceptable=True,
    fails=ObjectKind.LOGIN,
)

HOST_KEY_CHANGED = Kind(
    "NOD-E-0003",
    "SSH host key has changed",
    "The node presented a host key that differs from the trusted one. The node may have been reinstalled, another "
    "host may be using its address, or the connection may be intercepted. No commands were sent to the node.",
    native_step(
        "Compare the fingerprint at the console, on {subject}",
        "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub",
        node="{subject}",
    ),
    pvefleet_step(
        "remove the old entry from known_hosts and trust the new key",
        TaskCall("-H {subject} cluster.trust"),
        condition="If it matches",
    ),
)

HOST_KEY_UNTRUSTED = Kind(
    "NOD-W-0004",
    "SSH host key is not trusted yet",
    "No SSH host key is known for the node, so no commands were sent to it.",
    pvefleet_step("Verify and trust the host key", TaskCall("-H {subject} cluster.trust")),
)

LOGIN_REFUSED = Kind(
    "NOD-W-0005",
    "SSH login was refused",
    "The node rejected the SSH key. This also happens when pmxcfs is stopped, because root's authorized_keys is a "
    "symlink into /etc/pve. A full root disk can stop pmxcfs.",
    remark("If the key is correct, pmxcfs may be stopped, for example by a full root disk"),
    native_step("Check both at the console on {subject}", "df -h /; systemctl start pve-cluster", node="{subject}"),
    pvefleet_step("", TaskCall("runbook.show disk-full --set node={subject}"), condition="If the disk is full"),
    pvefleet_step(
        "",
        TaskCall("runbook.show pmxcfs-will-not-start --set node={subject}"),
        condition="If the start fails for another reason",
    ),
    _PREPARE_LATER,
    fails=ObjectKind.LOGIN,
)

LOGIN_HANGS = Kind(
    "NOD-W-0006",
    "SSH login hangs",
    "sshd sends its banner and then hangs during key authentication. A hung pmxcfs causes this, because root's "
    "authorized_keys is a symlink into /etc/pve and reading it blocks.",
    remark(
        "An overloaded node has the same symptom: check the load with top at the console, or raise connect_seconds in "
        "hosts.toml"
    ),
    native_step(
        "restart pmxcfs at the console, on {subject}",
        "systemctl restart pve-cluster",
        node="{subject}",
        condition="If the CPUs are idle",
    ),
    _PREPARE_LATER,
)

KEY_FILE_UNUSABLE = Kind(
    "NOD-W-0007",
    "SSH private key cannot be used",
    "The local private key file is missing, unreadable or invalid, its passphrase is not available, or the SSH agent "
    "does not provide the key.",
    manual_step('Correct "identity" in hosts.toml, or remove that setting and load the key into ssh-agent'),
    manual_step("Unlock the agent if it is a password manager"),
    pvefleet_step("Then test the connection", TaskCall("-H {subject} cluster.nodes")),
)

GATEWAY_FAILED = Kind(
    "NOD-W-0008",
    "SSH gateway failed",
    "The connection through the node's SSH gateway (jump host) or ProxyCommand failed.",
    manual_step("Use ssh to test the gateway or proxy that hosts.toml or ~/.ssh/config sets for {subject}"),
    pvefleet_step("Then test the connection to the node", TaskCall("-H {subject} cluster.nodes")),
)

PROCESSING_FAILED = Kind(
    "NOD-W-0020",
    "internal error in pvefleet",
    "pvefleet failed while it processed a node's response, so the state of that node is unknown. This is a bug in "
    "pvefleet, not a fault of the node.",
    manual_step("Report the bug with the evidence"),
    pvefleet_step("Meanwhile, use the native commands", TaskCall("node.ssh {subject}")),
    acceptable=True,
)

RESPONSE_INCOMPLETE = Kind(
    "NOD-W-0009",
    "node's response was incomplete",
    "The node was reachable, but its response was interrupted before it was complete.",
    manual_step("check the load and the disks of {subject}", condition="If this persists"),
    pvefleet_step("Try again", TaskCall("-H {subject} cluster.nodes")),
    acceptable=True,
)

NODE_STATE_UNKNOWN = Kind(
    "NOD-W-0010",
    "node is unreachable and its state is unknown",
    "SSH login failed on all of the node's addresses, and no other node could report whether the node is a cluster "
    "member.",
    remark("The cluster itself may be healthy"),
    manual_step("Check your network connection to the cluster first"),
    pvefleet_step("Then try again", TaskCall("cluster.nodes")),
)

HOSTNAME_MISMATCH = Kind(
    "NOD-E-0011",
    "hostname does not match hosts.toml",
    "The host at the node's address reports a different hostname than hosts.toml expects. The comparison ignores the "
    "domain and is case-sensitive.",
    manual_step("Correct the address of {subject} in hosts.toml"),
    manual_step("set pve_name to the node's hostname without the domain", condition="If the address is correct"),
    pvefleet_step("Then check again", TaskCall("-H {subject} cluster.nodes")),
)

NOT_MEMBER_BUT_RESPONDS = Kind(
    "NOD-E-0012",
    "node is not a cluster member but responds on the network",
    "SSH login fails and the node is not in the corosync membership of any reachable node, but its address still "
    "responds. The node is not down, and its guests may be running.",
    remark("Do not start the node's guests on another node"),
    native_step(
        "Start its services at the console, on {subject}",
        "systemctl start ssh corosync pve-cluster",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
    pvefleet_step("Show the node's signs of life", TaskCall("node.evidence {subject}")),
    fails=ObjectKind.NETWORK,
)

LOGIN_NOT_ROOT = Kind(
    "NOD-W-0013",
    "SSH user has no root privileges",
    "Reading and changing Proxmox VE files, corosync and guests requires root, and this user cannot run sudo without "
    "a password.",
    manual_step('Set user = "root" for {subject} in hosts.toml'),
    native_step(
        "allow passwordless sudo, as root on {subject}",
        'echo "USER ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/pvefleet',
        node="{subject}",
        condition="If you must log in as another USER",
    ),
    pvefleet_step("Then check again", TaskCall("-H {subject} cluster.nodes")),
)

CLUSTER_HOST_KEY_OUTDATED = Kind(
    "NOD-W-0014",
    "cluster has an outdated SSH host key for the node",
    "The node was reinstalled or its host keys were regenerated. Replication, migration and consoles to the node "
    "fail, because they trust only the key in its ssh_known_hosts file in /etc/pve.",
    native_step("Publish the current host key to the cluster, on {subject}", "pvecm updatecerts", node="{subject}"),
    acceptable=True,
    fails=ObjectKind.LOGIN,
)

NODE_OVERLOADED = Kind(
    "NOD-W-0015",
    "node is overloaded",
    "The node has far more runnable tasks than CPUs, or is stalled on memory, and some commands or file reads timed "
    "out even with extended timeouts. Results that depend on them are unknown. The node's services may be healthy.",
    manual_step("Reduce the load, then check again; slow_node_seconds in hosts.toml limits the wait"),
    native_step(
        "Find the busiest processes on {subject}",
        "ps -eo pcpu,pmem,stat,pid,comm --sort=-pcpu | head -n 15",
        node="{subject}",
    ),
    acceptable=True,
)

RESTARTED_WITHOUT_SHUTDOWN = Kind(
    "NOD-I-0016",
    "all nodes restarted without a shutdown",
    "All reachable nodes have booted within the last day, and their task lists show no shutdown before that. The usual "
    "causes are a power loss, or a network failure after which the HA watchdog reset the nodes. Guests that have "
    "neither onboot nor HA stay off.",
    pvefleet_step("Check the storage and start the remaining guests", TaskCall("runbook.run power-loss")),
    pvefleet_step("Find the cause", TaskCall("node.why {node}")),
)

TRANSFERS_WOULD_FAIL = Kind(
    "NOD-W-0021",
    "migration or replication to the node would fail",
    "Another node cannot log in to the node as root in the way that Proxmox VE does, or the node does not have exactly "
    "one address in the migration or replication network of datacenter.cfg. The finding names the part that fails. "
    "A plan tests the login at the address in /etc/pve/.members, and in the migration and replication networks. A "
    "login that connects but takes more than 8 seconds is reported as unknown, and does not block the plan. "
    "cluster.check and cluster.preflight check only the addresses, without a login.",
    native_step("Show the addresses on {subject}", "ip -brief address show", node="{subject}"),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)
