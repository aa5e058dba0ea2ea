"""Findings about private keys that are missing, unreadable, or do not match their public half."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.certificates import PRIVATE_KEY_UNUSABLE
from pvefleet.core.task_call import TaskCall
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.certificates.sources.key_pairs import KeyPair, KeyRole, KeyState
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.health import unread_source_findings

RESTORE_CA = (
    manual_step("Restore the CA's certificate and key from a backup before pveproxy restarts on any node"),
    pvefleet_step(
        "create a new CA, which changes all fingerprints",
        TaskCall("cluster.renew-certs --authority"),
        condition="Without a backup",
    ),
)
_FIXES = {
    KeyRole.CA: RESTORE_CA,
    KeyRole.NODE: (pvefleet_step("Issue a new node certificate", TaskCall("-H {subject} cluster.renew-certs")),),
    KeyRole.CUSTOM: (
        manual_step("Install the certificate and its key again with cluster.cert-set or cluster.acme-order"),
        native_step(
            "delete the custom certificate on {subject}",
            "pvenode cert delete 1",
            node="{subject}",
            condition="To serve the node certificate instead",
        ),
    ),
    KeyRole.TICKETS: (
        native_step(
            "Create a new key pair, which ends all web sessions, on any node",
            "rm -f /etc/pve/priv/authkey.key && pvecm updatecerts",
            node="",
        ),
    ),
    KeyRole.ROOT_SSH: (
        native_step(
            "Restore the key, or create and publish a new pair, on {subject}",
            "ssh-keygen -t rsa -b 4096 -N '' -f /root/.ssh/id_rsa && pvecm updatecerts",
            node="{subject}",
        ),
    ),
    KeyRole.HOST_SSH: (
        native_step(
            "Restore the key, or create and publish a new pair, on {subject}",
            "ssh-keygen -t rsa -N '' -f /etc/ssh/ssh_host_rsa_key && systemctl reload ssh && pvecm updatecerts",
            node="{subject}",
        ),
    ),
}
_REPLACE_NODE_KEY = (
    native_step(
        "Create a new key and certificate on {subject}",
        "rm /etc/pve/local/pve-ssl.key && pvecm updatecerts --force && systemctl reload-or-restart pveproxy",
        node="{subject}",
    ),
)
"""Proxmox VE reuses an existing key file, so a renewal alone would fail."""
_CLUSTER_WIDE = (KeyRole.CA, KeyRole.TICKETS)


def key_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each unusable private key. A key that all nodes of a cluster share is reported once."""
    reported: set[tuple[KeyPair, str]] = set()
    for node in cluster.responding_nodes:
        keys = node[CERTIFICATES].keys
        if not node.has(CERTIFICATES) or keys is None:
            continue
        yield from unread_source_findings(node, (keys,))
        for pair in node[CERTIFICATES].broken_keys.values():
            shared = pair.role in _CLUSTER_WIDE and node.conf_cluster_file.is_read
            subject = (cluster.name or node.name) if shared else node.name
            if (pair, subject) not in reported:
                reported.add((pair, subject))
                message = describe_key_fault(pair, "" if shared else node.name)
                fix = RESTORE_CA if _needs_broken_ca(pair, node[CERTIFICATES].broken_keys) else key_fix(pair)
                yield PRIVATE_KEY_UNUSABLE.finding(subject, message, fix=fix)


def _needs_broken_ca(pair: KeyPair, broken: dict[KeyRole, KeyPair]) -> bool:
    """Check that the usual fix runs ``pvecm updatecerts``, which would replace the CA."""
    return KeyRole.CA in broken and pair.role is not KeyRole.CUSTOM


def describe_key_fault(pair: KeyPair, node: str = "") -> str:
    """Return a sentence that says what is wrong with the private key."""
    faults = {
        KeyState.MISSING: "is missing",
        KeyState.UNREADABLE: "is damaged or protected by a passphrase",
        KeyState.DIFFERS: f"does not match {pair.public}",
    }
    return f"private key {pair.private}{f' on {node}' if node else ''} {faults[pair.state]}"


def key_fix(pair: KeyPair) -> Fix:
    """Return the fix for an unusable private key."""
    return _REPLACE_NODE_KEY if (pair.role, pair.state) == (KeyRole.NODE, KeyState.UNREADABLE) else _FIXES[pair.role]
