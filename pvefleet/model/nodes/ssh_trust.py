"""SSH trust between nodes: whether root can log in by key without a prompt, as derived from the key files."""

from __future__ import annotations

import hashlib
import hmac
from base64 import b64decode, b64encode
from binascii import Error
from collections.abc import Collection, Iterator

from pvefleet.core.finding import Finding
from pvefleet.core.findings.node import CLUSTER_HOST_KEY_OUTDATED
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.quorum.preflight import SshKeys

_KEY_PARTS = 2


def may_log_in(source: SshKeys, target: SshKeys, names: Collection[str]) -> bool:
    """Return whether *target* accepts the key of *source*, and *source* knows its host key under one of *names*."""
    public_key = " ".join(source.user.split()[:_KEY_PARTS])
    return public_key in target.accepted and any(
        is_known_host(source, name, key) for name in names for key in target.host
    )


def host_key_findings(node: NodeFacts) -> Iterator[Finding]:
    """Yield a finding if the host key that the cluster has stored for *node* is outdated."""
    if node.host_key_known is not None and node.host_key_known.or_none is False:
        file = f"/etc/pve/nodes/{node.pve_name}/ssh_known_hosts"
        yield CLUSTER_HOST_KEY_OUTDATED.finding(
            node.name, f"the SSH host key that the cluster has stored for {node.name} is outdated", [file]
        )


def is_known_host(keys: SshKeys, name: str, host_key: str) -> bool:
    """Return whether known_hosts lists *host_key* (type and base64) for *name*, which ssh looks up in lower case."""
    name = name.lower()
    return any(
        line.split()[1:3] == host_key.split()
        and any(_matches_host(pattern, name) for pattern in line.split()[0].split(","))
        for line in keys.known
        if not line.startswith("@")
    )


def _matches_host(pattern: str, name: str) -> bool:
    """Return whether a known_hosts pattern matches *name*, either in plain text or hashed as ``|1|SALT|HASH``."""
    if not pattern.startswith("|1|"):
        return pattern.lower() == name
    _, _, salt, hashed = (*pattern.split("|"), "", "")[:4]
    try:
        return b64encode(hmac.new(b64decode(salt), name.encode(), hashlib.sha1).digest()).decode() == hashed
    except (Error, ValueError):
        return False
