"""Findings about addresses, bridges and bonds, and the reports on a node that is itself isolated."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.core.advice import fix_text
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.errors import UnreachableReason
from pvefleet.core.evidence_level import Level
from pvefleet.facts.host import network
from pvefleet.facts.host.firewall import FIREWALL
from pvefleet.facts.host.network import NETWORK
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.guests.list_command import list_guests
from pvefleet.features.ha.status_command import ha_status
from pvefleet.features.replication.report_command import replication_status
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.status.check import check_report
from pvefleet.features.status.command import cluster_status
from pvefleet.features.status.report import NodeState, StatusReport
from pvefleet.model.advice.last_line import last_line
from pvefleet.model.evidence.checks import evaluate_evidence
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.host_network import (
    BRIDGED,
    DOWN,
    FAULTS,
    NO_CARRIER,
    cut_off_by_firewall,
    link,
    network_findings,
    rename_nics,
    set_network,
    usual_links,
)
from tests.support.in_memory.world import World
from tests.support.scenarios.evidence_checks import evidence_of_no_response

BOND = "auto vmbr1\niface vmbr1 inet manual\nbridge-ports bond0.20\niface bond0 inet manual\nbond-slaves eno3 eno4\n"
OVS = (
    "auto vmbr1\niface vmbr1\novs_type OVSBridge\novs_ports bond0 vlan5\niface bond0\novs_type OVSBond\n"
    "ovs_bonds eno3 eno4\nauto vlan5\niface vlan5 inet static\naddress 10.5.0.1/24\novs_type OVSIntPort\n"
    "ovs_bridge vmbr1\n"
)


def bond_links(**flags: tuple[str, ...]) -> list[dict[str, object]]:
    ports = [
        link(name, master="bond0", **({"flags": flags[name]} if name in flags else {})) for name in ("eno3", "eno4")
    ]
    vlan = link("bond0.20", kind="vlan", master="vmbr1", link="bond0")
    return [link("vmbr1", kind="bridge"), vlan, link("bond0", kind="bond"), *ports]


def on_console(world: World) -> World:
    for name in ("pve02", "pve03"):
        world[name].unreachable = UnreachableReason.TIMEOUT
    return world


def status_of(world: World) -> StatusReport:
    """Return ``cluster.status`` with its follow-up polls."""
    return cluster_status(fleet_of(world))


@pytest.mark.parametrize("code", FAULTS)
def test_each_network_fault_gives_exactly_one_finding(code: str) -> None:
    world = World()
    FAULTS[code](world)

    assert [(finding.code, finding.subject) for finding in network_findings(world)] == [(code, "pve01")]


@pytest.mark.parametrize(
    ("config", "links"),
    [
        (
            "auto vmbr1\niface vmbr1\naddress 10.9.0.1/24\nbridge-ports none\n",
            [link("vmbr1", "10.9.0.1", kind="bridge")],
        ),
        ("iface eno3 inet manual\nauto eno4\niface eno4 inet manual\n", [link("eno3", flags=DOWN)]),
        (
            "auto vmbr1\niface vmbr1\nbridge-ports enp3s0\n",
            [link("vmbr1", kind="bridge"), link("nic3", master="vmbr1", altnames=["enp3s0"])],
        ),
        (
            "auto vmbr1\niface vmbr1\nbridge-ports eno3\n",
            [link("vmbr1", kind="bridge"), link("eno3", master="vmbr1", flags=NO_CARRIER)],
        ),
        ("allow-hotplug usb0\niface usb0 inet static\naddress 10.9.0.1/24\n", []),
        (BOND, bond_links()),
        (
            OVS,
            [
                link("vmbr1", kind="openvswitch", flags=DOWN),
                link("vlan5", "10.5.0.1", kind="openvswitch"),
                *(link(name, master="ovs-system") for name in ("eno3", "eno4")),
            ],
        ),
    ],
    ids=["no ports", "unused NICs", "altname", "spare bridge", "hotplug", "VLAN on a bond", "OVS"],
)
def test_an_ordinary_network_has_no_finding(config: str, links: list[dict[str, object]]) -> None:
    world = World()
    set_network(world, BRIDGED + config, *usual_links(), *links)

    assert network_findings(world) == []


@pytest.mark.parametrize(("failed", "code"), [(["eno3"], "NET-W-0005"), (["eno3", "eno4"], "NET-E-0004")])
def test_a_failed_bond_port_names_the_guests_above_the_bond(failed: list[str], code: str) -> None:
    world = World()
    for vmid, bridge in ((100, "vmbr0"), (101, "vmbr1")):
        world.vm(vmid, "pve01", f"net0: virtio=BC:24:11:00:00:01,bridge={bridge}\n", status="running")
    set_network(world, BRIDGED + BOND, *usual_links(), *bond_links(**dict.fromkeys(failed, NO_CARRIER)))

    (finding,) = network_findings(world)

    assert (finding.code, finding.affected) == (code, ("101",))
    assert "eno3 (port of bond0) has no carrier" in finding.evidence


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "runbook"), [(rename_nics, "no-network"), (cut_off_by_firewall, "firewall-lockout")])
def test_status_on_an_isolated_node_does_not_report_its_peers_as_down(fault, runbook: str) -> None:
    world = on_console(World())
    fault(world)

    report = status_of(world)

    assert report.findings[0].message.startswith("pve01 is cut off from the cluster")
    assert [finding.code for finding in report.findings[1:]] == ["QUO-E-0001", "NOD-W-0010", "NOD-W-0010"]
    assert all(runbook in finding.commands[-1] for finding in report.findings)
    assert [row.state for row in report.nodes[1:]] == [NodeState.NOT_SEEN] * 2
    assert [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits] == [runbook]


@pytest.mark.parametrize(
    "report",
    [
        ha_status,
        lambda fleet: list_guests(fleet, "@all"),
        lambda fleet: replication_status(fleet, "@all", problems=False),
    ],
)
def test_ha_guest_and_replication_reports_on_an_isolated_node_do_not_report_peers_as_down(report) -> None:
    world = on_console(World())
    rename_nics(world)

    findings = [finding for finding in report(fleet_of(world)).findings if finding.code.startswith("NOD")]

    assert [finding.code for finding in findings] == ["NOD-W-0010"] * 2
    assert all("no-network" in finding.commands[-1] for finding in findings)


def test_the_cause_of_an_isolation_is_kept_when_other_areas_are_selected() -> None:
    world = on_console(World())
    rename_nics(world)

    assert check_report(world.facts(NETWORK, FIREWALL), only=["QUO"]).findings[0].code == "NET-E-0001"


def test_a_direct_cable_without_carrier_does_not_hide_dead_peers() -> None:
    world = World()
    world.kill("pve02")
    world.kill("pve03")
    set_network(world, BRIDGED, *usual_links(NO_CARRIER, NO_CARRIER), link("eno3", "192.0.2.1"))

    codes = [finding.code for finding in status_of(world).findings]

    assert codes == ["QUO-E-0001", "NOD-E-0001", "NOD-E-0001"]


def test_status_advises_using_a_console_if_all_nodes_time_out() -> None:
    world = on_console(World())
    world["pve01"].unreachable = UnreachableReason.TIMEOUT

    assert "console" in fix_text(last_line(status_of(world).findings))


def test_advice_for_an_unresponsive_node_that_is_powered_on_is_to_use_its_console() -> None:
    proof = evaluate_evidence(evidence_of_no_response(power=(PowerReading(1.0, Power.ON, "PowerState On"),)), Level.E4)

    assert "console" in fix_text(last_line(proof.findings))
    assert fix_problem(proof.findings[0]) == ""


def test_hotplug_and_ovs_interfaces_are_brought_up_at_boot() -> None:
    world = World()
    set_network(world, "allow-hotplug eno1\niface eno1 inet dhcp\nallow-ovs vmbr0\niface vmbr0\n", *usual_links())

    assert world.facts(NETWORK).nodes[0][NETWORK].files.value.current.auto == ("eno1", "vmbr0")


def test_network_config_source_follows_includes_and_omits_secrets(tmp_path: Path) -> None:
    (tmp_path / "interfaces.d").mkdir()
    (tmp_path / "interfaces").write_text("source interfaces.d/*\nsource interfaces\n")
    (tmp_path / "interfaces.new").write_text((tmp_path / "interfaces").read_text())
    (tmp_path / "interfaces.d/sdn").write_text("auto v1\niface v1\n\twpa-psk secret\n\tbridge_ports \\\n eno1.10")
    script = network.SOURCES[1].shell.replace("/etc/network", str(tmp_path))

    output = subprocess.run(["sh", "-c", script], capture_output=True, check=True).stdout
    files = network.parse_network(Answers({"network-config": Answer(0, output, b"")}, 0, 0)).files.value

    assert b"secret" not in output
    assert (files.current.nics(*files.current.auto), files.pending) == (("eno1",), None)


OVS_PORT = "auto eno3\niface eno3\novs_type OVSPort\nauto vmbr1\niface vmbr1\naddress 10.9.0.1/24\novs_ports eno3\n"
BOND_MASTER = "".join(f"auto {name}\niface {name}\nbond-master bond0\n" for name in ("eno3", "eno4"))


@pytest.mark.parametrize(
    ("config", "links", "code"),
    [
        (OVS_PORT, [link("vmbr1", "10.9.0.1", kind="openvswitch"), link("eno3", master="ovs-system")], "NET-E-0004"),
        (
            f"{BOND_MASTER}auto bond0\niface bond0\naddress 10.9.0.1/24\n",
            [link("bond0", "10.9.0.1", kind="bond"), link("eno4", master="bond0"), link("eno3", master="bond0")],
            "NET-W-0005",
        ),
    ],
    ids=["OVSPort", "bond-master"],
)
def test_a_missing_port_with_its_own_stanza_is_reported(config: str, links: list[dict[str, object]], code: str) -> None:
    healthy, faulty = World(), World()
    set_network(healthy, BRIDGED + config, *usual_links(), *links)
    set_network(faulty, BRIDGED + config, *usual_links(), *links[:-1])
    (finding,) = network_findings(faulty)

    assert network_findings(healthy) == []
    assert (finding.code, finding.message.rpartition(": ")[2]) == (code, "eno3 does not exist")


def test_a_bond_port_with_a_carrier_must_also_pass_the_bonds_monitor() -> None:
    world, links = World(), bond_links()
    for port, status in zip(links[-2:], ("UP", "DOWN"), strict=True):
        port["linkinfo"] = {"info_slave_kind": "bond", "info_slave_data": {"state": "BACKUP", "mii_status": status}}
    config = BOND.replace("inet manual", "inet dhcp", 1)
    set_network(world, BRIDGED + config, *usual_links(), *links)
    (finding,) = network_findings(world)

    assert finding.code == "NET-W-0005"
    assert finding.evidence[0] == "eno4 (port of bond0) fails the bond's link check: MII status DOWN"
