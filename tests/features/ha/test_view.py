"""Tests for the terminal output of HA reports: the dashboard, other widths, and the one-line summary."""

from __future__ import annotations

import io
import json

import pytest

from pvefleet.facts.pve.ha import HA, HA_HISTORY
from pvefleet.features.ha.checks import ha_groups_report, ha_report, ha_rules_report, ha_summary
from pvefleet.features.ha.view import ha_summary_text
from pvefleet.model.cluster import reconcile
from tests.support.in_memory.world import World
from tests.support.operation_count import count_operations
from tests.support.report_output import lines_that_must_fit, present, without_next_line


def render(report: object, monkeypatch: pytest.MonkeyPatch, width: int = 80) -> str:
    monkeypatch.setenv("COLUMNS", str(width))
    out = io.StringIO()
    present(report, as_json=False, out=out)
    return out.getvalue()


def world_with_problems() -> World:
    world = World(3)
    world.add("vm:100", "pve01", comment="Web server principal")
    world.add("vm:104", "pve01", max_restart=3, max_relocate=3)
    world.add("vm:105", "pve02")
    world.add("vm:200", "pve02", state="error")
    world.add("vm:201", "pve02", state="migrate", service={"target": "pve03"})
    world.add("ct:1001", "pve01")
    world.resource_affinity("db-separate", "negative", "vm:104,vm:105")
    world.resource_affinity("web-together", "positive", "vm:100,ct:1001")
    world.node_affinity("prefer-pve03", "vm:201", "pve03:2,pve01:1")
    world.maintenance("pve03", drained=False)
    world.ha.datacenter = "ha: shutdown_policy=migrate\n"
    world.journal["pve01"] = (
        "1794990000.500000 pve01 pve-ha-crm[9]: recover service 'vm:104' from fenced node 'pve02' to node 'pve01'\n"
    )
    return world


def test_ha_status_prints_the_expected_dashboard_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    assert without_next_line(render(ha_report(world_with_problems().ha_facts()), monkeypatch)) == (
        """\
CRITICAL  lab: HA resource vm:200 is in error state on pve02, and 1 more

Quorum         yes (3 of 3 votes, 2 needed)
HA             armed
CRM master     pve01 (active, 4s ago)
Resources      6: 4 started, 1 error, 1 migrate
Placement      4 satisfied, 1 best effort
Last failover  vm:104 pve02 -> pve01, 2026-11-18 08:20:00 UTC
Options        shutdown policy: migrate; scheduler: basic
Read           3 of 3 nodes, 2026-11-21 03:21:04 UTC; HA status from pve01

RESOURCE  STATE    NODE            REQUESTED  PLACEMENT    RULES
vm:100    started  pve01           started    satisfied    web-together
vm:104    started  pve01           started    satisfied    db-separate
vm:105    started  pve02           started    satisfied    db-separate
vm:200    error    pve02           started    -            -
vm:201    migrate  pve02 -> pve03  started    best effort  prefer-pve03
ct:1001   started  pve01           started    satisfied    web-together

RULE          DEFINITION                            PLACEMENT
db-separate   vm:104 vm:105 apart                   satisfied
web-together  vm:100 ct:1001 together               satisfied
prefer-pve03  vm:201 preferably on pve03:2 pve01:1  best effort
prefer-pve03: vm:201 on pve02 is migrating to pve03

NODE   STATUS       LRM               UPDATED  MAINTENANCE  RESOURCES  WATCHDOG
pve01  online       active            3s ago   no                   3  armed
pve02  online       active            3s ago   no                   3  armed
pve03  maintenance  maintenance mode  3s ago   draining             0  released

hidden columns: MAX RESTART, MAX RELOCATE, FAILBACK, TYPE, DRIVER, SERVICES;
                --wide shows all

1 critical finding, 1 warning
CRITICAL  HA resource vm:200 is in error state on pve02  [HAV-E-0003]
          fix: Setting the resource to disabled clears the error, but shuts the
          guest down if it is still running. Show the cause and the recovery
          options:
            fab ha.recover 200
WARNING   pve03 is in maintenance mode, but is not drained yet  [HAV-W-0009]
          active HA resources: 1
          fix: When the maintenance is finished, return the node to service:
            fab node.undrain pve03
"""
    )


@pytest.mark.parametrize("width", [40, 60, 80, 120, 200])
@pytest.mark.parametrize("build", [ha_report, ha_rules_report, ha_groups_report])
def test_ha_reports_have_no_line_wider_than_the_terminal(
    build: object, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = world_with_problems()
    world.group("production", "pve01:2,pve02:1")
    world.add("vm:300", "pve03", group="production")
    lines = lines_that_must_fit(render(build(world.ha_facts()), monkeypatch, width))  # type: ignore[operator]

    assert max(len(line) for line in lines) <= width
    assert not [line for line in lines if line != line.rstrip()]


def test_ha_status_shows_the_hidden_columns_on_a_wide_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    printed = render(ha_report(world_with_problems().ha_facts()), monkeypatch, 200)

    assert "Web server principal" not in printed
    assert "Software Watchdog" in printed
    assert "node-affinity" in printed
    assert "MAX RESTART  MAX RELOCATE" in printed


def test_ha_rules_shows_why_a_resource_violates_its_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    world = world_with_problems()
    world.node_affinity("license", "vm:105", "pve01", strict=True)

    printed = render(ha_rules_report(world.ha_facts()), monkeypatch)

    assert "license       vm:105 only on pve01" in printed
    assert "vm:105    pve02           license       violated     is restricted to pve01" in printed


def test_ha_groups_prints_the_groups_and_placements_of_a_version_8_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(3)
    for node in world.nodes.values():
        node.version = "8.4.1"
    world.add("vm:104", "pve02", group="database")
    world.group("database", "pve03:2,pve02:1", more="\trestricted 1\n\tnofailback 1\n")

    printed = render(ha_groups_report(world.ha_facts()), monkeypatch)

    assert printed == (
        """\
OK  lab: 3 of 3 nodes, no problems found with HA groups

GROUP     NODES            RESTRICTED  FAILBACK  RESOURCES  PLACEMENT
database  pve03:2 pve02:1  yes         no                1  best effort

RESOURCE  NODE   GROUP     PLACEMENT
vm:104    pve02  database  best effort
          prefers pve03, which is available, but failback is disabled

No problems found.
"""
    )


def test_ha_groups_distinguishes_migrated_groups_no_groups_and_unreadable_groups(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(3)
    assert "ha.rules" in render(ha_groups_report(world.ha_facts()), monkeypatch)

    for node in world.nodes.values():
        node.version = "8.4.1"
    assert "There are no HA groups.\n" in render(ha_groups_report(world.ha_facts()), monkeypatch)

    for node in world.nodes.values():
        node.pmxcfs = "stopped"
    assert "The HA groups could not be read on any node." in render(ha_groups_report(world.ha_facts()), monkeypatch)
    assert "The HA rules could not be read on any node." in render(ha_rules_report(world.ha_facts()), monkeypatch)


def test_ha_status_shows_values_that_could_not_be_read_as_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    world = world_with_problems()
    for name in world.nodes:
        world[name].overrides["ha-journal"] = (124, "", "")
    printed = render(ha_report(world.ha_facts(here="pve01")), monkeypatch)

    assert "Last failover  unknown" in printed
    assert "pve02  online       active            3s ago   no                   3  ?" in printed
    assert "View           from pve01 only" in printed

    for node in world.nodes.values():
        node.pmxcfs = "stopped"
    unreadable = render(ha_report(world.ha_facts()), monkeypatch)
    assert "HA             unknown (could not be read on any node)" in unreadable
    assert "Resources      unknown" in unreadable


def summary_line(world: World) -> str:
    facts = world.facts(HA)
    return ha_summary_text(ha_summary(facts)).plain


def test_the_one_line_ha_summary_shows_state_master_resource_counts_and_violations() -> None:
    assert summary_line(World(3)) == "never used"
    assert (
        summary_line(world_with_problems())
        == "armed, master pve01 (active, 4s ago), 6 resources: 4 started, 1 error, 1 migrate"
    )

    world = world_with_problems()
    world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
    world.node_affinity("license", "vm:105", "pve01", strict=True)
    assert summary_line(world).startswith("DISARMED (resource mode: freeze), master pve01 (active")
    assert summary_line(world).endswith(", 1 violating a rule")


def test_ha_status_json_has_placements_and_null_for_the_values_of_a_dead_node() -> None:
    world = world_with_problems()
    world.kill("pve02")
    out = io.StringIO()
    present(ha_report(world.ha_facts()), as_json=True, out=out)

    document = json.loads(out.getvalue())
    assert (document["kind"], document["exit_code"]) == ("HaReport", 5)
    dead = next(row for row in document["nodes"] if row["name"] == "pve02")
    assert (dead["watchdog_armed"], dead["lrm"], dead["agent"]) == (None, None, "active")
    moving = next(row for row in document["services"] if row["sid"] == "vm:201")
    assert moving["placements"] == [
        {
            "name": "prefer-pve03",
            "kind": "node-affinity",
            "verdict": "best-effort",
            "reason": "is migrating to pve03",
        }
    ]


def large_world(guests: int) -> World:
    """Return a cluster model with many HA resources on sixteen nodes, each in one or two rules."""
    world = World(16)
    names = list(world.nodes)
    for index in range(guests):
        world.add(f"vm:{1000 + index}", names[index % 16], comment="one of many")
    for index in range(0, guests, 2):
        world.resource_affinity(f"apart{index}", "negative", f"vm:{1000 + index},vm:{1001 + index}")
        world.node_affinity(f"on{index}", f"vm:{1000 + index}", "pve01,pve02")
    return world


@pytest.mark.slow
def test_the_cost_of_the_ha_report_grows_linearly_with_the_number_of_guests(monkeypatch: pytest.MonkeyPatch) -> None:
    def operations(guests: int) -> int:
        poll = large_world(guests).poll(HA, HA_HISTORY)

        def show() -> None:
            report = ha_report(reconcile(poll))
            render(report, monkeypatch)
            present(report, as_json=True, out=io.StringIO())
            assert len(report.services) == guests

        return count_operations(show)

    assert operations(500) <= 12 * operations(50)


@pytest.mark.slow
def test_a_rule_that_conflicts_with_all_others_gives_short_reasons_at_linear_cost() -> None:
    def operations(guests: int) -> int:
        world = large_world(guests)
        world.resource_affinity("crowd", "positive", ",".join(f"vm:{1000 + index}" for index in range(guests)))
        poll = world.poll(HA, HA_HISTORY)
        report = ha_report(reconcile(poll))
        assert {row.verdict.value for row in report.rules} == {"ignored"}
        assert max(len(reason) for row in report.rules for reason in row.reasons) < 200
        return count_operations(lambda: ha_report(reconcile(poll)))

    assert operations(500) <= 12 * operations(50)
