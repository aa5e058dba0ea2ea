"""How the nodes of a cluster reach each other: the addresses and host keys that /etc/pve has of them."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import asdict, dataclass

from parsers import pmxcfs_members
from pvefleet.core.errors import NodeError
from pvefleet.core.node import Node
from pvefleet.facts.black_box import PEERS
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
    """What a node's name resolves to, empty where that is not known, and ``TYPE BASE64`` of its host keys."""

    address: str = ""
    host_keys: tuple[str, ...] = ()


def contacts(node: Node, nonce: str) -> dict[str, Contact]:
    """Return what *node* knows of each member, by name: from /etc/pve, or else from the agent's copy."""
    try:
        answers = read_node(node, facts_script(_SOURCES), nonce=nonce, clock=lambda: 0.0).answers
    except NodeError:
        return {}
    copy = _copied(answers.by_name["copy"].stdout)
    members = answers.read("members", "/etc/pve/.members", pmxcfs_members.read).value
    if members is None or not members.nodes:
        return copy
    found = {}
    for one in members.nodes:
        # Older releases keep all keys in one file, and never take one out of it.
        keys = _keys(answers, "own-keys", one.name) or _keys(answers, "merged-keys", one.name)
        before = copy.get(one.name, Contact())
        found[one.name] = Contact(one.ip or before.address, keys or before.host_keys)
    return found


def as_copy(known: dict[str, Contact]) -> str:
    """Return the text of the agent's copy."""
    return json.dumps({name: asdict(one) for name, one in known.items()}, indent=1)


def _copied(text: bytes) -> dict[str, Contact]:
    with suppress(ValueError, KeyError, TypeError, AttributeError):
        return {name: Contact(one["address"], tuple(one["host_keys"])) for name, one in json.loads(text).items()}
    return {}


def _keys(answers: Answers, source: str, name: str) -> tuple[str, ...]:
    lines = _KEY.findall(answers.by_name[source].stdout.decode(errors="replace"))
    return tuple(key for whose, key in lines if whose == name)
