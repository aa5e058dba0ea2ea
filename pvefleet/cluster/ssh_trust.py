"""SSH between nodes: would root of one get into another by key, without a question? Reckoned from their key files."""

from __future__ import annotations

import hashlib
import hmac
from base64 import b64decode, b64encode
from binascii import Error
from collections.abc import Collection, Iterator

from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.preflight import SshKeys
from pvefleet.findings.node import PEERS_KNOW_OLD_HOST_KEY

_KEY_PARTS = 2


def may_log_in(source: SshKeys, target: SshKeys, names: Collection[str]) -> bool:
    """Return whether *target* accepts the key of *source*, and *source* knows the machine by one of its *names*."""
    own = " ".join(source.user.split()[:_KEY_PARTS])
    return own in target.accepted and any(knows(source, name, key) for name in names for key in target.host)


def host_key_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield that the others know a member by a host key that it has no more."""
    if node.host_key_known is not None and node.host_key_known.value is False:
        file = f"/etc/pve/nodes/{node.pve_name}/ssh_known_hosts"
        yield PEERS_KNOW_OLD_HOST_KEY.finding(
            node.name, f"the SSH host key that the cluster has stored for {node.name} is outdated", [file]
        )


def strangers(facts: ClusterFacts, targets: Collection[str]) -> Iterator[Finding]:
    """Yield which of the nodes that copies or guests are to go to would be taken for a stranger on the way."""
    for node in facts.responding_nodes:
        if node.name in targets:
            yield from host_key_findings(node)


def knows(keys: SshKeys, name: str, host_key: str) -> bool:
    """Return whether a machine with *host_key* (type and base64) is known under *name*; ssh looks for small letters."""
    name = name.lower()
    return any(
        line.split()[1:3] == host_key.split() and any(_means(one, name) for one in line.split()[0].split(","))
        for line in keys.known
        if not line.startswith("@")
    )


def _means(pattern: str, name: str) -> bool:
    """A name stands there as it is, or hashed with a salt: ``|1|SALT|HASH``."""
    if not pattern.startswith("|1|"):
        return pattern.lower() == name
    _, _, salt, hashed = (*pattern.split("|"), "", "")[:4]
    try:
        return b64encode(hmac.new(b64decode(salt), name.encode(), hashlib.sha1).digest()).decode() == hashed
    except (Error, ValueError):
        return False
