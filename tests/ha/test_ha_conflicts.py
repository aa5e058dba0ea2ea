"""Rules that cannot be followed: the cases in which Proxmox VE's manager drops a rule without a word."""

from __future__ import annotations

import pytest

from pvefleet.cluster.ha_report import NodePriority, RuleKind
from pvefleet.ha.rule_conflicts import Constraint, find_rule_conflicts

NODES = ("n1", "n2", "n3")


def on_nodes(name: str, guests: str, nodes: str, *, disabled: bool = False, away: bool = False) -> Constraint:
    named = [one.partition(":") for one in nodes.split()]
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


def among(name: str, guests: str, *, together: bool) -> Constraint:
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
    return among(name, guests, together=True)


def apart(name: str, guests: str) -> Constraint:
    return among(name, guests, together=False)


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
        # c-d links both, and goes to a-c alone.
        ([together("t", "a c"), together("u", "b d"), together("v", "c d"), apart("s", "b c")], set()),
        ([together("t", "a c"), together("u", "b d"), together("v", "c d"), apart("s", "a d")], {"t", "v", "s"}),
        ([away("n", "a b", "n1"), apart("s", "a b")], set()),
        ([away("n", "a b", "n1 n2"), apart("s", "a b")], {"n", "s"}),
        ([away("n", "a", "n1 n2 n3")], {"n"}),
        ([away("n", "a", "n1:2 n2")], {"n"}),
    ],
)
def test_what_is_dropped_in_a_cluster_of_three_nodes(rules: list[Constraint], dropped: set[str]) -> None:
    assert {name for _, name in find_rule_conflicts(rules, NODES)} == dropped


def test_a_cluster_of_unknown_size_drops_no_rule_for_its_size() -> None:
    assert find_rule_conflicts([apart("s", "a b c d e f g h")], None) == {}


def test_every_reason_names_the_other_side() -> None:
    found = find_rule_conflicts([together("t", "a b"), apart("s", "a b"), on_nodes("n", "a", "n1:2 n2:1")], NODES)

    reasons = {name: " ".join(why) for (_, name), why in found.items()}
    assert "rule s separates resources" in reasons["t"]
    assert "kept together by t" in reasons["s"]
    assert "is also in resource affinity rule t" in reasons["n"]


def test_a_rule_that_falls_through_others_names_them() -> None:
    rules = [together("web-with-cache", "a b"), together("cache-with-db", "b c"), apart("web-apart-from-db", "a c")]

    found = find_rule_conflicts(rules, NODES)

    assert {name: why for (_, name), why in found.items()} == {
        "web-with-cache": (
            "rule web-apart-from-db separates resources that are kept together by web-with-cache and cache-with-db",
        ),
        "cache-with-db": (
            "rule web-apart-from-db separates resources that are kept together by cache-with-db and web-with-cache",
        ),
        "web-apart-from-db": ("the rule separates resources that are kept together by web-with-cache, cache-with-db",),
    }


def test_a_group_and_a_rule_of_the_same_name_are_two_things() -> None:
    from dataclasses import replace

    group = replace(on_nodes("x", "a", "n1"), kind=RuleKind.GROUP)

    assert set(find_rule_conflicts([group, on_nodes("x", "a", "n2")], NODES)) == {
        (RuleKind.GROUP, "x"),
        (RuleKind.NODE_AFFINITY, "x"),
    }
