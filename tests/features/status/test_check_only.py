"""Tests that ``cluster.check --only`` never reports OK for an area whose sources could not be read."""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import REACH
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.status.check import check_report
from pvefleet.features.status.check_report import Waiver
from pvefleet.features.status.check_sources import AREAS
from tests.support.in_memory.world import World

SECTIONS = (
    *(REACH, HEALTH, CERTIFICATES, RUNS, NEXT_BOOT, CEPH),
    *(GUESTS, GUEST_CONFIGS, HA, REPLICATION, BLACK_BOX),
    *(ROOM, PREFLIGHT),
)
TIMEOUT = (124, "", "")
UNREAD = ("OUT-W-0002", "pve02")


def findings(world: World, *only: str) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in check_report(world.facts(*SECTIONS), only=only).findings]


def test_cluster_check_reports_no_unread_source_for_a_healthy_cluster() -> None:
    assert findings(World(3)) == []


@pytest.mark.parametrize(
    ("only", "source"),
    [
        ("STO", "room-storages"),
        ("STO", "free"),
        ("ST", "room-storages"),
        ("STO-W", "room-storages"),
        ("CEP", "ceph-daemons"),
        ("LNK", "knet"),
        ("LNK", "links"),
        ("ARC", "interfaces"),
        ("CRT", "certificates"),
        ("CRT", "certificate-signed"),
        ("CFG", "conf-test"),
        ("CLK", "ntp"),
        ("VER", "pveversion"),
        ("NAM", "names"),
        ("SVC", "unit-states"),
        ("PRE", "key-files"),
        ("PMX", "members"),
        ("RUN", "held-run"),
        ("AGT", "agent"),
        ("RBT", "next-boot"),
        ("HAV", "unit-states"),
        ("REP", "replication-cfg"),
        ("GST", "guest-processes"),
    ],
)
def test_check_only_reports_a_timeout_of_a_source_in_the_selected_area(only: str, source: str) -> None:
    world = World(3)
    world["pve02"].overrides[source] = TIMEOUT

    report = check_report(world.facts(*SECTIONS), only=[only])

    assert {(finding.code, finding.subject) for finding in report.findings} == {UNREAD}
    assert report.exit_code is ExitCode.WARNING
    assert UNREAD in findings(world)


def test_check_only_omits_a_timeout_of_a_source_in_another_area() -> None:
    world = World(3)
    world["pve02"].overrides["room-storages"] = TIMEOUT

    assert findings(world, "CEP", "LNK", "CRT") == []
    assert findings(world) == [UNREAD]


def test_check_only_cep_reports_failed_ceph_queries() -> None:
    world, failure = World(3), (1, "", "RADOS permission denied (error connecting to the cluster)")
    world["pve02"].overrides |= dict.fromkeys(("ceph-status", "ceph-osds", "ceph-tree"), failure)
    world["pve02"].overrides["ceph-daemons"] = (0, "mon pve02\n", "")

    assert findings(world, "CEP") == [UNREAD] * 3


@pytest.mark.parametrize(
    ("only", "fault", "cause"),
    [
        ("STO", {"pmxcfs": "hung"}, "PMX-E-0002"),
        ("STO", {"pmxcfs": "stopped"}, "PMX-E-0001"),
        ("STO", {"overrides": {"pmxcfs": (1, "", "Input/output error")}}, "OUT-W-0002"),
        ("LNK", {"corosync": "frozen"}, "COR-E-0002"),
        ("STO", {"truncates_output": True}, "NOD-W-0009"),
        ("STO", {"load": "2 37.77 36 99.10 0.00", "delays": {"room-storages": 999}}, "NOD-W-0015"),
        ("STO", {"load": "2 37.77 36 99.10 0.00", "delays": {"pmxcfs": 999}}, "NOD-W-0015"),
    ],
)
def test_check_only_reports_the_fault_that_prevented_reading_a_selected_source(
    only: str, fault: dict[str, object], cause: str
) -> None:
    world = World(3)
    vars(world["pve02"]).update(fault)

    assert findings(world, only) == [(cause, "pve02")]


@pytest.mark.parametrize("area", AREAS)
def test_check_only_reports_an_unread_node_for_every_area(area: str) -> None:
    world = World(3)
    assert findings(world, area) == []

    world["pve02"].truncates_output = True
    assert findings(world, area) == [("NOD-W-0009", "pve02")]


def test_check_only_omits_a_fault_that_does_not_affect_the_selected_sources() -> None:
    world = World(3)
    world["pve02"].pmxcfs = "hung"

    assert findings(world, "CLK") == []


def test_a_waiver_applies_to_a_node_failure_that_check_only_includes() -> None:
    world = World(3)
    world["pve02"].truncates_output = True
    waiver = Waiver("NOD-W-0009", "pve02", "ops", "known", "2099-01-01")

    report = check_report(world.facts(*SECTIONS), only=["STO"], waivers=[waiver])

    assert (report.findings, [waived.waiver for waived in report.waived]) == ((), [waiver])
