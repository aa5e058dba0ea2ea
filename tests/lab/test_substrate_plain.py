"""Test the validation of a lab specification and the configuration generated from it, without starting a lab."""

from __future__ import annotations

import re
import tomllib
from typing import Any, cast

import pytest

from lab.driver import run_order
from lab.errors import LabError
from lab.formation import corosync_conf
from lab.guests import sample
from lab.network import node_batch, partition_ruleset, plug_batch, switch_batch
from lab.spec import LabSpec
from lab.state import hosts_toml_text


@pytest.mark.parametrize(
    ("wrong", "reason"),
    [
        ({"nodes": 1}, "2 to 32 nodes, not 1"),
        ({"nodes": 33}, "2 to 32 nodes, not 33"),
        ({"pve": "7"}, "cannot emulate Proxmox VE 7"),
        ({"guests": -1}, "sample guests, not -1"),
        ({"token": 10}, "300 and 60000 ms, not 10"),
        ({"block": 255}, "2 to 254"),
        ({"prefix": "a.b"}, "not 'a.b'"),
        ({"prefix": ""}, "not ''"),
        ({"names": ("north", "north", "south")}, "3 different names"),
        ({"names": ("north", "rootfs", "south")}, "3 different names"),
        ({"names": ("north", "../east", "south")}, "letters, digits and dashes"),
        ({"links": 3}, "links in a lab"),
    ],
)
def test_lab_spec_rejects_an_invalid_option_and_gives_the_reason(wrong: dict[str, Any], reason: str) -> None:
    with pytest.raises(LabError, match=reason):
        LabSpec(**wrong)


def test_lab_spec_is_unchanged_after_a_json_round_trip() -> None:
    spec = LabSpec(nodes=5, pve="8", blank=True, block=90)

    assert LabSpec.from_json(spec.to_json()) == spec


def test_lab_node_name_and_addresses_derive_from_its_number_and_the_address_block() -> None:
    last = LabSpec(nodes=32, block=91).members[-1]

    assert (last.name, last.id, last.address(1), last.outside(0), last.outside(1)) == (
        "pve32",
        32,
        "10.78.0.32",
        "127.91.1.32",
        "127.92.1.32",
    )


def test_lab_network_has_permanent_neighbour_entries_with_each_ports_mac_address() -> None:
    nodes = LabSpec(nodes=32).members
    plugged = plug_batch(nodes[16], 4711, cut=[1])

    assert "peer name eth1 address 02:6c:74:01:00:11 netns 4711" in plugged
    assert "link set port17.0 master bridge0 up" in plugged
    assert "link set port17.1 master bridge1 down" in plugged
    assert "neigh replace 10.78.0.17 lladdr 02:6c:74:01:00:11 nud permanent dev eth1" in node_batch(1, 32)
    assert "neigh replace 10.78.0.17 lladdr 02:6c:74:01:00:11 nud permanent dev bridge1" in switch_batch(nodes)
    assert node_batch(1, 32).count("nud permanent") == 2 * 32
    assert "10.77.0.1 " not in node_batch(1, 32)


def test_partition_ruleset_drops_traffic_between_all_sides_in_both_directions() -> None:
    pve01, pve02, pve03 = LabSpec().members

    ruleset = partition_ruleset([[pve01], [pve02], [pve03]])

    for left, right in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)]:
        for link in (0, 1):
            assert f"port{left}.{link} . port{right}.{link}" in ruleset


def test_partition_ruleset_without_sides_only_deletes_the_nftables_table() -> None:
    assert partition_ruleset([]) == "table bridge labswitch\ndelete table bridge labswitch\n"


def test_lab_corosync_conf_lists_every_node_with_both_links_and_a_fixed_token() -> None:
    conf = corosync_conf(LabSpec(token=700))

    assert conf.count("  node {") == 3
    assert (
        "    name: pve03\n    nodeid: 3\n    quorum_votes: 1\n    ring0_addr: 10.77.0.3\n    ring1_addr: 10.78.0.3\n"
        in conf
    )
    assert "  token: 700\n  token_coefficient: 0\n" in conf
    assert conf.count("  interface {") == 2


@pytest.mark.parametrize(("nodes", "line"), [(8, ""), (16, "  join: 256\n"), (32, "  join: 512\n")])
def test_lab_corosync_conf_raises_the_join_timeout_for_large_clusters(nodes: int, line: str) -> None:
    conf = corosync_conf(LabSpec(nodes=nodes))

    assert "".join(re.findall(r"^ *join:.*\n", conf, re.MULTILINE)) == line


@pytest.mark.parametrize(("nodes", "token"), [(3, 3000), (24, 3000), (32, 4000)])
def test_lab_corosync_token_grows_with_the_node_count_unless_set_explicitly(nodes: int, token: int) -> None:
    assert f"  token: {token}\n" in corosync_conf(LabSpec(nodes=nodes))
    assert "  token: 1500\n" in corosync_conf(LabSpec(nodes=nodes, token=1500))


def test_lab_inventory_is_valid_toml_with_a_relative_known_hosts_path() -> None:
    inventory = tomllib.loads(hosts_toml_text(LabSpec()))

    assert inventory["known_hosts"] == "known_hosts"
    assert inventory["clusters"]["lab"]["default"] is True
    assert list(inventory["clusters"]["lab"]["nodes"]) == ["pve01", "pve02", "pve03"]


def test_sample_guests_start_at_vmid_100_and_mix_types_and_run_states() -> None:
    guests = sample(6)

    assert [guest.vmid for guest in guests] == [100, 101, 102, 103, 104, 105]
    assert {guest.kind for guest in guests} == {"qm", "pct"}
    assert {guest.running for guest in guests} == {True, False}
    assert len({guest.name for guest in sample(40)}) == 40


def test_lab_spec_applies_custom_node_names_cluster_name_and_link_count() -> None:
    spec = LabSpec(nodes=2, names=("north", "south"), cluster="office", links=1)

    conf, nodes = corosync_conf(spec), tomllib.loads(hosts_toml_text(spec))["clusters"]["office"]["nodes"]

    assert LabSpec.from_json(spec.to_json()) == spec
    assert re.findall(r"name: (.*)", conf) == ["north", "south", "office"]
    assert re.findall(r"ring\d_addr|linknumber: \d", conf) == ["ring0_addr", "ring0_addr", "linknumber: 0"]
    assert {name: node["links"] for name, node in nodes.items()} == {"north": ["10.77.0.1"], "south": ["10.77.0.2"]}


@pytest.mark.parametrize(
    ("words", "reason"), [(["melt"], "action melt; choose from shell"), (["cut"], "invalid arguments")]
)
def test_lab_order_with_an_unknown_action_or_invalid_arguments_is_rejected(words: list[str], reason: str) -> None:
    with pytest.raises(LabError, match=reason):
        run_order(cast("Any", None), words)
