"""One cause is one finding: what only follows from it is told as a part of it, or not at all."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.facts.section import all_sections
from pvefleet.status.reports import status_report
from tests.support.device import Device
from tests.support.replication_world import HOUR
from tests.support.scenarios.findings_one_cause import Cluster, cluster


def findings(world: Cluster) -> tuple[Finding, ...]:
    return status_report(world.facts(*all_sections().values())).findings


def dead(world: Cluster) -> None:
    world.die("pve02", seconds=60)
    world.ha.manager["service_status"]["vm:301"]["state"] = "fence"


def dead_with_a_device(world: Cluster) -> None:
    dead(world)
    world.device = Device(algorithm="lms", votes=2)


def dead_while_copied_to(world: Cluster) -> None:
    world.job("303-0", "pve02", synced=3 * HOUR, tried=60, fails=1, error="no route to host")
    dead(world)


def not_reached(world: Cluster) -> None:
    world["pve02"].unreachable = UnreachableReason.TIMEOUT


def half_loaded(world: Cluster) -> None:
    world["pve02"].config_version = 2


@pytest.mark.parametrize(
    ("spoil", "code"),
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
def test_one_fault_is_one_finding(spoil: Callable[[Cluster], None], code: str) -> None:
    world = cluster()
    before = {one.code for one in findings(world)}
    spoil(world)

    assert [one.code for one in findings(world) if one.code not in before] == [code]


@pytest.mark.parametrize(
    ("spoil", "code", "said"),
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
def test_what_ha_says_of_it_stands_under_it(spoil: Callable[[Cluster], None], code: str, said: str) -> None:
    world = cluster()
    spoil(world)
    (node,) = (one for one in findings(world) if one.code == code)

    assert node.evidence[-1] == said
