"""Tests for detecting that a node uses softdog although a hardware watchdog is configured."""

from __future__ import annotations

import pytest

from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha.best_practices import watchdog_findings
from pvefleet.model.ha.state import build_ha_model
from tests.support.fixes import fix_problem
from tests.support.in_memory.world import World


def watchdog_messages(node: str, watchdog: str) -> list[str]:
    world = World(3)
    world.add("vm:100", "pve01")
    world[node].overrides["ha-watchdog"] = (0, f"armed\n{watchdog}\n", "")
    facts = world.facts(HA)
    findings = list(watchdog_findings(build_ha_model(facts)))
    assert all(fix_problem(finding) == "" for finding in findings)
    return [finding.message for finding in findings]


@pytest.mark.parametrize("module", ["ipmi_watchdog", '"ipmi_watchdog"'])
def test_a_node_that_uses_softdog_instead_of_its_configured_hardware_watchdog_is_reported(module: str) -> None:
    assert watchdog_messages("pve01", f"Software Watchdog\nmodule {module}") == [
        "pve01 is configured for the hardware watchdog ipmi_watchdog, but uses softdog"
    ]


@pytest.mark.parametrize(
    ("node", "watchdog"),
    [
        ("pve01", "Software Watchdog"),
        ("pve01", "Software Watchdog\nmodule softdog"),
        ("pve01", "IPMI\nmodule ipmi_watchdog"),
        ("pve01", "module ipmi_watchdog"),
        ("pve02", "Software Watchdog\nmodule ipmi_watchdog"),
    ],
    ids=[
        "no module configured",
        "softdog configured",
        "hardware watchdog in use",
        "no watchdog device",
        "node without HA guests",
    ],
)
def test_no_watchdog_finding_unless_softdog_replaces_a_hardware_watchdog_on_a_node_with_ha_guests(
    node: str, watchdog: str
) -> None:
    assert watchdog_messages(node, watchdog) == []
