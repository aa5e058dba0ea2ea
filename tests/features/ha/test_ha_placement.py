"""Tests for whether the placement of HA resources complies with HA rules and groups."""

from __future__ import annotations

import pytest

from pvefleet.features.ha.checks import ha_report
from pvefleet.features.ha.report import Compliance, HaReport
from tests.support.in_memory.world import World


def verdicts(report: HaReport) -> dict[str, Compliance]:
    """Return the verdict of each rule and group by its name."""
    return {row.name: row.verdict for row in (*report.groups, *report.rules)}


def reason(report: HaReport, sid: str) -> str:
    row = next(row for row in report.services if row.sid == sid)
    return "; ".join(place.reason for place in row.placements)


@pytest.mark.parametrize(
    ("node", "nodes", "strict", "verdict", "why"),
    [
        ("pve01", "pve01", False, Compliance.SATISFIED, ""),
        ("pve01", "pve01:2,pve02:1", False, Compliance.SATISFIED, ""),
        ("pve02", "pve01:2,pve02:1", False, Compliance.BEST_EFFORT, "prefers pve01, which is available"),
        ("pve02", "pve01:2,pve02:1", True, Compliance.BEST_EFFORT, "prefers pve01, which is available"),
        ("pve03", "pve01:2,pve02:1", False, Compliance.BEST_EFFORT, "prefers pve01, which is available"),
        ("pve03", "pve01:2,pve02:1", True, Compliance.VIOLATED, "is restricted to pve01, pve02"),
        ("pve01", "pve01:1,pve02:2,pve03:3", False, Compliance.BEST_EFFORT, "prefers pve03, which is available"),
        ("pve02", "pve01,pve02", True, Compliance.SATISFIED, ""),
        ("pve02", "pve01:1,pve02", True, Compliance.BEST_EFFORT, "prefers pve01, which is available"),
    ],
)
def test_node_affinity_compliance_depends_on_node_priority_and_strictness(
    node: str, nodes: str, strict: bool, verdict: Compliance, why: str
) -> None:
    world = World(3)
    world.add("vm:100", node)
    world.node_affinity("rule", "vm:100", nodes, strict=strict)

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"rule": verdict}
    assert reason(report, "vm:100") == why


def test_node_affinity_is_best_effort_when_the_preferred_node_is_offline() -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    world.node_affinity("rule", "vm:100", "pve03:2,pve02:1")
    world.die("pve03")

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"rule": Compliance.BEST_EFFORT}
    assert reason(report, "vm:100") == "prefers pve03, which is not available"


def test_the_placement_reason_says_that_failback_is_disabled_for_a_non_preferred_node() -> None:
    world = World(3)
    world.add("vm:100", "pve02", failback=0)
    world.node_affinity("rule", "vm:100", "pve03:2,pve02:1")

    assert (
        reason(ha_report(world.ha_facts()), "vm:100") == "prefers pve03, which is available, but failback is disabled"
    )


def test_the_placement_reason_mentions_a_running_migration_to_the_preferred_node() -> None:
    world = World(3)
    world.add("vm:100", "pve02", state="migrate", service={"target": "pve03"})
    world.add("vm:101", "pve01", state="migrate", service={"target": "pve03"})
    world.node_affinity("prefer", "vm:100", "pve03:2,pve02:1")
    world.node_affinity("must", "vm:101", "pve03", strict=True)

    report = ha_report(world.ha_facts())

    assert reason(report, "vm:100") == "is migrating to pve03"
    assert reason(report, "vm:101") == "is restricted to pve03 (migrating to pve03)"
    assert verdicts(report) == {"prefer": Compliance.BEST_EFFORT, "must": Compliance.VIOLATED}


@pytest.mark.parametrize(("strict", "verdict"), [(False, Compliance.BEST_EFFORT), (True, Compliance.VIOLATED)])
def test_a_guest_on_an_avoided_node_violates_negative_node_affinity_only_if_it_is_strict(
    strict: bool, verdict: Compliance
) -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    world.add("vm:101", "pve03")
    world.node_affinity("avoid", "vm:100,vm:101", "pve02", strict=strict, more="\taffinity negative\n")

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"avoid": verdict}
    assert reason(report, "vm:100") == "should not run on pve02"
    assert reason(report, "vm:101") == ""


def test_a_strict_negative_node_affinity_rule_that_leaves_no_available_node_is_reported() -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    world.node_affinity("avoid", "vm:100", "pve01,pve02", strict=True, more="\taffinity negative\n")
    assert {finding.code for finding in ha_report(world.ha_facts()).findings} == {"HAV-W-0016"}

    world.die("pve03")

    closed = [finding for finding in ha_report(world.ha_facts()).findings if finding.code == "HAV-W-0020"]
    assert [finding.evidence for finding in closed] == [("pve03 is not available",)]


def test_the_recovery_finding_lists_the_nodes_that_a_negative_node_affinity_rule_allows() -> None:
    world = World(3)
    world.add("vm:100", "pve01", state="recovery")
    world.node_affinity("avoid", "vm:100", "pve02", strict=True, more="\taffinity negative\n")

    findings = [finding for finding in ha_report(world.ha_facts()).findings if finding.code == "HAV-E-0004"]

    assert [finding.evidence for finding in findings] == [("node-affinity avoid: pve01, pve03",)]


def test_a_node_affinity_rule_also_applies_to_guests_kept_together_with_its_resources() -> None:
    world = World(3)
    world.add("vm:101", "pve03")
    world.add("vm:102", "pve03")
    world.node_affinity("db-on-pve2", "vm:102", "pve02", strict=True)
    world.resource_affinity("together", "positive", "vm:101,vm:102")

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"db-on-pve2": Compliance.VIOLATED, "together": Compliance.SATISFIED}
    assert reason(report, "vm:101") == "is restricted to pve02, because it is kept together with vm:102; "
    assert {row.sid: row.verdict for row in report.services} == {
        "vm:101": Compliance.VIOLATED,
        "vm:102": Compliance.VIOLATED,
    }
    assert report.rules[0].resources == ("vm:102",)


def test_negative_resource_affinity_extends_to_guests_kept_together_with_its_resources() -> None:
    world = World(3)
    for sid, node in (("vm:101", "pve01"), ("vm:102", "pve01"), ("vm:103", "pve02")):
        world.add(sid, node)
    world.resource_affinity("together", "positive", "vm:101,vm:102")
    world.resource_affinity("apart", "negative", "vm:102,vm:103")
    assert verdicts(ha_report(world.ha_facts())) == {"together": Compliance.SATISFIED, "apart": Compliance.SATISFIED}

    world.ha.manager["service_status"]["vm:101"]["node"] = "pve02"
    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"together": Compliance.VIOLATED, "apart": Compliance.VIOLATED}
    assert reason(report, "vm:101") == "must be together with vm:102 on pve01; must not share a node with vm:103"
    assert reason(report, "vm:103") == "must not share a node with vm:101"


def test_positive_affinity_rules_that_share_a_guest_keep_all_their_guests_together() -> None:
    world = World(3)
    world.add("vm:101", "pve01")
    world.add("vm:102", "pve01", state="stopped", wanted="stopped", running=False)
    world.add("vm:103", "pve02")
    world.resource_affinity("one", "positive", "vm:101,vm:102")
    world.resource_affinity("two", "positive", "vm:102,vm:103")

    assert verdicts(ha_report(world.ha_facts())) == {"one": Compliance.VIOLATED, "two": Compliance.VIOLATED}


@pytest.mark.parametrize(
    ("affinity", "places", "verdict"),
    [
        ("positive", ("pve01", "pve01"), Compliance.SATISFIED),
        ("positive", ("pve01", "pve02"), Compliance.VIOLATED),
        ("negative", ("pve01", "pve02"), Compliance.SATISFIED),
        ("negative", ("pve01", "pve01"), Compliance.VIOLATED),
    ],
)
def test_resource_affinity_is_always_strict_and_so_either_satisfied_or_violated(
    affinity: str, places: tuple[str, str], verdict: Compliance
) -> None:
    world = World(3)
    world.add("vm:100", places[0])
    world.add("vm:101", places[1])
    world.resource_affinity("rule", affinity, "vm:100,vm:101")

    assert verdicts(ha_report(world.ha_facts())) == {"rule": verdict}


def test_only_the_guests_that_share_a_node_violate_a_negative_resource_affinity_rule() -> None:
    world = World(3)
    for sid, node in (("vm:100", "pve01"), ("vm:101", "pve01"), ("vm:102", "pve02")):
        world.add(sid, node)
    world.resource_affinity("apart", "negative", "vm:100,vm:101,vm:102")

    report = ha_report(world.ha_facts())

    assert {row.sid: row.verdict for row in report.services} == {
        "vm:100": Compliance.VIOLATED,
        "vm:101": Compliance.VIOLATED,
        "vm:102": Compliance.SATISFIED,
    }
    assert reason(report, "vm:100") == "must not share a node with vm:101"
    assert report.summary.violated == 2


@pytest.mark.parametrize(
    ("state", "wanted", "why"),
    [
        ("stopped", "stopped", "is not running"),
        ("recovery", "started", "is not running"),
        ("fence", "started", "is not running"),
        (None, "started", "is not managed by the CRM yet"),
    ],
)
def test_a_guest_that_is_not_running_does_not_violate_a_resource_affinity_rule(
    state: str | None, wanted: str, why: str
) -> None:
    world = World(3)
    world.add("vm:100", "pve01")
    world.add("vm:101", "pve01", state=state, wanted=wanted, running=False)
    world.resource_affinity("apart", "negative", "vm:100,vm:101")

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"apart": Compliance.SATISFIED}
    assert reason(report, "vm:101") == why


def test_an_ha_rule_without_any_running_guest_has_the_verdict_not_running() -> None:
    world = World(3)
    world.add("vm:100", "pve02", state="stopped", wanted="stopped", running=False)
    world.node_affinity("must", "vm:100", "pve01", strict=True)

    assert verdicts(ha_report(world.ha_facts())) == {"must": Compliance.NOT_RUNNING}


def test_an_ha_rule_whose_only_resource_is_ignored_has_the_verdict_ignored() -> None:
    world = World(3)
    world.add("vm:100", "pve02", state=None, wanted="ignored")
    world.node_affinity("must", "vm:100", "pve01", strict=True)

    assert verdicts(ha_report(world.ha_facts())) == {"must": Compliance.IGNORED}


def test_a_disabled_ha_rule_is_shown_as_disabled_and_an_unknown_rule_type_as_unknown() -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    world.node_affinity("off", "vm:100", "pve01", strict=True, more="\tdisable\n")
    world.ha.rules = (world.ha.rules or "") + "moon-phase: full\n\tresources vm:100\n\n"

    assert verdicts(ha_report(world.ha_facts())) == {"off": Compliance.DISABLED, "full": Compliance.UNKNOWN}


def test_rule_compliance_is_unknown_when_the_crm_status_cannot_be_parsed() -> None:
    world = World(3)
    world.add("vm:100", "pve01")
    world.node_affinity("rule", "vm:100", "pve01")
    del world.ha.manager["node_status"]

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"rule": Compliance.UNKNOWN}
    assert report.services[0].state == "?"


def on_version_8(world: World) -> World:
    """Set every node to Proxmox VE 8."""
    for node in world.nodes.values():
        node.version = "8.4.1"
    return world


@pytest.mark.parametrize(
    ("node", "more", "verdict", "why"),
    [
        ("pve03", "", Compliance.SATISFIED, ""),
        ("pve01", "", Compliance.BEST_EFFORT, "prefers pve03, which is available"),
        (
            "pve01",
            "\tnofailback 1\n",
            Compliance.BEST_EFFORT,
            "prefers pve03, which is available, but failback is disabled",
        ),
        ("pve02", "", Compliance.BEST_EFFORT, "prefers pve03, which is available"),
        ("pve02", "\trestricted 1\n", Compliance.VIOLATED, "is restricted to pve03, pve01"),
    ],
)
def test_ha_group_compliance_on_version_8_follows_priority_nofailback_and_restricted(
    node: str, more: str, verdict: Compliance, why: str
) -> None:
    world = on_version_8(World(3))
    world.add("vm:104", node, group="database")
    world.group("database", "pve03:2,pve01:1", more=more)

    report = ha_report(world.ha_facts())

    assert verdicts(report) == {"database": verdict}
    assert reason(report, "vm:104") == why
    assert report.groups[0].resources == ("vm:104",)


def test_a_crm_master_on_version_8_follows_ha_groups_and_ignores_ha_rules() -> None:
    world = World(3)
    world["pve01"].version = "8.4.1"
    world.add("vm:100", "pve02", group="g")
    world.group("g", "pve02")
    world.node_affinity("rule", "vm:100", "pve03", strict=True)

    assert verdicts(ha_report(world.ha_facts())) == {"g": Compliance.SATISFIED, "rule": Compliance.IGNORED}


def test_the_ha_report_uses_the_node_names_of_the_inventory_throughout() -> None:
    from dataclasses import replace

    world = World(3)
    world.add("vm:100", "pve02")
    world.add("vm:101", "pve01", state="migrate", service={"target": "pve02"})
    world.node_affinity("rule", "vm:100,vm:101", "pve02", strict=True)
    facts = world.ha_facts()
    nodes = tuple(replace(node, name=f"lab-{node.name}") for node in facts.nodes)

    report = ha_report(replace(facts, nodes=nodes))

    assert [row.node for row in report.services] == ["lab-pve02", "lab-pve01"]
    assert report.services[1].target == "lab-pve02"
    assert report.rules[0].nodes[0].node == "lab-pve02"
    assert report.manager.node == "lab-pve01"
    assert {row.name for row in report.nodes} == {"lab-pve01", "lab-pve02", "lab-pve03"}
    assert verdicts(report) == {"rule": Compliance.VIOLATED}
    assert {finding.code for finding in report.findings} == {"HAV-W-0016"}
