"""Changes to corosync, and the agent."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from tests.acceptance.conformance.cluster import Node

_FIREWALL = "inet pvefleet_acceptance"


def corosync_pid(node: Node) -> str:
    return node.output("systemctl show -p MainPID --value corosync")


def add_link(pvefleet, addresses: dict[str, str]) -> None:
    pvefleet.change("cluster.add-link", "--link=1", *(f"--address={name}={ip}" for name, ip in addresses.items()))


@pytest.fixture
def second_link(cluster, pvefleet) -> Iterator[dict[str, str]]:
    """The addresses of link 1, which exists again after the test."""
    if [link for link in range(8) if cluster.configured(f"ring{link}_addr")] != [0, 1]:
        pytest.skip("needs exactly the corosync links 0 and 1")
    addresses = cluster.configured("ring1_addr")
    yield addresses
    cluster.wait_until_complete()
    for run in pvefleet.open_runs():
        pvefleet.change("run.undo", run)
    if not cluster.configured("ring1_addr"):
        add_link(pvefleet, addresses)


def test_killed_rolling_corosync_restart_resumes(cluster, pvefleet) -> None:
    before = {node: corosync_pid(node) for node in cluster.nodes}

    def restarted() -> dict[Node, str]:
        return {node: pid for node in cluster.nodes if (pid := corosync_pid(node)) not in (before[node], "0")}

    run = pvefleet.kill_change("cluster.restart-corosync", when=restarted)
    early = restarted()
    pvefleet.change("run.resume", run)

    assert restarted().keys() == before.keys()
    assert early.items() < restarted().items(), "no node is restarted twice"
    assert all(node.succeeds("corosync-quorumtool -s") for node in cluster.nodes)


def test_link_is_removed_and_added_without_a_restart(cluster, pvefleet, second_link) -> None:
    def links() -> set[int]:
        return {node.output("corosync-cfgtool -s").count("LINK ID") for node in cluster.nodes}

    pids = list(map(corosync_pid, cluster.nodes))

    pvefleet.change("cluster.remove-link", "--link=1")
    assert (links(), cluster.configured("ring1_addr")) == ({1}, {})

    add_link(pvefleet, second_link)
    assert (links(), cluster.configured("ring1_addr")) == ({2}, second_link)
    assert list(map(corosync_pid, cluster.nodes)) == pids


def test_timer_restores_a_link_that_was_still_needed(cluster, pvefleet, second_link) -> None:
    if not cluster.last.succeeds("command -v nft"):
        pytest.skip("needs nft")
    rules = "chain in { type filter hook input priority 0; udp dport 5405 drop; };"

    pvefleet.kill_change("cluster.remove-link", "--link=1", when=lambda: not cluster.configured("ring1_addr"))
    try:
        cluster.last.output("nft %s", f"table {_FIREWALL} {{ {rules} }}")
        cluster.first.wait_for_members(len(cluster.nodes) - 1)
        cluster.first.wait_for_members(len(cluster.nodes))
    finally:
        cluster.last.output("nft %s", f"delete table {_FIREWALL}")

    assert all("ring1_addr" in node.output("cat /etc/corosync/corosync.conf") for node in cluster.nodes)


def test_agent_reads_the_cluster_and_is_uninstalled(cluster, pvefleet) -> None:
    def files() -> list[str]:
        return [
            node.output("find /etc/ssh /etc/systemd /usr/local -path '*pvefleet*' | sort") for node in cluster.nodes
        ]

    if any(node.succeeds("command -v pvefleet") for node in cluster.nodes):
        pytest.skip("the agent is already installed")
    before = files()
    try:
        pvefleet.change("node.install")
        status = json.loads(cluster.last.host.run("pvefleet cluster.status --json").stdout)
        assert status["nodes_read"] == len(cluster.nodes)
        assert all("pvefleet" in node.output("systemctl list-timers") for node in cluster.nodes)
    finally:
        pvefleet.change("node.uninstall")

    assert files() == before
