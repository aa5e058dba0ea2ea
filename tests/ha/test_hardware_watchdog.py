"""A hardware watchdog that a node is told to load, and the kernel's own in its place."""

from __future__ import annotations

import pytest

from pvefleet.cluster.ha_model import build_ha_model
from pvefleet.cluster.membership import membership
from pvefleet.facts.ha import HA
from pvefleet.ha.best_practices import watchdog_findings
from tests.support.fixes import objection
from tests.support.ha_world import HaWorld


def told(node: str, watchdog: str) -> list[str]:
    world = HaWorld(3)
    world.add("vm:100", "pve01")
    world[node].overrides["ha-watchdog"] = (0, f"armed\n{watchdog}\n", "")
    facts = world.facts(HA)
    findings = list(watchdog_findings(build_ha_model(facts, membership(facts))))
    assert all(objection(one) == "" for one in findings)
    return [one.message for one in findings]


@pytest.mark.parametrize("module", ["ipmi_watchdog", '"ipmi_watchdog"'])
def test_the_kernels_own_in_the_place_of_another_is_named(module: str) -> None:
    assert told("pve01", f"Software Watchdog\nmodule {module}") == [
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
    ids=["none was asked for", "softdog was", "it is in use", "there is none", "no guest of HA is there"],
)
def test_what_is_as_it_was_asked_for_is_well(node: str, watchdog: str) -> None:
    assert told(node, watchdog) == []
