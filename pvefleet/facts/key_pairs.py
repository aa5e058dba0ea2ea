"""Whether each certificate and public key of a node has its private key. No key leaves the node."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.sources import Answers, Source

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


# A pair without its public half is left out: Proxmox VE creates it again, or a missing certificate is reported.
_COMPARE = rf"""
certificate() {{ openssl x509 -noout -pubkey -in "$1"; }}
public_key() {{ openssl pkey -pubin -in "$1"; }}
private_key() {{ openssl pkey -pubout -passin pass: -in "$1"; }}
ssh_public() {{ read -r _ key _ <"$1"; echo "$key"; }}
ssh_private() {{ line=$(ssh-keygen -y -P '' -f "$1") && line=${{line#* }} && echo "${{line%% *}}"; }}
compare() {{
  [ -e "$3" ] || return 0
  if [ ! -e "$5" ]; then state={KeyState.MISSING}
  elif ! derived=$($4 "$5" 2>/dev/null); then state={KeyState.UNREADABLE}
  elif [ "$derived" = "$($2 "$3" 2>/dev/null)" ]; then state={KeyState.MATCHES}
  else state={KeyState.DIFFERS}; fi
  echo "$1 $state $3 $5"
}}
custom=$(sed -n 's/^[[:space:]]*TLS_KEY_FILE=["'\'']\{{0,1\}}\([^"'\''#]*[^"'\''# ]\).*/\1/p' /etc/default/pveproxy \
  2>/dev/null | tail -n 1)
compare {KeyRole.CA} certificate /etc/pve/pve-root-ca.pem private_key {CA_KEY}
compare {KeyRole.NODE} certificate /etc/pve/local/pve-ssl.pem private_key /etc/pve/local/pve-ssl.key
compare {KeyRole.CUSTOM} certificate /etc/pve/local/pveproxy-ssl.pem \
  private_key "${{custom:-/etc/pve/local/pveproxy-ssl.key}}"
compare {KeyRole.TICKETS} public_key /etc/pve/authkey.pub private_key /etc/pve/priv/authkey.key
compare {KeyRole.ROOT_SSH} ssh_public /root/.ssh/id_rsa.pub ssh_private /root/.ssh/id_rsa
compare {KeyRole.HOST_SSH} ssh_public /etc/ssh/ssh_host_rsa_key.pub ssh_private /etc/ssh/ssh_host_rsa_key
"""
SOURCE = Source("key-pairs", _COMPARE, 5, needs_pmxcfs=True)


def parse_key_pairs(answers: Answers) -> Seen[tuple[KeyPair, ...]] | None:
    """Return the node's key pairs, or None for a recording from a release that did not read them."""
    if SOURCE.name not in answers.by_name:
        return None
    return answers.read(SOURCE.name, "the private keys", lambda text: tuple(map(_key_pair, text.splitlines())))


def _key_pair(line: str) -> KeyPair:
    try:
        role, state, public, private = line.split(" ", 3)
        return KeyPair(KeyRole(role), KeyState(state), public, private)
    except ValueError:
        raise ParseError("key-pairs", "expected the state of a key pair", excerpt=line[:80]) from None
