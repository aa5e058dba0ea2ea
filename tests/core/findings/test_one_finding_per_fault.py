"""Check that one fault produces one finding. Its consequences appear as evidence of that finding, or not at all."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.facts.section import all_sections
from pvefleet.features.status.reports import status_report
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import World
from tests.support.scenarios.guests_on_pve02 import world_with_guests_on_pve02


def findings(world: World) -> tuple[Finding, ...]:
    return status_report(world.facts(*all_sections().values())).findings


def dead(world: World) -> None:
    world.die("pve02", seconds=60)
    world.ha.manager["service_status"]["vm:301"]["state"] = "fence"


def dead_with_a_device(world: World) -> None:
    """Kill pve02 in a cluster with a QDevice."""
    dead(world)
    world.device = QDeviceModel(algorithm="lms", votes=2)


def dead_while_copied_to(world: World) -> None:
    """Kill pve02, which is the target of a replication job."""
    world.job("303-0", "pve02", synced=3 * HOUR, tried=60, fails=1, error="no route to host")
    dead(world)


def not_reached(world: World) -> None:
    world["pve02"].unreachable = UnreachableReason.TIMEOUT


def half_loaded(world: World) -> None:
    """Let corosync on pve02 run with an outdated configuration version."""
    world["pve02"].config_version = 2


@pytest.mark.parametrize(
    ("inject_fault", "code"),
    [
        (dead, "NOD-E-0001"),
        (dead_with_a_device, "NOD-E-0001"),
        (dead_while_copied_to, "NOD-E-0001"),
        (not_reached, "NOD-W-0002"),
        (half_loaded, "CFG-E-0001"),
        (lambda world: setattr(world["pve02"], "pmxcfs", "stopped"), "PMX-E-0001"),
        (lambda world: setattr(world["pve02"], "pmxcfs", "hung"), "PMX-E-0002"),
        (lambda world: setattr(world["pve02"], "corosync", "frozen"), "COR-E-0002"),
        (lambda world: setattr(world["pve02"], "corosync", "stopped"), "COR-E-0001"),
    ],
)
def test_status_reports_a_single_node_fault_as_exactly_one_new_finding(
    inject_fault: Callable[[World], None], code: str
) -> None:
    world = world_with_guests_on_pve02()
    before = {finding.code for finding in findings(world)}
    inject_fault(world)

    assert [finding.code for finding in findings(world) if finding.code not in before] == [code]


@pytest.mark.parametrize(
    ("inject_fault", "code", "evidence"),
    [
        (
            dead,
            "NOD-E-0001",
            "pve02 (unresponsive for 60 s) is being fenced; its HA resources are waiting for recovery",
        ),
        (
            lambda world: setattr(world["pve02"], "corosync", "stopped"),
            "COR-E-0001",
            "pve02 is not quorate and its watchdog is armed: the node is about to reset itself",
        ),
    ],
)
def test_ha_consequence_of_a_node_fault_is_listed_as_evidence_of_the_node_finding(
    inject_fault: Callable[[World], None], code: str, evidence: str
) -> None:
    world = world_with_guests_on_pve02()
    inject_fault(world)
    (node_finding,) = (finding for finding in findings(world) if finding.code == code)

    assert node_finding.evidence[-1] == evidence
