"""Resolve the node names and groups that an operator has typed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pvefleet.core.errors import UsageError
from pvefleet.core.formatting import suggest_similar
from pvefleet.core.inventory import Inventory, NodeEntry, matching_nodes
from pvefleet.core.node_name import unknown_node_hint


def select_nodes(inventory: Inventory, names: Sequence[str], *, guess: bool = True) -> tuple[NodeEntry, ...]:
    """Return the nodes that *names* refer to, in the order given and without duplicates.

    Args:
        names: node names as accepted by :func:`~pvefleet.core.inventory.matching_nodes`, and ``@group``. Surrounding
            whitespace and empty names are ignored.
        guess: suggest a similar name for an unknown name. This must be False for a command that could take a node down.

    Raises:
        UsageError: a name is unknown or ambiguous, or all the given names are empty.
    """
    nodes = {node.name: node for node in inventory.nodes}
    groups = dict(inventory.groups)
    wanted: dict[str, NodeEntry] = {}
    for name in (given.strip() for given in names):
        if name.startswith("@"):
            if name[1:] not in groups:
                hint = name_hint(name[1:], groups, "@", guess=guess)
                raise UsageError(f"group {name} is not defined in {inventory.path}", hint=hint)
            wanted.update((member, nodes[member]) for member in groups[name[1:]])
        elif name:
            found = matching_nodes(name, inventory.nodes)
            if len(found) > 1:
                choices = " or ".join(node.name for node in found)
                raise UsageError(f"{name} matches {len(found)} nodes in {inventory.path}", hint=f"specify {choices}")
            if not found:
                hint = _unknown_node_hint(name, nodes, groups, guess=guess)
                raise UsageError(f"node {name!r} is not defined in {inventory.path}", hint=hint)
            wanted[found[0].name] = found[0]
    if names and not wanted:
        raise UsageError("no node was specified", hint=f"known nodes: {', '.join(nodes)}")
    return tuple(wanted.values())


def _unknown_node_hint(name: str, nodes: Iterable[str], groups: Iterable[str], *, guess: bool) -> str:
    if name in groups:
        return f"{name} is a cluster or a group: use @{name}"
    if "@" in name or ":" in name:
        return "use a node name from hosts.toml; the user, address and port are configured in that file"
    return name_hint(name, nodes, "", guess=guess)


def name_hint(name: str, known: Iterable[str], prefix: str, *, guess: bool = True) -> str:
    """Return the hint for a *name* that is not one of the *known* nodes or groups."""
    names = [prefix + other for other in known]
    if not names:
        return "hosts.toml does not define any"
    nearest = suggest_similar(prefix + name, names) if guess else ""
    return unknown_node_hint(prefix + name, names, otherwise=nearest)
