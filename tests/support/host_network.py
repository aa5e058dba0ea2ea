"""The interfaces, network configuration and firewall of a node in memory, in the formats of the real programs."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.host.firewall import CLUSTER_FILE, FIREWALL, HOST_FILE
from pvefleet.facts.host.network import NETWORK
from pvefleet.features.status.check import check_report
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

UP = ("BROADCAST", "MULTICAST", "UP", "LOWER_UP")
DOWN = ("BROADCAST", "MULTICAST")
NO_CARRIER = ("NO-CARRIER", "BROADCAST", "MULTICAST", "UP")
BRIDGED = (
    "auto vmbr0\niface vmbr0 inet static\naddress 10.77.0.1/24\nbridge-ports eno1\n"
    "auto eno2\niface eno2 inet static\naddress 10.78.0.1/24\n"
)
"""The usual configuration of pve01."""
ENABLED = "[OPTIONS]\nenable: 1\n"


def link(name: str, address: str = "", *, kind: str = "", flags: Sequence[str] = UP, **more: Any) -> dict[str, Any]:
    """Return one interface as ``ip -json -details addr show`` prints it."""
    addresses = [{"family": "inet", "local": address, "prefixlen": 24, "scope": "global"}] if address else []
    state = "UP" if "LOWER_UP" in flags else "DOWN"
    fields = {"ifname": name, "flags": list(flags), "mtu": 1500, "operstate": state, "link_type": "ether"}
    details = {"linkinfo": {"info_kind": kind}} if kind else {}
    return {**fields, "address": "bc:24:11:00:00:01", **details, **more, "addr_info": addresses}


def set_network(world: World, config: str, *links: dict[str, Any], pending: str = "") -> None:
    """Give pve01 these interfaces and this /etc/network/interfaces."""
    text = f"#current\n#in /etc/network/interfaces\n{config}"
    text += f"#pending\n#in /etc/network/interfaces.new\n{pending}" if pending else ""
    world["pve01"].overrides |= {"interfaces": (0, json.dumps(links), ""), "network-config": (0, text, "")}


def usual_links(port: Sequence[str] = UP, second: Sequence[str] = UP) -> list[dict[str, Any]]:
    """Return the interfaces for :data:`BRIDGED`, with the flags of its two NICs."""
    bridge = link("vmbr0", "10.77.0.1", kind="bridge")
    return [bridge, link("eno1", flags=port, master="vmbr0"), link("eno2", "10.78.0.1", flags=second)]


def rename_nics(world: World) -> None:
    """Boot pve01 with other names for both NICs, so that it is alone."""
    renamed = [link(name, flags=DOWN) for name in ("enp5s0", "enp6s0")]
    set_network(world, BRIDGED, link("vmbr0", "10.77.0.1", kind="bridge"), *renamed)
    world["pve01"].partition = 1


def set_firewall(
    world: World, cluster: str, host: str = "", *, client: str = "10.77.0.200", services: str = "active inactive"
) -> None:
    """Give pve01 a firewall that was changed three minutes ago. Without a *client*, it is read on its console."""
    session = f"{client} 50000 10.77.0.1 22" if client else ""
    files = ((CLUSTER_FILE, cluster), (HOST_FILE, host))
    text = f"services {services}\nsession {session}\nports\nroutes 10.77.0.0/24\n"
    text += "".join(f"\n#file {path} {int(NOW) - 180}\n{content}" for path, content in files if content)
    world["pve01"].overrides["firewall"] = (0, text, "")


def cut_off_by_firewall(world: World) -> None:
    set_firewall(world, f"{ENABLED}[RULES]\nIN DROP -p udp\nOUT DROP -p udp\n")
    world["pve01"].partition = 1


def network_findings(world: World) -> list[Finding]:
    """Return the NET findings of ``cluster.check``."""
    report = check_report(world.facts(NETWORK, FIREWALL, GUESTS, GUEST_CONFIGS))
    return [finding for finding in report.findings if finding.code.startswith("NET")]


FAULTS = {
    "NET-E-0001": rename_nics,
    "NET-E-0002": lambda world: set_network(world, BRIDGED, *usual_links()[:2]),
    "NET-W-0003": lambda world: set_network(world, BRIDGED, *usual_links(second=NO_CARRIER)),
    "NET-E-0004": lambda world: set_network(world, BRIDGED, *usual_links(NO_CARRIER)),
    "NET-W-0005": lambda world: set_network(world, BRIDGED.replace("eno1", "eno1 eno3"), *usual_links()),
    "NET-W-0006": lambda world: set_network(world, BRIDGED, *usual_links(), pending=BRIDGED.replace("eno1", "eno3")),
    "NET-E-0007": lambda world: set_firewall(world, f"{ENABLED}[RULES]\nIN DROP -p tcp -dport 22,8006\n"),
    "NET-W-0008": lambda world: set_firewall(world, ENABLED, client="198.51.100.7"),
    "NET-E-0009": lambda world: set_firewall(world, f"{ENABLED}policy_out: DROP\n"),
    "NET-E-0010": cut_off_by_firewall,
    "NET-W-0011": lambda world: set_firewall(world, f"{ENABLED}[RULES]\nIN DROP\n", services="inactive inactive"),
    "NET-I-0012": lambda world: set_firewall(world, ENABLED, client=""),
    "NET-W-0013": lambda world: set_firewall(world, f"{ENABLED}[RULES]\nIN DROP -p udp -dport 5405\n"),
}
"""For each finding, a fault of pve01 that causes it."""
