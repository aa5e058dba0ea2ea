"""Test the pre-checks for QDevice setup and removal, with one fault at a time, and the status report."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pytest

from parsers.corosync_qnetd_tool import QnetdClient, QnetdCluster
from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum.qnetd import QnetdFacts, QnetdServer, QnetdSide
from pvefleet.features.membership.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.features.membership.qdevice_status import QdeviceNodeRow, QnetdRow, qdevice_report
from pvefleet.features.membership.qnetd_checks import configured_qnetd_host
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

HOST = "192.0.2.100"
SERVER = QnetdServer("witness", installed=True, runs=True)

Fault = Callable[[World, QnetdFacts], QnetdFacts]
"""A fault changes the cluster model and returns the QNetd facts that the nodes then report."""


def server_with_client(nodeid: int, name: str = "lab") -> QnetdServer:
    client = QnetdClient(nodeid, f"::ffff:10.77.0.{nodeid}:41680", 3, (1, 2), (1, 2), "ACK (ACK)")
    return replace(SERVER, clusters=(QnetdCluster(name, "Fifty-Fifty split", None, (client,)),))


def facts(count: int = 2, fault: Fault | None = None, *, device: bool = False) -> ClusterFacts:
    world = World(count)
    world.device = QDeviceModel() if device else None
    names = list(world.nodes)
    sides = tuple(QnetdSide(name, installed=True, runs=device, can_connect=True, server=SERVER) for name in names)
    qnetd = QnetdFacts(HOST, sides)
    qnetd = fault(world, qnetd) if fault else qnetd
    return replace(world.facts(), qnetd=qnetd)


def on_all(**fields: Any) -> Fault:
    """Return a fault that sets *fields* in the QNetd facts of every node."""
    return lambda _world, qnetd: replace(qnetd, sides=tuple(replace(side, **fields) for side in qnetd.sides))


def on_second(**fields: Any) -> Fault:
    """Return a fault that sets *fields* in the QNetd facts of the second node."""
    return lambda _world, qnetd: replace(
        qnetd, sides=(qnetd.sides[0], replace(qnetd.sides[1], **fields), *qnetd.sides[2:])
    )


def dies(world: World, qnetd: QnetdFacts) -> QnetdFacts:
    """Kill pve02, which then reports no QNetd facts."""
    world.kill("pve02")
    return replace(qnetd, sides=qnetd.sides[:1])


def elsewhere(world: World, qnetd: QnetdFacts) -> QnetdFacts:
    """Give the cluster a QDevice on a different server than the requested one."""
    world.device = QDeviceModel()
    return replace(qnetd, address="192.0.2.7")


def no_link_0(world: World, qnetd: QnetdFacts) -> QnetdFacts:
    """Remove the link 0 address of pve02 from corosync.conf."""
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            text = world.generate_conf(3).replace(f"    ring0_addr: 10.77.0.{2}\n", "")
            node.overrides[source] = (0, text, "")
    return qnetd


SET_UP, REMOVE, PURGE = SetUpQdevice(HOST), RemoveQdevice(HOST), RemoveQdevice(HOST, purge_host=True)

CASES = [
    ("QNT-E-0002", "pve02", SET_UP, dies),
    ("QNT-E-0002", "pve02", REMOVE, dies),
    ("QNT-E-0003", "lab", SET_UP, elsewhere),
    ("QNT-E-0004", "pve02", SET_UP, on_second(installed=False)),
    ("QNT-E-0005", HOST, SET_UP, on_all(server=None, login_error="Permission denied")),
    ("QNT-E-0005", HOST, PURGE, on_all(server=None, login_error="Permission denied")),
    ("QNT-E-0006", HOST, SET_UP, on_all(server=replace(SERVER, runs=False))),
    ("QNT-E-0007", "pve02", SET_UP, on_second(can_connect=False)),
    ("QNT-E-0008", HOST, SET_UP, on_second(is_server=True)),
    ("QNT-E-0008", HOST, SET_UP, on_second(guests=(104,))),
    ("QNT-W-0009", HOST, SET_UP, on_all(server=server_with_client(4))),
    ("QNT-E-0010", "pve02", SET_UP, no_link_0),
    ("QNT-E-0011", HOST, PURGE, on_all(server=server_with_client(1, "other"))),
    ("QNT-E-0011", HOST, PURGE, on_all(server=replace(SERVER, signed=("lab", "other")))),
    ("QNT-E-0011", HOST, PURGE, on_all(server=server_with_client(4))),
    ("QNT-W-0012", "pve02", SET_UP, on_second(leftovers=True)),
    ("QNT-W-0012", "pve02", REMOVE, on_second(runs=True)),
    ("QNT-W-0013", HOST, SET_UP, on_all(server=replace(SERVER, signed=("lab", "other")))),
]


def codes(findings: Iterable[Any]) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in findings]


@pytest.mark.parametrize(("code", "subject", "procedure", "fault"), CASES)
def test_each_qdevice_finding_appears_only_when_its_fault_is_present(
    code: str, subject: str, procedure: Any, fault: Fault
) -> None:
    assert codes(procedure.findings(facts())) == []
    assert codes(procedure.findings(facts(fault=fault))) == [(code, subject)]


def test_odd_node_count_blocks_qdevice_setup_but_not_qdevice_removal() -> None:
    assert codes(SET_UP.findings(facts(3))) == [("QNT-E-0001", "lab")]
    assert codes(REMOVE.findings(facts(3))) == []


def test_every_qnetd_finding_code_has_a_test_case() -> None:
    known = {entry.code for entry in CATALOGUE if entry.code.startswith("QNT")}
    assert known == {code for code, _, _, _ in CASES} | {"QNT-E-0001"}


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"server": replace(server_with_client(4), signed=("lab",))}, [("QNT-W-0009", HOST)]),
        ({"server": replace(SERVER, signed=("lab",)), "leftovers": True}, [("QNT-W-0012", f"pve0{n}") for n in (1, 2)]),
    ],
)
def test_qdevice_setup_does_not_warn_of_an_existing_certificate_whose_owner_is_known(
    fields: dict[str, Any], expected: list[tuple[str, str]]
) -> None:
    assert codes(SET_UP.findings(facts(fault=on_all(**fields)))) == expected


def test_missing_packages_do_not_block_qdevice_setup_with_install() -> None:
    fault = on_all(installed=False, can_connect=False, server=replace(SERVER, installed=False, runs=False))

    assert codes(replace(SET_UP, install=True).findings(facts(fault=fault))) == []


def test_qdevice_setup_ignores_a_failed_port_check_when_the_qdevice_already_works() -> None:
    assert codes(SET_UP.findings(facts(fault=on_all(can_connect=False), device=True))) == []


def test_qdevice_report_lists_state_and_vote_per_node_and_the_clusters_of_the_server() -> None:
    report = qdevice_report(facts(fault=on_all(server=server_with_client(1)), device=True))

    assert report.nodes == tuple(QdeviceNodeRow(name, "Connected", True, True) for name in ("pve01", "pve02"))
    assert report.server == QnetdRow("witness", True, ("lab",))
    assert (report.findings, report.exit_code) == ((), ExitCode.OK)


def test_configured_qnetd_host_is_found_when_pvefleet_runs_on_a_node() -> None:
    world = World(2)
    world.device = QDeviceModel()

    assert configured_qnetd_host(world.facts(here="pve01")) == HOST


def test_qdevice_report_warns_of_a_connected_node_that_gets_no_vote() -> None:
    def withhold_vote(world: World, qnetd: QnetdFacts) -> QnetdFacts:
        world.device = QDeviceModel(voteless={"pve02"})
        return qnetd

    report = qdevice_report(facts(fault=withhold_vote, device=True))

    assert [(row.node, row.state, row.votes) for row in report.nodes] == [
        ("pve01", "Connected", True),
        ("pve02", "Connected", False),
    ]
    assert codes(report.findings) == [("QDV-W-0003", "pve02")]
    assert report.exit_code is ExitCode.WARNING


def test_qdevice_report_warns_of_a_two_node_cluster_without_a_qdevice() -> None:
    report = qdevice_report(facts())

    assert (report.qdevice, report.nodes) == (None, ())
    assert codes(report.findings) == [("ARC-W-0001", "lab")]
