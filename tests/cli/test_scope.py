"""Tests for selecting the cluster and the nodes of a command. An ambiguous selection exits with code 2."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.cli.scope import Targets, choose_targets, with_unlisted_nodes
from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.inventory import ClusterEntry, Endpoint, Inventory, NodeEntry
from pvefleet.transport.node_selection import select_nodes


def cluster(name: str, *nodes: str, default: bool = False) -> ClusterEntry:
    entries = tuple(NodeEntry(node, node, name, Endpoint("192.0.2.1", 22)) for node in nodes)
    return ClusterEntry(name, default, entries)


def inventory(*clusters: ClusterEntry) -> Inventory:
    groups = tuple((entry.name, tuple(node.name for node in entry.nodes)) for entry in clusters)
    return Inventory(Path("hosts.toml"), clusters, groups, (), Path("known_hosts"))


ONE_CLUSTER = inventory(cluster("lab", "pve01", "pve02"))
TWO_CLUSTERS = inventory(cluster("prod", "p1", "p2", default=True), cluster("test", "t1"))
NO_DEFAULT = inventory(cluster("prod", "p1"), cluster("test", "t1"))


def select_targets(inv: Inventory, hosts: str | None, targets: Targets = Targets.ANY) -> tuple[str, list[str]]:
    selected, entries = choose_targets(inv, hosts, targets, "cluster.join", select_nodes)
    return selected.name, [entry.name for entry in entries]


def test_command_without_node_names_targets_the_only_or_the_default_cluster() -> None:
    assert select_targets(ONE_CLUSTER, None) == ("lab", ["pve01", "pve02"])
    assert select_targets(TWO_CLUSTERS, None) == ("prod", ["p1", "p2"])


def test_node_names_select_their_cluster_and_keep_their_order() -> None:
    assert select_targets(TWO_CLUSTERS, "t1") == ("test", ["t1"])
    assert select_targets(TWO_CLUSTERS, "p2, p1") == ("prod", ["p2", "p1"])
    assert select_targets(TWO_CLUSTERS, "@prod") == ("prod", ["p1", "p2"])


@pytest.mark.parametrize(
    ("inv", "hosts", "targets", "message"),
    [
        (NO_DEFAULT, None, Targets.ANY, "none is marked default"),
        (TWO_CLUSTERS, "p1,t1", Targets.ANY, "2 clusters"),
        (TWO_CLUSTERS, "p1,p2", Targets.ONE, "exactly one node"),
        (TWO_CLUSTERS, None, Targets.ONE, "exactly one node"),
        (TWO_CLUSTERS, None, Targets.NAMED, "-H"),
        (TWO_CLUSTERS, "", Targets.ANY, "-H"),
        (TWO_CLUSTERS, "p3", Targets.ANY, "p3"),
    ],
)
def test_ambiguous_or_invalid_node_selection_is_a_usage_error(
    inv: Inventory, hosts: str | None, targets: Targets, message: str
) -> None:
    with pytest.raises(UsageError) as caught:
        select_targets(inv, hosts, targets)

    assert message in caught.value.message
    assert caught.value.exit_code is ExitCode.USAGE


def test_node_missing_from_hosts_toml_is_assigned_to_the_named_or_default_cluster() -> None:
    inv, unlisted = with_unlisted_nodes(TWO_CLUSTERS, "p1, p9")
    assert unlisted == ("p9",)
    assert select_targets(inv, "p1, p9") == ("prod", ["p1", "p9"])
    assert with_unlisted_nodes(TWO_CLUSTERS, "p1,@prod") == (TWO_CLUSTERS, ())
    assert with_unlisted_nodes(TWO_CLUSTERS, "root@p9,prod,,p9:22") == (TWO_CLUSTERS, ()), (
        "invalid node names are not added"
    )

    inv, unlisted = with_unlisted_nodes(TWO_CLUSTERS, "t9")
    assert (unlisted, select_targets(inv, "t9")) == (("t9",), ("prod", ["t9"])), (
        "the node is added to the default cluster"
    )
    with pytest.raises(UsageError, match="none is marked default"):
        with_unlisted_nodes(NO_DEFAULT, "p9")
