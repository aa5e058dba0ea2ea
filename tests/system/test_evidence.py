"""Tests for node.evidence and node.power on lab nodes that are dead or only appear to be dead."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from lab.client import Lab
from tests.support.waiting import poll_until, wait_for_script
from tests.system.conftest import CommandResult, Operator

pytestmark = pytest.mark.lab

FAKE = Path(__file__).resolve().parents[1] / "support/fake_ipmitool.py"
OFF_STATEMENT = ("--confirm", "pve02 is off", "--reason", "I pulled both plugs")


def collect_evidence(operator: Operator, *more: str) -> CommandResult:
    return operator.fab("node.evidence", "pve02", *more, "--json")


def wait_for_evidence(
    operator: Operator, fits: Callable[[dict[str, Any]], bool], *more: str, seconds: float = 60.0
) -> CommandResult:
    """Poll node.evidence until *fits* accepts the proof, and return the last result even after a timeout.

    corosync needs time to detect that a node has left.
    """
    return poll_until(lambda: collect_evidence(operator, *more), lambda result: fits(result.document["proof"]), seconds)


def signs(result: CommandResult) -> set[tuple[str, str, str]]:
    """Return the vantage point, probe method and target of every sign of life."""
    return {
        (probe["vantage"], probe["way"], probe["place"])
        for probe in result.document["looks"]
        if probe["sign"] == "alive"
    }


def satisfied_levels(result: CommandResult) -> list[str]:
    return [level["level"] for level in result.document["proof"]["rungs"] if level["holds"]]


def is_unresponsive(proof: dict[str, Any]) -> bool:
    return bool(proof["level"] != "E0")


@pytest.fixture
def without_bmc(inventory: Path) -> Operator:
    """An operator whose hosts.toml configures no BMC."""
    text = inventory.read_text()
    inventory.write_text(re.sub(r"\[clusters\.lab\.nodes\.\w+\.bmc\]\n(?:.+\n)+", "", text))
    assert "bmc" not in inventory.read_text()
    return Operator(inventory)


class TestEvidence:
    def test_evidence_reports_a_running_node_as_alive_from_every_vantage_point(self, operator: Operator) -> None:
        result = collect_evidence(operator)
        proof = result.document["proof"]
        assert (result.exit, proof["alive"], proof["level"], proof["suffices"], satisfied_levels(result)) == (
            5,
            True,
            "E0",
            False,
            [],
        )
        assert {"workstation", "pve01", "pve03"} == {vantage for vantage, _, _ in signs(result)}
        assert {method for _, method, _ in signs(result)} >= {"login", "tcp", "ping", "link", "member", "pmxcfs"}
        assert [reading["power"] for reading in result.document["power"]] == ["on", "on"]

    def test_evidence_confirms_that_a_killed_node_is_down_through_its_bmc(self, operator: Operator, lab: Lab) -> None:
        lab.kill("pve02")
        result = wait_for_evidence(operator, is_unresponsive)
        assert (result.exit, satisfied_levels(result), result.document["proof"]["minimum"]) == (0, ["E1", "E4"], "E4")
        assert result.document["proof"]["findings"] == []

    @pytest.mark.parametrize("fault", ["hang", "deny"])
    def test_operator_statement_is_insufficient_evidence_when_the_configured_bmc_fails(
        self, operator: Operator, lab: Lab, fault: str
    ) -> None:
        lab.kill("pve02")
        lab.bmc_fault("pve02", fault)
        result = wait_for_evidence(operator, is_unresponsive, *OFF_STATEMENT)
        assert (result.exit, satisfied_levels(result)) == (4, ["E1", "E3"])
        assert [finding["code"] for finding in result.document["proof"]["findings"]] == ["EVD-E-0003"]

    def test_missing_bmc_password_is_reported_and_the_other_evidence_is_still_collected(
        self, inventory: Path, lab: Lab
    ) -> None:
        text = inventory.read_text()
        inventory.write_text(text.replace('{ file = "bmc-password" }', '{ env = "NOT_SET_ANYWHERE" }'))
        lab.kill("pve02")
        result = wait_for_evidence(Operator(inventory), is_unresponsive)
        assert (result.exit, satisfied_levels(result)) == (4, ["E1"])
        assert [reading["power"] for reading in result.document["power"]] == ["unknown", "unknown"]
        assert "NOT_SET_ANYWHERE is not set" in result.document["power"][0]["why"]

    def test_node_without_a_bmc_is_confirmed_down_only_with_an_operator_statement(
        self, without_bmc: Operator, lab: Lab
    ) -> None:
        lab.kill("pve02")
        alone = wait_for_evidence(without_bmc, is_unresponsive)
        stated = collect_evidence(without_bmc, *OFF_STATEMENT)
        assert (alone.exit, satisfied_levels(alone), alone.document["proof"]["minimum"]) == (4, ["E1"], "E3")
        assert (stated.exit, satisfied_levels(stated)) == (0, ["E1", "E3"])

    def test_evidence_reports_a_frozen_node_as_alive_because_it_answers_ping_and_tcp(
        self, without_bmc: Operator, lab: Lab
    ) -> None:
        lab.freeze("pve02")
        result = wait_for_evidence(without_bmc, lambda _: True)
        assert result.exit == 5
        assert {("pve01", "ping", "10.77.0.2"), ("pve03", "tcp", "10.78.0.2:22")} <= signs(result)

    def test_evidence_reports_a_node_with_stopped_sshd_as_alive(self, without_bmc: Operator, lab: Lab) -> None:
        lab.exec("pve02", ["systemctl", "stop", "ssh"])
        result = collect_evidence(without_bmc, *OFF_STATEMENT)
        assert (result.exit, satisfied_levels(result)) == (5, [])
        assert {("pve01", "tcp", "10.77.0.2:22"), ("pve01", "member", ""), ("pve01", "link", "0")} <= signs(result)
        assert not any(vantage == "workstation" for vantage, _, _ in signs(result))

    def test_evidence_reports_a_node_that_is_reachable_on_only_one_link_as_alive(
        self, without_bmc: Operator, lab: Lab
    ) -> None:
        lab.exec("pve02", ["systemctl", "stop", "ssh"])
        lab.cut("pve02", link=0)
        result = wait_for_evidence(without_bmc, lambda _: True)
        assert (result.exit, satisfied_levels(result)) == (5, [])
        assert {("pve01", "member", ""), ("pve03", "link", "1"), ("pve03", "ping", "10.78.0.2")} <= signs(result)

    def test_evidence_reports_a_partitioned_node_that_the_workstation_reaches_as_alive(
        self, without_bmc: Operator, lab: Lab
    ) -> None:
        lab.partition(["pve02"], ["pve01", "pve03"])
        result = collect_evidence(without_bmc)
        assert (result.exit, satisfied_levels(result)) == (5, [])
        assert ("workstation", "login", "") in signs(result)

    def test_fully_isolated_node_is_only_unresponsive_and_its_bmc_shows_it_is_alive(
        self, operator: Operator, without_bmc: Operator, lab: Lab
    ) -> None:
        """Without a BMC the evidence reaches only level E1, which is never sufficient."""
        lab.partition(["pve02"], ["pve01", "pve03"])
        lab.cut("pve02", outside=True)
        result = wait_for_evidence(without_bmc, is_unresponsive)
        assert (result.exit, satisfied_levels(result)) == (4, ["E1"])
        asked = collect_evidence(operator, *OFF_STATEMENT)
        assert (asked.exit, asked.document["proof"]["alive"]) == (5, True)

    def test_evidence_trusts_a_sign_of_life_over_a_bmc_that_reports_power_off(
        self, operator: Operator, lab: Lab
    ) -> None:
        lab.bmc_fault("pve02", "lie")
        result = collect_evidence(operator, *OFF_STATEMENT)
        codes = [finding["code"] for finding in result.document["proof"]["findings"]]
        assert (result.exit, satisfied_levels(result), codes) == (5, [], ["EVD-E-0001", "EVD-W-0004"])

    def test_evidence_table_shows_the_satisfied_level_and_the_verdict(self, operator: Operator, lab: Lab) -> None:
        lab.kill("pve02")
        wait_for_evidence(operator, is_unresponsive)
        result = operator.fab("node.evidence", "pve02")
        assert result.exit == 0
        assert "E4   yes  the BMC reported power off twice" in result.out
        assert "pve02 is confirmed down" in result.out

    @pytest.mark.parametrize("argv", [("pve02", "--confirm", "pve02 is off"), ("pve2",), ("pve02", "--reason", "x")])
    def test_evidence_rejects_an_incomplete_operator_statement_or_an_unknown_node(
        self, operator: Operator, argv: tuple[str, ...]
    ) -> None:
        assert operator.fab("node.evidence", *argv).exit == 2


class TestPower:
    def test_node_power_rejects_a_node_argument_that_conflicts_with_the_hosts_option(self, operator: Operator) -> None:
        result = operator.fab("-H", "pve01", "node.power", "pve02", "status")
        assert result.exit == 2
        assert "the node arguments pve02 conflict with -H pve01" in result.err

    def test_power_status_shows_the_model_serial_number_and_power_state(self, operator: Operator) -> None:
        result = operator.fab("node.power", "pve02", "status")
        assert result.exit == 0
        assert "pve02, pvelab Bubble, serial LAB-pve02" in result.out
        assert "Power    on" in result.out

    @pytest.mark.parametrize("confirmation", [(), ("--confirm", "pve02"), ("--confirm", "kill pve03")])
    def test_power_off_of_a_quorate_member_is_refused_without_the_exact_confirmation(
        self, operator: Operator, lab: Lab, confirmation: tuple[str, ...]
    ) -> None:
        result = operator.fab("node.power", "pve02", "off", *confirmation)
        assert result.exit == 3
        assert "no changes were made" in result.err
        assert lab.bmc("pve02") == "on"

    def test_power_off_plan_shows_the_confirmation_text_and_leaves_the_node_on(
        self, operator: Operator, lab: Lab
    ) -> None:
        document = operator.fab("node.power", "pve02", "off", "--plan", "--json").document
        assert (document["outcome"], document["confirmation"]) == ("would", "kill pve02")
        assert document["member"] == ["pve01", "pve02", "pve03"]
        assert lab.bmc("pve02") == "on"

    def test_power_off_is_verified_twice_and_logged_in_the_journal_of_a_peer(
        self, operator: Operator, lab: Lab
    ) -> None:
        result = operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02", "--json")
        assert (result.exit, result.document["outcome"]) == (0, "off")
        assert [reading["power"] for reading in result.document["readings"][-2:]] == ["off", "off"]
        assert lab.status()["nodes"][1]["state"] == "off"
        _, journal, _ = lab.exec("pve01", ["journalctl", "-t", "pvefleet", "--no-pager", "-q"])
        assert b"powering off pve02: off" in journal
        # pvefleet distrusts a BMC that reports "off" for a corosync member.
        wait_for_script(lab, "pve01", "corosync-quorumtool -s | grep 'Total votes: *2'")
        again = operator.fab("node.power", "pve02", "off", "--json")
        assert (again.exit, again.document["outcome"]) == (0, "already")

    def test_power_off_of_a_frozen_non_member_needs_only_its_name_as_confirmation(
        self, operator: Operator, lab: Lab
    ) -> None:
        lab.freeze("pve02")
        wait_for_evidence(operator, lambda proof: not any("member" in line for line in proof["rungs"][0]["lines"]))
        result = operator.fab("node.power", "pve02", "off", "--confirm", "pve02", "--json")
        assert (result.exit, result.document["outcome"], lab.bmc("pve02")) == (0, "off", "off")

    def test_power_off_fails_and_leaves_the_node_on_when_the_bmc_rejects_the_login(
        self, operator: Operator, lab: Lab
    ) -> None:
        lab.bmc_fault("pve02", "deny")
        result = operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02")
        assert result.exit == 11
        assert "rejected the login" in result.err
        assert lab.bmc("pve02") == "on"

    def test_node_power_without_a_configured_bmc_exits_with_a_usage_error(self, without_bmc: Operator) -> None:
        result = without_bmc.fab("node.power", "pve02", "status")
        assert result.exit == 2
        assert "no BMC is configured for pve02" in result.err

    def test_bmc_password_appears_neither_in_the_output_nor_in_hosts_toml(self, operator: Operator, lab: Lab) -> None:
        password = lab.state.bmc_password.read_text().strip()
        result = operator.fab("node.power", "pve02", "status", "--json")
        assert password not in result.out + result.err + operator.hosts.read_text()

    def test_node_power_works_through_ipmitool_without_the_password_in_its_arguments(
        self, operator: Operator, inventory: Path, lab: Lab, tmp_path: Path
    ) -> None:
        text = re.sub(r'type = "redfish"', 'type = "ipmitool"', inventory.read_text())
        inventory.write_text(re.sub(r'(fingerprint|system) = ".*"\n', "", text))
        program = tmp_path / "ipmitool"
        program.write_text(f"#!{sys.executable}\n{FAKE.read_text()}")
        program.chmod(0o755)
        ipmi_operator = Operator(inventory)
        path = f"{tmp_path}:/usr/bin:/bin"
        assert ipmi_operator.fab("node.power", "pve02", "status", PATH=path).exit == 0
        result = ipmi_operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02", PATH=path)
        assert (result.exit, lab.bmc("pve02")) == (0, "off")
        argv = [json.loads(line) for line in (tmp_path / "argv.log").read_text().splitlines()]
        assert all(lab.state.bmc_password.read_text().strip() not in " ".join(arguments) for arguments in argv)
