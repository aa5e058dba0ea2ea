"""What speaks against setting a QDevice up or removing it: the cluster as it should be, the one thing that is wrong."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import pytest

from parsers.corosync_qnetd_tool import QnetdClient, QnetdCluster
from pvefleet.core.errors import ExitCode
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.qnetd import QnetdFacts, QnetdServer, QnetdSide
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.membership.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.membership.qdevice_status import QdeviceNodeRow, QnetdRow, qdevice_report
from pvefleet.membership.qnetd_checks import configured_qnetd_host
from tests.support.device import Device
from tests.support.world import World

HOST = "192.0.2.100"
SERVER = QnetdServer("witness", installed=True, runs=True)

Spoil = Callable[[World, QnetdFacts], QnetdFacts]
"""Changes the world, and returns what the nodes then say."""


def served(nodeid: int, name: str = "lab") -> QnetdServer:
    client = QnetdClient(nodeid, f"::ffff:10.77.0.{nodeid}:41680", 3, (1, 2), (1, 2), "ACK (ACK)")
    return replace(SERVER, clusters=(QnetdCluster(name, "Fifty-Fifty split", None, (client,)),))


def facts(count: int = 2, spoil: Spoil | None = None, *, device: bool = False) -> ClusterFacts:
    world = World(count)
    world.device = Device() if device else None
    names = list(world.nodes)
    sides = tuple(QnetdSide(name, installed=True, runs=device, can_connect=True, server=SERVER) for name in names)
    seen = QnetdFacts(HOST, sides)
    seen = spoil(world, seen) if spoil else seen
    return replace(world.facts(), qnetd=seen)


def on_all(**said: Any) -> Spoil:
    """Every node says this."""
    return lambda _world, seen: replace(seen, sides=tuple(replace(side, **said) for side in seen.sides))


def on_second(**said: Any) -> Spoil:
    """The second node says this."""
    return lambda _world, seen: replace(seen, sides=(seen.sides[0], replace(seen.sides[1], **said), *seen.sides[2:]))


def dies(world: World, seen: QnetdFacts) -> QnetdFacts:
    world.kill("pve02")
    return replace(seen, sides=seen.sides[:1])


def elsewhere(world: World, seen: QnetdFacts) -> QnetdFacts:
    world.device = Device()
    return replace(seen, address="192.0.2.7")


def no_link_0(world: World, seen: QnetdFacts) -> QnetdFacts:
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            text = world._conf(3).replace(f"    ring0_addr: 10.77.0.{2}\n", "")
            node.overrides[source] = (0, text, "")
    return seen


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
    ("QNT-W-0009", HOST, SET_UP, on_all(server=served(4))),
    ("QNT-E-0010", "pve02", SET_UP, no_link_0),
    ("QNT-E-0011", HOST, PURGE, on_all(server=served(1, "other"))),
    ("QNT-E-0011", HOST, PURGE, on_all(server=replace(SERVER, signed=("lab", "other")))),
    ("QNT-E-0011", HOST, PURGE, on_all(server=served(4))),
    ("QNT-W-0012", "pve02", SET_UP, on_second(leftovers=True)),
    ("QNT-W-0012", "pve02", REMOVE, on_second(runs=True)),
    ("QNT-W-0013", HOST, SET_UP, on_all(server=replace(SERVER, signed=("lab", "other")))),
]


def codes(found: Iterable[Any]) -> list[tuple[str, str]]:
    return [(one.code, one.subject) for one in found]


@pytest.mark.parametrize(("code", "subject", "procedure", "spoil"), CASES)
def test_a_finding_is_there_with_its_cause_and_not_without(
    code: str, subject: str, procedure: Any, spoil: Spoil
) -> None:
    assert codes(procedure.findings(facts())) == []
    assert codes(procedure.findings(facts(spoil=spoil))) == [(code, subject)]


def test_an_odd_number_of_nodes_gets_no_qdevice_and_can_lose_one() -> None:
    assert codes(SET_UP.findings(facts(3))) == [("QNT-E-0001", "lab")]
    assert codes(REMOVE.findings(facts(3))) == []


def test_every_finding_about_a_server_has_its_case() -> None:
    known = {entry.code for entry in CATALOGUE if entry.code.startswith("QNT")}
    assert known == {code for code, _, _, _ in CASES} | {"QNT-E-0001"}


@pytest.mark.parametrize(
    ("said", "found"),
    [
        ({"server": replace(served(4), signed=("lab",))}, [("QNT-W-0009", HOST)]),
        ({"server": replace(SERVER, signed=("lab",)), "leftovers": True}, [("QNT-W-0012", f"pve0{n}") for n in (1, 2)]),
    ],
)
def test_a_certificate_for_our_name_is_not_told_of_where_it_is_seen_whose_it_is(
    said: dict[str, Any], found: list[tuple[str, str]]
) -> None:
    assert codes(SET_UP.findings(facts(spoil=on_all(**said)))) == found


def test_what_can_be_installed_is_no_hindrance() -> None:
    spoil = on_all(installed=False, can_connect=False, server=replace(SERVER, installed=False, runs=False))

    assert codes(replace(SET_UP, install=True).findings(facts(spoil=spoil))) == []


def test_a_qdevice_that_works_has_nothing_against_it_whatever_its_port_says() -> None:
    assert codes(SET_UP.findings(facts(spoil=on_all(can_connect=False), device=True))) == []


def test_the_report_has_state_and_vote_of_every_node_and_whom_the_server_serves() -> None:
    report = qdevice_report(facts(spoil=on_all(server=served(1)), device=True))

    assert report.nodes == tuple(QdeviceNodeRow(name, "Connected", True, True) for name in ("pve01", "pve02"))
    assert report.server == QnetdRow("witness", True, ("lab",))
    assert (report.findings, report.exit_code) == ((), ExitCode.OK)


def test_a_node_that_looks_at_itself_finds_the_server_as_well() -> None:
    world = World(2)
    world.device = Device()

    assert configured_qnetd_host(world.facts(here="pve01")) == HOST


def test_a_daemon_that_lives_and_gets_no_vote_is_a_warning() -> None:
    def voteless(world: World, seen: QnetdFacts) -> QnetdFacts:
        world.device = Device(voteless={"pve02"})
        return seen

    report = qdevice_report(facts(spoil=voteless, device=True))

    assert [(row.node, row.state, row.votes) for row in report.nodes] == [
        ("pve01", "Connected", True),
        ("pve02", "Connected", False),
    ]
    assert codes(report.findings) == [("QDV-W-0003", "pve02")]
    assert report.exit_code is ExitCode.WARNING


def test_two_nodes_without_a_qdevice_are_told_so() -> None:
    report = qdevice_report(facts())

    assert (report.qdevice, report.nodes) == (None, ())
    assert codes(report.findings) == [("ARC-W-0001", "lab")]
