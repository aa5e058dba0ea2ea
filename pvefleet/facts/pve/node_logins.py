"""The path of migrations and replications: the networks in datacenter.cfg, and root's SSH logins between nodes."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from parsers.errors import ParseError
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting, if_listed, read_generated, read_once

MIGRATION, REPLICATION = "migration", "replication"
_CONFIG = "/etc/pve/datacenter.cfg"
_FUNCTIONS = rf"""
members() {{ {read_generated("/etc/pve/.members")}; }}
datacenter() {{ {if_listed(_CONFIG, read_once(_CONFIG))}; }}
networks() {{
  config=$(datacenter) || return
  printf '%s\n' "$config" | sed -nE 's;^(migration|replication):.*network=([0-9a-fA-F:.]+/[0-9]+).*;\1 \2;p'
}}
"""
# -oneline leaves out the properties of each link, which are long on a node with many guests.
_ADDRESSES = "ip -json -oneline address show up"
_NETWORKS = Source("transfer-networks", f"{_FUNCTIONS}networks && {_ADDRESSES}", 3, needs_pmxcfs=True)
_LOGINS = Source("node-logins", shell_script(__package__, "node_logins.sh", _FUNCTIONS), 20, needs_pmxcfs=True)
_TIMEOUT_STATUS = 124


@dataclass(frozen=True, slots=True)
class TransferNetworks:
    """The networks that a node's datacenter.cfg sets, by purpose, and the addresses of its active interfaces."""

    configured: Mapping[str, str]
    addresses: tuple[str, ...]

    def network_for(self, purpose: str) -> str:
        """Return the network of MIGRATION or REPLICATION, if there is one. Replication defaults to the former."""
        return self.configured.get(purpose) or self.configured.get(MIGRATION, "")

    def addresses_in(self, network: str) -> tuple[str, ...]:
        """Return the node's addresses in *network*."""
        return tuple(address for address in self.addresses if ip_address(address) in ip_network(network, strict=False))


@dataclass(frozen=True, slots=True)
class NodeLogin:
    """One login to the member *node*, which is given by its name in the cluster.

    Attributes:
        network: the network of datacenter.cfg that contains *address*; empty for the address in /etc/pve/.members.
        greeting: what root's shell wrote to standard output before it ran the command.
    """

    node: str
    network: str
    address: str
    status: int
    greeting: str
    error: str

    @property
    def timed_out(self) -> bool:
        """Whether sshd or the shell was too slow for the test. Proxmox VE would keep waiting."""
        return self.status == _TIMEOUT_STATUS or "timed out during banner exchange" in self.error


def _read_addresses(text: str) -> list[str]:
    document = re.search(r"^\[.*", text, re.MULTILINE)
    if document is None:
        return []
    with expecting(_NETWORKS.name, "expected a JSON list of addresses", document[0]):
        entries = [entry for link in json.loads(document[0]) for entry in link.get("addr_info", ())]
        return [str(entry["local"]) for entry in entries if entry.get("family") in ("inet", "inet6")]


def _read_networks(text: str) -> TransferNetworks:
    configured = dict(re.findall(rf"^({MIGRATION}|{REPLICATION}) (\S+)$", text, re.MULTILINE))
    addresses = tuple(dict.fromkeys(_read_addresses(text)))
    try:
        for value in (*configured.values(), *addresses):
            ip_network(value, strict=False)
    except ValueError as error:
        raise ParseError(_NETWORKS.name, str(error)) from None
    if not addresses:
        raise ParseError(_NETWORKS.name, "expected the addresses of the node", excerpt=text[:80])
    return TransferNetworks(configured, addresses)


def _read_logins(text: str) -> tuple[NodeLogin, ...]:
    logins = []
    for line in text.splitlines():
        match line.split("\t"):
            case [node, network, address, status, greeting, error] if status.isdecimal():
                logins.append(NodeLogin(node, network, address, int(status), greeting.strip(), error.strip()))
            case _:
                raise ParseError(_LOGINS.name, "expected the result of a login", excerpt=line[:80])
    return tuple(logins)


TRANSFER_NETWORKS = section_of(_NETWORKS, "the migration network", _read_networks, notes_only=True)
NODE_LOGINS = section_of(_LOGINS, "the SSH logins to the other nodes", _read_logins, notes_only=True, is_deferred=True)
"""Every node logs in to every other node, so only plans and diagnoses read this section."""
