"""Whether each certificate and public key of a node has its private key. No key leaves the node."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source, expecting

CA_KEY = "/etc/pve/priv/pve-root-ca.key"


class KeyRole(StrEnum):
    """What a key pair is used for."""

    CA = "ca"
    NODE = "node"
    CUSTOM = "custom"
    TICKETS = "tickets"
    ROOT_SSH = "root-ssh"
    HOST_SSH = "host-ssh"


class KeyState(StrEnum):
    """The state of a private key. A key with a passphrase is unreadable, because no service can use it."""

    MATCHES = "matches"
    MISSING = "missing"
    UNREADABLE = "unreadable"
    DIFFERS = "differs"


@dataclass(frozen=True, slots=True)
class KeyPair:
    """The files of a certificate or public key and of its private key."""

    role: KeyRole
    state: KeyState
    public: str
    private: str


SOURCE = Source("key-pairs", shell_script(__package__, "key_pairs.sh", CA_KEY=CA_KEY), 5, needs_pmxcfs=True)


def parse_key_pairs(answers: Answers) -> Seen[tuple[KeyPair, ...]] | None:
    """Return the node's key pairs, or None for a recording from a release that did not read them."""
    return answers.read_if_requested(
        SOURCE.name, "the private keys", lambda text: tuple(map(_key_pair, text.splitlines()))
    )


def _key_pair(line: str) -> KeyPair:
    with expecting(SOURCE.name, "expected the state of a key pair", line):
        role, state, public, private = line.split(" ", 3)
        return KeyPair(KeyRole(role), KeyState(state), public, private)
