"""Tests for deriving a node name from a host name, comparing host names, and suggesting a name after a typo."""

from __future__ import annotations

import pytest

from pvefleet.core.node_name import node_name, same_host, unknown_node_hint


@pytest.mark.parametrize(
    ("host_name", "name"),
    [("pve03", "pve03"), ("pve03.lab.test", "pve03"), ("PVE03.Lab.Test", "PVE03"), ("pve-3.", "pve-3")],
)
def test_node_name_is_the_host_name_up_to_the_first_dot(host_name: str, name: str) -> None:
    assert node_name(host_name) == name


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("pve03", "PVE03", True),
        ("pve03", "pve03.lab.test", True),
        ("pve03.LAB.test", "PVE03.lab.test", True),
        ("pve03.lab.test", "pve03.example.net", False),
        ("pve03", "pve030", False),
        ("pve03.lab", "pve03.lab.test", False),
    ],
)
def test_same_host_ignores_case_and_compares_domains_only_if_both_names_have_one(
    first: str, second: str, expected: bool
) -> None:
    assert (same_host(first, second), same_host(second, first)) == (expected, expected)


@pytest.mark.parametrize("typed", ["pve2", "PVE-02", "pev02", "pv02", "pvee002"])
def test_hint_for_a_mistyped_node_name_suggests_the_intended_node(typed: str) -> None:
    assert unknown_node_hint(typed, ["pve01", "pve02", "pve20"]) == "did you mean pve02?"


@pytest.mark.parametrize(
    ("typed", "known"),
    [
        ("pve04", ["pve01", "pve03"]),
        ("pve", ["pve01"]),
        ("pve12", ["pve21"]),
        ("pbs02", ["pve02"]),
        ("node-c", ["node-a", "node-b"]),
        ("rack1", ["racka1", "rackb1"]),
    ],
)
def test_hint_lists_all_known_nodes_if_an_unknown_name_is_not_a_clear_typo(typed: str, known: list[str]) -> None:
    assert unknown_node_hint(typed, known) == f"known names: {', '.join(known)}"
