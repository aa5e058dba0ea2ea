"""Where HA would have its guests, against two other managers: Proxmox VE's own, and the lab's."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Any

import pytest

from lab.pve.ha import section
from lab.pve.ha.crm import Manager, Seen
from lab.pve.ha.placement import from_rules
from lab.pve.ha.timing import Timing
from pvefleet.ha.forecast import OutcomeKind, simulate_crm
from pvefleet.ha.node_selection import Capacity, NodeLoads, placement_constraints
from pvefleet.ha.rule_compliance import resolve_rules
from tests.support.ha_clusters import Case, foretold, made_up, view_of
from tests.support.operations import count_operations

GENUINE = json.loads((Path(__file__).parent / "genuine_placements.json").read_text())
"""Made-up clusters, and where ``PVE::HA::Manager`` of pve-ha-manager 5.2.0 has its guests in the end."""


def places(case: Case) -> dict[str, str]:
    return {sid: one.target or one.source for sid, one in foretold(case).items()}


def test_it_is_what_the_genuine_manager_does() -> None:
    assert [case for case in GENUINE if places(case) != case["places"]] == []


class _World:
    """What the lab's manager needs of its node: every node that is away can be fenced."""

    def __init__(self, owners: dict[str, str]) -> None:
        self.owners = owners

    def log(self, message: str, *, warning: bool = False) -> None:
        """Nobody reads it."""

    def fenced(self, node: str) -> bool:
        return True

    def steal(self, sid: str, source: str, target: str) -> None:
        self.owners[sid] = target

    def set_requested(self, sid: str, state: str) -> None:
        raise AssertionError("nobody gives orders")


def of_the_lab(case: Case) -> dict[str, str]:
    """Let the lab's manager have its rounds, with agents that do what they are told."""
    owners = {sid: one["node"] for sid, one in case["resources"].items()}
    options = {sid: {"state": one["state"], "failback": str(one["failback"])} for sid, one in case["resources"].items()}
    services: dict[str, Any] = {
        sid: {"state": "started" if one["state"] == "started" else "stopped", "node": one["node"], "uid": sid}
        for sid, one in case["resources"].items()
    }
    status = {"node_status": dict.fromkeys(case["nodes"], "online"), "service_status": services}
    manager = Manager(status, _World(owners), Timing())
    members = {node: node not in case["lost"] for node in case["nodes"]}
    ended: dict[str, dict[str, Any]] = defaultdict(dict)
    for number in range(14):
        modes = {node: "maintenance" if node in case["drained"] else "active" for node in case["nodes"]}
        agents = {node: {"mode": modes[node], "results": ended[node]} for node in case["nodes"]}
        resources = {sid: one | {"node": owners[sid]} for sid, one in options.items()}
        manager.round(Seen(10.0 * number, members, agents, resources, from_rules(section.parse(case["rules"]))))
        ended = defaultdict(dict)
        for sid, one in manager.services.items():
            if members[one["node"]] and one["state"] in ("migrate", "relocate", "request_stop"):
                owners[sid] = one.get("target", owners[sid])
                ended[one["node"]][one["uid"]] = {"exit_code": 0}
    return {sid: one["node"] for sid, one in manager.services.items()}


@pytest.mark.slow
def test_it_is_what_the_labs_manager_does() -> None:
    """The lab has no rules that contradict each other: its commands refuse them."""
    rng = Random(9)
    made = (made_up(rng) for _ in range(450))
    cases = [case for case in made if not resolve_rules(view_of(case))[1]]

    assert len(cases) > 200
    assert [case for case in cases if places(case) != of_the_lab(case)] == []


def case(resources: dict[str, str], rules: str = "", *, lost: str = "", drained: str = "", nodes: int = 3) -> Case:
    """Running guests by their nodes."""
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
    ("made", "why"),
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
def test_a_guest_that_no_node_may_take_says_why(made: Case, why: str) -> None:
    outcome = foretold(made)["vm:100"]

    assert (outcome.kind, outcome.reason) == (OutcomeKind.STUCK, why)
    assert outcome.target == ("n1" if made["drained"] else "")


def test_a_guest_that_is_to_be_off_is_left_on_a_node_that_is_drained_and_taken_along_from_one_that_is_lost() -> None:
    made = case({"vm:100": "n1"}, drained="n1")
    made["resources"]["vm:100"]["state"] = "stopped"

    assert foretold(made)["vm:100"].kind is OutcomeKind.LEFT
    assert foretold(made | {"drained": [], "lost": ["n1"]})["vm:100"].kind is OutcomeKind.RECOVERED


@pytest.mark.slow
@pytest.mark.parametrize("static", [False, True])
def test_the_forecast_grows_linearly_with_the_guests(static: bool) -> None:
    nodes = [f"n{number}" for number in range(32)]

    def operations(guests: int) -> int:
        made = case({f"vm:{1000 + at}": nodes[at % 32] for at in range(guests)}, nodes=0)
        rules = [f"vm:{1000 + at},vm:{1001 + at}" for at in range(0, guests, 5)]
        made["rules"] = "".join(
            f"resource-affinity: r{at}\n\taffinity {'negative' if at % 2 else 'positive'}\n\tresources {pair}\n\n"
            for at, pair in enumerate(rules)
        )
        view = view_of(made | {"nodes": nodes})
        sizes = {sid: Capacity(2, 2**32) for sid in made["resources"]}
        load = NodeLoads(nodes[1:], {node: Capacity(64, 2**40) for node in nodes} if static else None, sizes)

        def predict() -> None:
            outcomes = simulate_crm(view, placement_constraints(view), load)
            assert sum(outcome.kind is OutcomeKind.RECOVERED for outcome in outcomes.values()) > guests // 50

        return count_operations(predict)

    assert operations(1600) <= 12 * operations(160)
