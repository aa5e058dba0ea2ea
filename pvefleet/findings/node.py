"""Nodes that cannot be read, or are not who they should be."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

NODE_DOWN = Kind(
    "NOD-E-0001",
    "node is down",
    "The node answers on none of its addresses, and no node that was read counts it as a member. Its "
    "guests are not running anywhere unless HA has recovered them.",
    "Is it proven to be down? fab node.evidence {subject}. Then its guests can run on elsewhere: fab guest.failover "
    "{subject} --plan",
)

NODE_SEEN_BY_PEERS_ONLY = Kind(
    "NOD-W-0002",
    "node cannot be asked, but its peers see it",
    "The node is a member of the cluster for at least one peer, but SSH does not get through to it from here.",
    "Check its address and gateway in hosts.toml, and the firewall. Its sshd, on {peer}: ssh {name} systemctl status "
    "ssh",
    acceptable=True,
)

HOST_KEY_CHANGED = Kind(
    "NOD-E-0003",
    "host key has changed",
    "Another key than the one that was trusted is presented under this node's name: a reinstalled "
    "machine, another machine on its address, or somebody in between. Nothing was sent to it.",
    "Compare the fingerprint on its console (ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub). If it is right, "
    "remove the old line from known_hosts, then: fab -H {subject} cluster.trust",
)

HOST_KEY_UNTRUSTED = Kind(
    "NOD-W-0004",
    "host key is not trusted yet",
    "No key is known for this node's name, so nothing was sent to it.",
    "fab -H {subject} cluster.trust",
)

LOGIN_REFUSED = Kind(
    "NOD-W-0005",
    "login refused",
    "The node does not accept our key. With pmxcfs stopped it cannot: root's authorized_keys is a link into /etc/pve.",
    "If the key is right, pmxcfs may be stopped. On its console: systemctl start pve-cluster. Once it is well, keep "
    "logins working: fab -H {subject} node.prepare",
)

LOGIN_HANGS = Kind(
    "NOD-W-0006",
    "login does not end",
    "sshd greets and then hangs before it has judged our key. A hung pmxcfs does that: root's "
    "authorized_keys is a link into /etc/pve, and reading it blocks.",
    "An overloaded node looks the same: run top on its console, or raise connect_seconds in hosts.toml. If "
    "the CPUs are idle, on its console: systemctl restart pve-cluster. Once it is well, keep logins working: fab -H "
    "{subject} node.prepare",
)

KEY_FILE_UNUSABLE = Kind(
    "NOD-W-0007",
    "private key cannot be used",
    "The key file on this side is missing, unreadable, not a key, or its passphrase is not known.",
    "Correct identity in hosts.toml, or leave it out and load the key into the SSH agent. Then: fab -H {subject} "
    "cluster.nodes",
)

GATEWAY_FAILED = Kind(
    "NOD-W-0008",
    "gateway failed",
    "The jump host in front of the node could not be used.",
    "Log in by ssh to the gateway that hosts.toml names for {subject}, and see why. Then: fab -H {subject} "
    "cluster.nodes",
)

ANSWER_BROKE_OFF = Kind(
    "NOD-W-0009",
    "answer broke off",
    "The node was reached, but its answer did not arrive whole.",
    "If it stays so, look at the load and the disk of {subject}. Look again: fab -H {subject} cluster.nodes",
    acceptable=True,
)

NODE_UNKNOWN = Kind(
    "NOD-W-0010",
    "node cannot be asked, and nobody else can tell",
    "No login gets through on any of its addresses, and no node was read that could say whether it is a member.",
    "Everything may be well behind it: look at the network between here and the cluster first, then again: fab "
    "cluster.nodes",
)

ANOTHER_MACHINE = Kind(
    "NOD-E-0011",
    "not the machine that hosts.toml means",
    "The machine behind the node's address calls itself by another name. A domain does not count, capitals do.",
    "Correct the address of {subject} in hosts.toml; if it is the right machine, set pve_name there to its host name "
    "up to the first dot. Then: fab -H {subject} cluster.nodes",
)

NO_MEMBER_BUT_ANSWERS = Kind(
    "NOD-E-0012",
    "node is no member, and its machine answers",
    "No login gets through and no node that was read counts it as a member, but something answers at its address: "
    "it is not down, and its guests may run.",
    "Start nothing of its guests elsewhere. On its console: systemctl start ssh corosync pve-cluster. What lives of "
    "it: fab node.evidence {subject}",
)

LOGIN_NOT_ROOT = Kind(
    "NOD-W-0013",
    "login is not root's",
    "Proxmox VE's files, corosync and the guests can be seen and changed by root alone, and this login may not "
    "become root by sudo without a password.",
    'In hosts.toml, user = "root" for {subject}; or there, as root: echo "USER ALL=(ALL) NOPASSWD: ALL" '
    ">/etc/sudoers.d/pvefleet, with the login in the place of USER. Then: fab -H {subject} cluster.nodes",
)

PEERS_KNOW_OLD_HOST_KEY = Kind(
    "NOD-W-0014",
    "the others know another host key",
    "It was reinstalled, or its keys were made anew. Replication, migration and consoles to it go by its "
    "ssh_known_hosts in /etc/pve alone, and fail.",
    "On {subject}: pvecm updatecerts",
    acceptable=True,
)

NODE_OVERLOADED = Kind(
    "NOD-W-0015",
    "node is overloaded",
    "The node has far more runnable tasks than CPUs, or stalls on memory, and some sources missed even their extended "
    "timeouts. Everything that depends on them is unknown. The services behind them may be healthy.",
    "Reduce the load, then check again; slow_node_seconds in hosts.toml caps the wait. To find the busiest "
    "processes, on {subject}: ps -eo pcpu,pmem,stat,pid,comm --sort=-pcpu | head -n 15",
    acceptable=True,
)
