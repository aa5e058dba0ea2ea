"""From a machine's host name to what Proxmox VE calls it, and whether two names may be one machine's."""

from __future__ import annotations

import pytest

from pvefleet.core.node_name import node_name, same_host, unknown_node_hint


@pytest.mark.parametrize(
    ("host_name", "name"),
    [("pve03", "pve03"), ("pve03.lab.test", "pve03"), ("PVE03.Lab.Test", "PVE03"), ("pve-3.", "pve-3")],
)
def test_a_node_is_called_what_stands_before_the_first_dot(host_name: str, name: str) -> None:
    assert node_name(host_name) == name


@pytest.mark.parametrize(
    ("one", "other", "may_be"),
    [
        ("pve03", "PVE03", True),
        ("pve03", "pve03.lab.test", True),
        ("pve03.LAB.test", "PVE03.lab.test", True),
        ("pve03.lab.test", "pve03.example.net", False),
        ("pve03", "pve030", False),
        ("pve03.lab", "pve03.lab.test", False),
    ],
)
def test_capitals_never_tell_machines_apart_and_a_domain_only_does_where_both_have_one(
    one: str, other: str, may_be: bool
) -> None:
    assert (same_host(one, other), same_host(other, one)) == (may_be, may_be)


@pytest.mark.parametrize("typed", ["pve2", "PVE-02", "pev02", "pv02", "pvee002"])
def test_a_slip_of_the_keys_is_answered_with_its_node(typed: str) -> None:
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
def test_what_may_be_another_nodes_name_is_answered_with_all(typed: str, known: list[str]) -> None:
    assert unknown_node_hint(typed, known) == f"known names: {', '.join(known)}"
