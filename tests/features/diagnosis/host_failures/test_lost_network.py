"""A host that has lost its network, in the formats of ip and ifupdown2.

pvefleet cannot name a fault beyond the NIC, such as an unreachable gateway.
"""

from __future__ import annotations

import pytest

from tests.support.host_network import BRIDGED, DOWN, NO_CARRIER, link, network_findings, set_network, usual_links
from tests.support.in_memory.world import World


@pytest.mark.parametrize("new_name", ["enp64s0", "enp66s0"])
def test_finding_for_a_renamed_bridge_port_names_the_unused_nic(new_name: str) -> None:
    world = World()
    world.ct(100, "pve01", "net0: name=eth0,bridge=vmbr0\n", status="running")
    bridge, _, second = usual_links()
    guest_port = link("veth100i0", kind="veth", master="vmbr0")
    set_network(world, BRIDGED.replace("eno1", "enp65s0"), bridge, second, guest_port, link(new_name, flags=DOWN))

    (finding,) = network_findings(world)

    assert finding.message == "vmbr0 on pve01 has no connection to the network: enp65s0 does not exist"
    assert f"unused NIC: {new_name} (bc:24:11:00:00:01), which is down" in finding.evidence
    assert finding.affected == ("100",)


def test_bad_network_plug_is_reported_as_a_bridge_port_without_carrier() -> None:
    world = World()
    set_network(world, BRIDGED, *usual_links(NO_CARRIER))

    assert [finding.evidence[0] for finding in network_findings(world)] == ["eno1 (port of vmbr0) has no carrier"]
