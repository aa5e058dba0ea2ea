"""Generate the ``ip`` and ``nft`` input for the lab's network: a bridge per link, and a port per node and link."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from lab.spec import LINKS, SWITCH_ID, NodeSpec, link_address, mac

TABLE = "labswitch"


def port(node: NodeSpec, link: int) -> str:
    """Return the name of the switch port to which a node's link is connected."""
    return f"port{node.id}.{link}"


def switch_batch(nodes: Iterable[NodeSpec]) -> str:
    """Return the ``ip -batch`` lines that create the switch: bridges, the sandbox's addresses and neighbour entries.

    The entries are permanent, because all namespaces share the kernel's table of learned neighbours, which overflows at
    32 nodes.
    """
    lines = ["link set lo up"]
    for link in LINKS:
        lines += [
            f"link add bridge{link} address {mac(link, SWITCH_ID)} type bridge stp_state 0 forward_delay 0",
            f"link set bridge{link} up",
            f"addr add {link_address(link, SWITCH_ID)}/24 dev bridge{link}",
        ]
        lines += [_neighbour(link, node.id, f"bridge{link}") for node in nodes]
    return "\n".join(lines) + "\n"


def plug_batch(node: NodeSpec, netns_pid: int, cut: Iterable[int]) -> str:
    """Return the ``ip -batch`` lines that connect a booting node to the switch.

    Args:
        node: the node.
        netns_pid: a process in the node's network namespace.
        cut: the links whose ports stay down.
    """
    lines = []
    for link in LINKS:
        lines += [
            f"link add {port(node, link)} type veth peer name eth{link} address {mac(link, node.id)} netns {netns_pid}",
            f"link set {port(node, link)} master bridge{link} {'down' if link in cut else 'up'}",
        ]
    return "\n".join(lines) + "\n"


def unplug_batch(node: NodeSpec) -> str:
    """Return the ``ip -batch`` lines that delete the switch ports of a powered-off node."""
    return "".join(f"link del {port(node, link)}\n" for link in LINKS)


def port_batch(node: NodeSpec, links: Iterable[int], state: str) -> str:
    """Return the ``ip -batch`` lines that set a node's switch ports ``up`` or ``down``."""
    return "".join(f"link set {port(node, link)} {state}\n" for link in links)


def node_batch(node_id: int, last_id: int) -> str:
    """Return the ``ip -batch`` lines that set up a node's addresses, permanent neighbours and guest bridge.

    Args:
        node_id: the node's ID.
        last_id: the highest node ID in the lab.
    """
    lines = ["link set lo up", "link add vmbr0 type bridge", "link set vmbr0 up"]
    others = [other for other in [*range(1, last_id + 1), SWITCH_ID] if other != node_id]
    for link in LINKS:
        lines += [f"link set eth{link} up", f"addr add {link_address(link, node_id)}/24 dev eth{link}"]
        lines += [_neighbour(link, other, f"eth{link}") for other in others]
    return "\n".join(lines) + "\n"


def _neighbour(link: int, node_id: int, device: str) -> str:
    return f"neigh replace {link_address(link, node_id)} lladdr {mac(link, node_id)} nud permanent dev {device}"


def partition_ruleset(groups: Sequence[Sequence[NodeSpec]]) -> str:
    """Return the ``nft -f`` ruleset that drops all traffic between the groups. Without groups, it drops nothing.

    The ruleset filters only frames that are forwarded between ports, so every node stays reachable from the
    workstation.
    """
    pairs = [
        f"{port(left, link)} . {port(right, link)}"
        for number, group in enumerate(groups)
        for other in [*groups[:number], *groups[number + 1 :]]
        for left in group
        for right in other
        for link in LINKS
    ]
    lines = [f"table bridge {TABLE}", f"delete table bridge {TABLE}"]
    if pairs:
        lines += [
            f"table bridge {TABLE} {{",
            "  set apart {",
            "    type ifname . ifname",
            f"    elements = {{ {', '.join(pairs)} }}",
            "  }",
            "  chain forward {",
            "    type filter hook forward priority 0; policy accept;",
            "    iifname . oifname @apart drop",
            "  }",
            "}",
        ]
    return "\n".join(lines) + "\n"
