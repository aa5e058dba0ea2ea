"""Tests for HA rule conflicts: the cases in which the Proxmox VE CRM silently drops a rule."""

from __future__ import annotations

import pytest

from pvefleet.model.ha.rule_conflicts import Constraint, find_rule_conflicts
from pvefleet.model.ha.rule_kinds import NodePriority, RuleKind

NODES = ("n1", "n2", "n3")


def on_nodes(name: str, guests: str, nodes: str, *, disabled: bool = False, away: bool = False) -> Constraint:
    named = [entry.partition(":") for entry in nodes.split()]
    priorities = tuple(NodePriority(node, int(priority or 0)) for node, _, priority in named)
    return Constraint(
        name,
        RuleKind.NODE_AFFINITY,
        "node-affinity",
        tuple(guests.split()),
        priorities,
        strict=False,
        positive=not away,
        affinity="negative" if away else None,
        disabled=disabled,
        failback=None,
        comment="",
    )


def away(name: str, guests: str, nodes: str) -> Constraint:
    return on_nodes(name, guests, nodes, away=True)


def resource_affinity(name: str, guests: str, *, together: bool) -> Constraint:
    return Constraint(
        name,
        RuleKind.RESOURCE_AFFINITY,
        "resource-affinity",
        tuple(guests.split()),
        (),
        strict=True,
        positive=together,
        affinity="positive" if together else "negative",
        disabled=False,
        failback=None,
        comment="",
    )


def together(name: str, guests: str) -> Constraint:
    return resource_affinity(name, guests, together=True)


def apart(name: str, guests: str) -> Constraint:
    return resource_affinity(name, guests, together=False)


@pytest.mark.parametrize(
    ("rules", "dropped"),
    [
        ([on_nodes("n", "a b", "n1:2 n2:1")], set()),
        ([on_nodes("n", "a b", "n1"), on_nodes("m", "c", "n2")], set()),
        ([on_nodes("n", "a b", "n1"), on_nodes("m", "b c", "n2")], {"n", "m"}),
        ([on_nodes("n", "a b", "n1"), on_nodes("m", "b c", "n2", disabled=True)], set()),
        ([together("t", "a")], {"t"}),
        ([apart("s", "a a")], {"s"}),
        ([apart("s", "a b c")], set()),
        ([apart("s", "a b c d")], {"s"}),
        ([together("t", "a b c d")], set()),
        ([together("t", "a b"), apart("s", "a b")], {"t", "s"}),
        ([together("t", "a b"), apart("s", "a c")], set()),
        ([on_nodes("n", "a", "n1:2 n2:1"), together("t", "a b")], {"n", "t"}),
        ([on_nodes("n", "a", "n1:2 n2:2"), together("t", "a b")], set()),
        ([on_nodes("n", "a", "n1:2 n2"), apart("s", "a b")], {"n", "s"}),
        ([on_nodes("n", "a", "n1"), on_nodes("m", "b", "n2"), together("t", "a b")], {"n", "m", "t"}),
        (
            [on_nodes("n", "a", "n1"), on_nodes("m", "c", "n2"), together("t", "a b"), together("u", "b c")],
            {"n", "m", "t", "u"},
        ),
        ([on_nodes("n", "a", "n1"), together("t", "a b"), together("u", "c d")], set()),
        ([on_nodes("n", "a b", "n1"), apart("s", "a b")], {"n", "s"}),
        ([on_nodes("n", "a b", "n1 n2"), apart("s", "a b c")], set()),
        ([on_nodes("n", "a", "n1"), on_nodes("m", "b", "n1"), apart("s", "a b")], {"n", "m", "s"}),
        ([on_nodes("n", "a", "n1"), on_nodes("m", "b", "n2"), apart("s", "a b")], set()),
        ([together("t", "a b"), together("u", "b c"), apart("s", "a c")], {"t", "u", "s"}),
        ([together("t", "a b"), together("u", "b c"), apart("s", "a d")], set()),
        # The rule for c and d overlaps both earlier rules, but is merged only into the rule for a and c.
        ([together("t", "a c"), together("u", "b d"), together("v", "c d"), apart("s", "b c")], set()),
        ([together("t", "a c"), together("u", "b d"), together("v", "c d"), apart("s", "a d")], {"t", "v", "s"}),
        ([away("n", "a b", "n1"), apart("s", "a b")], set()),
        ([away("n", "a b", "n1 n2"), apart("s", "a b")], {"n", "s"}),
        ([away("n", "a", "n1 n2 n3")], {"n"}),
        ([away("n", "a", "n1:2 n2")], {"n"}),
    ],
)
def test_conflict_detection_finds_the_ha_rules_that_the_crm_drops_in_a_three_node_cluster(
    rules: list[Constraint], dropped: set[str]
) -> None:
    assert {name for _, name in find_rule_conflicts(rules, NODES)} == dropped


def test_a_negative_affinity_rule_is_not_dropped_for_its_size_if_the_node_count_is_unknown() -> None:
    assert find_rule_conflicts([apart("s", "a b c d e f g h")], None) == {}


def test_each_ha_rule_conflict_reason_names_the_conflicting_rule() -> None:
    conflicts = find_rule_conflicts([together("t", "a b"), apart("s", "a b"), on_nodes("n", "a", "n1:2 n2:1")], NODES)

    reasons = {name: " ".join(why) for (_, name), why in conflicts.items()}
    assert "rule s separates resources" in reasons["t"]
    assert "kept together by t" in reasons["s"]
    assert "is also in resource affinity rule t" in reasons["n"]


def test_a_transitive_ha_rule_conflict_names_all_rules_involved() -> None:
    rules = [together("web-with-cache", "a b"), together("cache-with-db", "b c"), apart("web-apart-from-db", "a c")]

    conflicts = find_rule_conflicts(rules, NODES)

    assert {name: why for (_, name), why in conflicts.items()} == {
        "web-with-cache": (
            "rule web-apart-from-db separates resources that are kept together by web-with-cache and cache-with-db",
        ),
        "cache-with-db": (
            "rule web-apart-from-db separates resources that are kept together by cache-with-db and web-with-cache",
        ),
        "web-apart-from-db": ("the rule separates resources that are kept together by web-with-cache, cache-with-db",),
    }


def test_an_ha_group_and_an_ha_rule_with_the_same_name_are_separate_in_conflicts() -> None:
    from dataclasses import replace

    group = replace(on_nodes("x", "a", "n1"), kind=RuleKind.GROUP)

    assert set(find_rule_conflicts([group, on_nodes("x", "a", "n2")], NODES)) == {
        (RuleKind.GROUP, "x"),
        (RuleKind.NODE_AFFINITY, "x"),
    }
