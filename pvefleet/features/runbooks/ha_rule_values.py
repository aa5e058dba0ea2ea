"""HA rules and groups as runbook templates see them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.model.ha.state import HaModel

_Command = tuple[str, ...]
_Priorities = Sequence[tuple[str, int | None]]


@dataclass(frozen=True, slots=True)
class HaRuleValue:
    """A node affinity rule or a group that places guests on a node. It renders as its name.

    Attributes:
        suspend: the native command that keeps the rule from moving guests to the node.
        restore: the native command that reverts *suspend*.
    """

    name: str
    suspend: _Command
    restore: _Command

    def __str__(self) -> str:
        return self.name


def rules_using_node(ha: HaModel, node: str, pve_names: Mapping[str, str]) -> Iterator[HaRuleValue]:
    """Yield the rules and groups that can move guests to *node*. A node list cannot be empty, so it keeps one node."""

    def option(nodes: _Priorities, without: str = "") -> _Command:
        names = ((pve_names.get(name, name), priority) for name, priority in nodes if name != without)
        return ("--nodes", ",".join(name if priority is None else f"{name}:{priority}" for name, priority in names))

    def value(name: str, command: _Command, nodes: _Priorities, off: _Command, on: _Command) -> HaRuleValue:
        suspend, restore = (option(nodes, node), option(nodes)) if len(nodes) > 1 else (off, on)
        return HaRuleValue(name, (*command, *suspend), (*command, *restore))

    for group in ha.groups.or_else({}).values():
        if node in dict(group.nodes) and (len(group.nodes) > 1 or not group.nofailback):
            command = ("ha-manager", "groupset", group.name)
            yield value(group.name, command, group.nodes, ("--nofailback", "1"), ("--nofailback", "0"))
    for rule in ha.rules.or_else(()):
        if node in dict(rule.nodes) and not rule.disabled and rule.affinity != "negative":
            # Proxmox VE ignores --disable 0.
            set_rule = ("ha-manager", "rules", "set", "node-affinity", rule.id, *ha.resources_option(rule.id))
            yield value(rule.id, set_rule, rule.nodes, ("--disable", "1"), ("--delete", "disable"))
