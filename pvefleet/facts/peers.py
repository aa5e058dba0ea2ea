"""How the nodes of a cluster reach each other: their addresses and host keys in /etc/pve."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import asdict, dataclass

from parsers import pmxcfs_members
from pvefleet.core.errors import NodeError
from pvefleet.core.node import Node
from pvefleet.facts.agent.black_box import PEERS
from pvefleet.facts.cluster import facts_script, read_node
from pvefleet.facts.sources import Answers, Source, read_generated

_SOURCES = (
    Source("members", read_generated("/etc/pve/.members"), 2, needs_pmxcfs=True, quick=True),
    Source("own-keys", "grep -hs . /etc/pve/nodes/*/ssh_known_hosts", 2, needs_pmxcfs=True, quick=True),
    Source("merged-keys", "cat /etc/pve/priv/known_hosts", 2, needs_pmxcfs=True, quick=True),
    Source("copy", f"cat {PEERS}", 2),
)
_KEY = re.compile(r"^(\S+) ([a-z0-9@.-]+ [A-Za-z0-9+/=]+)(?: |$)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Contact:
    """The address to which a node's name resolves (empty if unknown), and its host keys as ``TYPE BASE64``."""

    address: str = ""
    host_keys: tuple[str, ...] = ()


def read_contacts(node: Node, nonce: str) -> dict[str, Contact]:
    """Return each member's contact by name, from /etc/pve on *node* or, failing that, from its agent's copy."""
    try:
        answers = read_node(node, facts_script(_SOURCES), nonce=nonce, clock=lambda: 0.0).answers
    except NodeError:
        return {}
    copy = _parse_agent_copy(answers.by_name["copy"].stdout)
    members = answers.read("members", "/etc/pve/.members", pmxcfs_members.read).or_none
    if members is None or not members.nodes:
        return copy
    found = {}
    for member in members.nodes:
        # Older releases keep all keys in one file and never remove a key from it.
        keys = _keys(answers, "own-keys", member.name) or _keys(answers, "merged-keys", member.name)
        before = copy.get(member.name, Contact())
        found[member.name] = Contact(member.ip or before.address, keys or before.host_keys)
    return found


def serialize_contacts(known: dict[str, Contact]) -> str:
    """Serialize *known* as the agent's copy."""
    return json.dumps({name: asdict(contact) for name, contact in known.items()}, indent=1)


def _parse_agent_copy(text: bytes) -> dict[str, Contact]:
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        return {name: Contact(entry["address"], tuple(entry["host_keys"])) for name, entry in json.loads(text).items()}
    return {}


def _keys(answers: Answers, source: str, name: str) -> tuple[str, ...]:
    lines = _KEY.findall(answers.by_name[source].stdout.decode(errors="replace"))
    return tuple(key for host, key in lines if host == name)
