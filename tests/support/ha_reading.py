"""What ha.status makes of a world with HA."""

from __future__ import annotations

from pvefleet.cluster.ha_report import HaNodeRow, HaReport
from pvefleet.core.finding import Finding
from tests.support.ha_world import HaWorld


def codes(report: HaReport) -> list[tuple[str, str]]:
    return [(one.code, one.subject) for one in report.findings]


def states(report: HaReport) -> dict[str, str]:
    return {row.sid: row.state for row in report.services}


def node(report: HaReport, name: str) -> HaNodeRow:
    return next(row for row in report.nodes if row.name == name)


def finding(report: HaReport, code: str) -> Finding:
    return next(one for one in report.findings if one.code == code)


def usual() -> HaWorld:
    """Two guests under HA on two of three nodes; the manager on the first."""
    world = HaWorld(3)
    world.add("vm:100", "pve01")
    world.add("ct:101", "pve02")
    return world
