"""Tests for ha.status, ha.rules and ha.groups on a lab with HA resources, using the files that its HA stack writes."""

from __future__ import annotations

import re
import time

import pytest

from lab.client import Lab
from tests.support.report_output import lines_that_must_fit
from tests.support.scenarios.lab_ha import (
    LabHa,
    ha,
    is_ha_healthy,
    lab_cluster,
)
from tests.system.conftest import CommandResult, Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def is_disarmed(result: CommandResult) -> bool:
    """Check that the CRM reports HA as disarmed and that no watchdog is armed. The nodes are not read at the same
    instant.
    """
    held = {row["watchdog_armed"] for row in result.document["nodes"]}
    return result.document["summary"]["state"] == "disarmed" and held == {False}


def codes(result: CommandResult) -> set[str]:
    return {code for code, _ in result.findings}


def test_ha_status_of_a_healthy_cluster_shows_an_active_crm_and_all_resources(ha: LabHa) -> None:
    result = ha.until(is_ha_healthy)

    # The lab's HA guests have their disks on only one node.
    assert (result.exit, result.findings) == (4, [("HAV-W-0034", "lab")])
    document = result.document
    assert document["summary"]["state"] == "armed"
    assert document["manager"]["state"] == "active"
    assert {row["sid"] for row in document["services"]} == ha.sids
    assert {row["node"] for row in document["services"]} <= set(ha.lab.names)
    assert {row["name"] for row in document["rules"]} == ha.rules
    assert {row["verdict"] for row in document["rules"]} == {"satisfied"}
    guests = {row["node"] for row in document["services"]}
    assert guests <= {row["name"] for row in document["nodes"] if row["watchdog_armed"]}
    assert all(-2 < row["agent_age_seconds"] < 30 for row in document["nodes"])


def test_ha_status_text_lists_every_resource_and_rule_within_80_columns(operator: Operator, ha: LabHa) -> None:
    result = operator.fab("ha.status", COLUMNS="80")

    assert all(re.search(rf"^{sid} ", result.out, re.M) for sid in ha.sids)
    assert all(re.search(rf"^{name} ", result.out, re.M) for name in ha.rules)
    assert max(map(len, lines_that_must_fit(result.out))) <= 80


def test_ha_rules_lists_the_rules_and_ha_groups_reports_that_groups_were_migrated(
    operator: Operator, ha: LabHa
) -> None:
    rules = operator.fab("ha.rules", "--json")
    groups = operator.fab("ha.groups", "--json")

    assert {row["name"] for row in rules.document["rules"]} == ha.rules
    assert groups.document["groups"] == []
    assert groups.document["migrated"] is True
    assert {rules.exit, groups.exit} == {0}, (rules.document["findings"], groups.document["findings"])


def test_ha_status_shows_a_node_in_maintenance_as_drained_until_it_is_disabled(ha: LabHa) -> None:
    ha.lab.exec("pve01", ["ha-manager", "crm-command", "node-maintenance", "enable", "pve03"])
    drained = ha.until(lambda result: result.exit in (0, 4) and result.node("pve03")["maintenance"] == "drained")
    assert ("HAV-W-0009", "pve03") in drained.findings
    assert "pve03" not in {row["node"] for row in drained.document["services"]}

    ha.lab.exec("pve01", ["ha-manager", "crm-command", "node-maintenance", "disable", "pve03"])
    ha.until(is_ha_healthy)


def test_ha_status_warns_while_ha_is_disarmed_and_clears_after_it_is_armed(ha: LabHa) -> None:
    ha.lab.exec("pve01", ["ha-manager", "crm-command", "disarm-ha", "freeze"])
    disarmed = ha.until(lambda result: result.exit in (0, 4) and is_disarmed(result))
    assert "HAV-W-0008" in codes(disarmed)
    assert {row["state"] for row in disarmed.document["services"]} == {"freeze"}

    ha.lab.exec("pve01", ["ha-manager", "crm-command", "arm-ha"])
    ha.until(is_ha_healthy)


def test_ha_status_without_quorum_lists_resources_and_reports_armed_watchdogs_as_critical(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    before = ha.boots()
    lab.partition(["pve01"], ["pve02"], ["pve03"])

    result = ha.until(lambda result: "QUO-E-0001" in codes(result), seconds=30)

    assert result.exit == 5
    assert {row["sid"] for row in result.document["services"]} == ha.sids
    assert "HAV-E-0001" not in codes(result)
    armed = {row["name"] for row in result.document["nodes"] if row["watchdog_armed"]}
    assert {subject for code, subject in result.findings if code == "HAV-E-0006"} == armed
    end = time.monotonic() + 60
    while any(ha.boots()[name] == before[name] for name in ("pve01", "pve03")) and time.monotonic() < end:
        time.sleep(0.5)
    assert {name for name, count in ha.boots().items() if count > before[name]} == {"pve01", "pve03"}


def test_ha_status_reads_another_node_when_pmxcfs_hangs_on_one(operator: Operator, lab: Lab, ha: LabHa) -> None:
    lab.hang("pve01")

    result = operator.fab("ha.status", "--json")

    assert result.document["manager"]["seen_by"] != "pve01"
    assert {row["sid"] for row in result.document["services"]} == ha.sids


def test_ha_status_tracks_a_dead_nodes_resources_to_the_targets_that_what_if_predicted(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    predicted = operator.fab("ha.what-if", "--lost", "pve03", "--json").document["guests"]
    lab.kill("pve03")

    dead = ha.until(lambda result: ("NOD-E-0001", "pve03") in result.findings)
    assert dead.exit == 5
    assert {row["sid"] for row in dead.document["services"]} == ha.sids
    assert dead.node("pve03")["watchdog_armed"] is None

    recovered = ha.until(lambda result: "pve03" not in {row["node"] for row in result.document["services"]})
    assert {row["sid"] for row in recovered.document["services"]} == ha.sids
    places = {row["sid"]: row["node"] for row in recovered.document["services"]}
    # A resource that cannot start has no predicted target, but its reason names the node that the CRM selects anyway.
    assert places == {
        row["sid"]: row["target"] or row["why"].removesuffix(" has no replica of the guest's disks")
        for row in predicted
        if row["under_ha"]
    }
    assert recovered.document["last_failover"]["source"] == "pve03"


@pytest.mark.timeout(500)
def test_armed_watchdog_proves_that_a_dead_node_is_down_after_three_minutes(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    """Evidence level E2 needs neither an operator statement nor a BMC."""
    victim = next(row["node"] for row in ha.until(is_ha_healthy).document["services"] if row["node"] != "pve01")
    lab.kill(victim)
    end = time.monotonic() + 260

    while True:
        levels = operator.fab("node.evidence", victim, "--json").document["proof"]["rungs"]
        if "E2" in [level["level"] for level in levels if level["holds"]]:
            break
        assert time.monotonic() < end, levels
        time.sleep(5)

    assert time.monotonic() > end - 260 + 170
