"""A firewall is reported only where a block is certain. The order of the rules is that of pve-firewall 6.0."""

from __future__ import annotations

import pytest

from tests.support.host_network import BRIDGED, ENABLED, link, network_findings, set_firewall, set_network, usual_links
from tests.support.in_memory.world import World

DROP_SSH = "[RULES]\nIN SSH(DROP)\n"


def messages(cluster: str, host: str = "", **options: str) -> list[str]:
    world = World()
    set_firewall(world, cluster, host, **options)
    return [finding.message.removeprefix("the firewall of pve01 ") for finding in network_findings(world)]


@pytest.mark.parametrize(
    ("cluster", "host"),
    [
        (ENABLED, ""),
        (DROP_SSH, ""),
        (ENABLED + DROP_SSH, "[OPTIONS]\nenable: 0\n"),
        (ENABLED + DROP_SSH, "[RULES]\nIN ACCEPT -p tcp -dport ssh\n"),
        (ENABLED + "[RULES]\n|IN SSH(DROP)\nIN Web(DROP)\nIN DROP -dport 22\nIN DROP -source nosuchalias\n", ""),
        (ENABLED + "[RULES]\nIN DROP -p tcp -sport 1000\nIN DROP -source 10.77.0.5/24\n", ""),
        (ENABLED + "[RULES]\nIN ACCEPT -source +sdn/vnet0-all\nIN DROP\n", ""),
        (ENABLED + "[RULES]\nGROUP admin\nIN DROP\n[group admin]\nIN ACCEPT -p tcp -source 10.77.0.0/24\n", ""),
        (ENABLED + "[IPSET blacklist]\n10.0.0.0/8\n!10.77.0.0/16\n!10.78.0.0/16\n", ""),
    ],
)
def test_a_firewall_that_may_allow_access_has_no_finding(cluster: str, host: str) -> None:
    assert messages(cluster, host) == []


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ("[RULES]\nIN DROP -p tcp -dport 22,8006 # x\n", "blocks SSH and the web interface for all hosts"),
        ("[RULES]\nIN SSH(REJECT)\nIN SSH(ACCEPT)\n", "blocks SSH for all hosts"),
        (
            "[RULES]\nIN SSH(ACCEPT) -source 10.77.0.1-10.77.0.3\nIN SSH(DROP)\n",
            "blocks SSH for all hosts outside the cluster",
        ),
        ("[RULES]\nIN SSH(ACCEPT) -source 10.77.0.200\nIN SSH(DROP)\n", "blocks SSH for pve02, pve03"),
        ("[IPSET blacklist]\n10.77.0.200\n", "blocks SSH for this workstation (10.77.0.200)"),
        ("policy_out: DROP\n", "blocks corosync link 1 (UDP port 5406) for pve02, pve03"),
    ],
)
def test_firewall_finding_names_the_blocked_service_and_hosts(rules: str, message: str) -> None:
    assert messages(ENABLED + rules) == [message]


def test_the_nftables_firewall_accepts_management_before_any_rule() -> None:
    assert messages(ENABLED + "[RULES]\nIN DROP\n", "[OPTIONS]\nnftables: 1\n", services="active active") == []


def test_a_node_that_is_administered_through_a_vpn_is_not_locked_out() -> None:
    world = World()
    set_firewall(world, f"{ENABLED}[ALIASES]\nlocal_network 10.77.0.1\n", client="")
    set_network(world, BRIDGED, *usual_links(), link("tailscale0", "100.64.0.1", kind="tun"))

    assert "NET-E-0007" not in [finding.code for finding in network_findings(world)]


def test_firewall_lockout_finding_quotes_the_rule_and_the_time_of_the_change() -> None:
    world = World()
    set_firewall(world, ENABLED + DROP_SSH, client="")

    (finding,) = network_findings(world)

    assert finding.evidence == (
        "/etc/pve/firewall/cluster.fw line 4: IN SSH(DROP)",
        "/etc/pve/firewall/cluster.fw enables the firewall, and was changed 3m ago",
    )
    assert finding.commands[0] == "pve-firewall stop"
