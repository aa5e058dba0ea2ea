"""Tests that compare the HA placement forecast with the real Proxmox VE CRM and with the lab's emulated CRM."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Any

import pytest

from lab.pve.ha import section
from lab.pve.ha.crm import Manager, RoundInputs
from lab.pve.ha.placement import from_rules
from lab.pve.ha.timing import Timing
from pvefleet.features.ha.forecast import OutcomeKind, simulate_crm
from pvefleet.model.ha.node_selection import Capacity, NodeLoads, placement_constraints
from pvefleet.model.ha.rules import resolve_rules
from tests.support.operation_count import count_operations
from tests.support.random_ha_clusters import Case, ha_model_of, predict_outcomes, random_ha_cluster

GENUINE = json.loads((Path(__file__).parent / "genuine_placements.json").read_text())
"""Generated clusters, each with the final placement chosen by ``PVE::HA::Manager`` of pve-ha-manager 5.2.0."""


def predicted_nodes(case: Case) -> dict[str, str]:
    return {sid: outcome.target or outcome.source for sid, outcome in predict_outcomes(case).items()}


@pytest.mark.slow
def test_the_ha_forecast_matches_the_placements_of_the_real_proxmox_crm() -> None:
    assert [case for case in GENUINE if predicted_nodes(case) != case["places"]] == []


class _World:
    """The node interface that the lab's CRM needs. Every offline node can be fenced."""

    def __init__(self, owners: dict[str, str]) -> None:
        self.owners = owners

    def log(self, message: str, *, warning: bool = False) -> None:
        """Discard the message."""

    def fenced(self, node: str) -> bool:
        return True

    def steal(self, sid: str, source: str, target: str) -> None:
        self.owners[sid] = target

    def set_requested(self, sid: str, state: str) -> None:
        raise AssertionError("nobody gives orders")


def lab_crm_nodes(case: Case) -> dict[str, str]:
    """Run the lab's CRM with LRMs that carry out every command, and return the final node of each resource."""
    owners = {sid: resource["node"] for sid, resource in case["resources"].items()}
    options = {
        sid: {"state": resource["state"], "failback": str(resource["failback"])}
        for sid, resource in case["resources"].items()
    }
    services: dict[str, Any] = {
        sid: {"state": "started" if resource["state"] == "started" else "stopped", "node": resource["node"], "uid": sid}
        for sid, resource in case["resources"].items()
    }
    status = {"node_status": dict.fromkeys(case["nodes"], "online"), "service_status": services}
    manager = Manager(status, _World(owners), Timing())
    members = {node: node not in case["lost"] for node in case["nodes"]}
    results: dict[str, dict[str, Any]] = defaultdict(dict)
    for number in range(14):
        modes = {node: "maintenance" if node in case["drained"] else "active" for node in case["nodes"]}
        agents = {node: {"mode": modes[node], "results": results[node]} for node in case["nodes"]}
        resources = {sid: resource | {"node": owners[sid]} for sid, resource in options.items()}
        manager.round(RoundInputs(10.0 * number, members, agents, resources, from_rules(section.parse(case["rules"]))))
        results = defaultdict(dict)
        for sid, service in manager.services.items():
            if members[service["node"]] and service["state"] in ("migrate", "relocate", "request_stop"):
                owners[sid] = service.get("target", owners[sid])
                results[service["node"]][service["uid"]] = {"exit_code": 0}
    return {sid: service["node"] for sid, service in manager.services.items()}


@pytest.mark.slow
def test_the_ha_forecast_matches_the_placements_of_the_emulated_crm_on_random_clusters() -> None:
    """Cases with conflicting rules are skipped, because the lab's commands refuse such rules."""
    rng = Random(9)
    generated = (random_ha_cluster(rng) for _ in range(450))
    cases = [case for case in generated if not resolve_rules(ha_model_of(case))[1]]

    assert len(cases) > 200
    assert [case for case in cases if predicted_nodes(case) != lab_crm_nodes(case)] == []


def case(resources: dict[str, str], rules: str = "", *, lost: str = "", drained: str = "", nodes: int = 3) -> Case:
    """Return a case with running HA resources. *resources* maps each resource ID to its node."""
    return {
        "nodes": [f"n{number}" for number in range(1, nodes + 1)],
        "lost": lost.split(),
        "drained": drained.split(),
        "crs": "basic",
        "rules": rules,
        "groups": "",
        "resources": {sid: {"node": node, "state": "started", "failback": 1} for sid, node in resources.items()},
    }


PIN = "node-affinity: pin\n\tnodes n1\n\tresources vm:100\n\tstrict 1\n\n"
APART = "resource-affinity: apart\n\taffinity negative\n\tresources vm:100,vm:101\n\n"


@pytest.mark.parametrize(
    ("scenario", "why"),
    [
        (case({"vm:100": "n1"}, PIN, lost="n1"), "a strict HA rule or group allows only n1"),
        (case({"vm:100": "n1"}, PIN, drained="n1"), "a strict HA rule or group allows only n1"),
        (
            case({"vm:100": "n1", "vm:101": "n2"}, APART, lost="n1", nodes=2),
            "a resource affinity rule keeps vm:100 apart from vm:101 on n2",
        ),
        (case({"vm:100": "n1"}, lost="n1", nodes=1), "no node is available"),
    ],
)
def test_the_ha_forecast_gives_the_reason_when_no_node_can_take_a_guest(scenario: Case, why: str) -> None:
    outcome = predict_outcomes(scenario)["vm:100"]

    assert (outcome.kind, outcome.reason) == (OutcomeKind.STUCK, why)
    assert outcome.target == ("n1" if scenario["drained"] else "")


def test_the_ha_forecast_leaves_a_stopped_guest_on_a_drained_node_but_recovers_it_from_a_lost_one() -> None:
    scenario = case({"vm:100": "n1"}, drained="n1")
    scenario["resources"]["vm:100"]["state"] = "stopped"

    assert predict_outcomes(scenario)["vm:100"].kind is OutcomeKind.LEFT
    assert predict_outcomes(scenario | {"drained": [], "lost": ["n1"]})["vm:100"].kind is OutcomeKind.RECOVERED


@pytest.mark.slow
@pytest.mark.parametrize("static", [False, True])
def test_the_cost_of_the_crm_simulation_grows_linearly_with_the_number_of_guests(static: bool) -> None:
    nodes = [f"n{number}" for number in range(32)]

    def operations(guests: int) -> int:
        scenario = case({f"vm:{1000 + index}": nodes[index % 32] for index in range(guests)}, nodes=0)
        rules = [f"vm:{1000 + index},vm:{1001 + index}" for index in range(0, guests, 5)]
        scenario["rules"] = "".join(
            f"resource-affinity: r{index}\n\taffinity {'negative' if index % 2 else 'positive'}\n\tresources {pair}\n\n"
            for index, pair in enumerate(rules)
        )
        view = ha_model_of(scenario | {"nodes": nodes})
        sizes = {sid: Capacity(2, 2**32) for sid in scenario["resources"]}
        load = NodeLoads(nodes[1:], {node: Capacity(64, 2**40) for node in nodes} if static else None, sizes)

        def predict() -> None:
            outcomes = simulate_crm(view, placement_constraints(view), load)
            assert sum(outcome.kind is OutcomeKind.RECOVERED for outcome in outcomes.values()) > guests // 50

        return count_operations(predict)

    assert operations(1600) <= 12 * operations(160)
