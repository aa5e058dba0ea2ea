"""Inspect an ``ha.status`` report, and build a small cluster model with HA."""

from __future__ import annotations

from pvefleet.core.finding import Finding
from pvefleet.features.ha.report import HaNodeRow, HaReport
from tests.support.in_memory.world import World


def codes_and_subjects(report: HaReport) -> list[tuple[str, str]]:
    return [(candidate.code, candidate.subject) for candidate in report.findings]


def service_states(report: HaReport) -> dict[str, str]:
    return {row.sid: row.state for row in report.services}


def node_row(report: HaReport, name: str) -> HaNodeRow:
    return next(row for row in report.nodes if row.name == name)


def finding_with_code(report: HaReport, code: str) -> Finding:
    return next(candidate for candidate in report.findings if candidate.code == code)


def make_ha_world() -> World:
    """Return three nodes with one HA resource each on pve01 and pve02, and the CRM master on pve01."""
    world = World(3)
    world.add("vm:100", "pve01")
    world.add("ct:101", "pve02")
    return world
