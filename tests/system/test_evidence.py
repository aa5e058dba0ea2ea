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
from tests.support.waiting import last_of
from tests.system.conftest import Operator, Ran

pytestmark = pytest.mark.lab

FAKE = Path(__file__).resolve().parents[1] / "support/fake_ipmitool.py"
OFF_STATEMENT = ("--confirm", "pve02 is off", "--reason", "I pulled both plugs")


def collect_evidence(operator: Operator, *more: str) -> Ran:
    return operator.fab("node.evidence", "pve02", *more, "--json")


def wait_for_evidence(
    operator: Operator, fits: Callable[[dict[str, Any]], bool], *more: str, seconds: float = 60.0
) -> Ran:
    """Poll node.evidence until *fits* accepts the proof, and return the last result even after a timeout.

    corosync needs time to detect that a node has left.
    """
    return last_of(lambda: collect_evidence(operator, *more), lambda ran: fits(ran.document["proof"]), seconds)


def signs(ran: Ran) -> set[tuple[str, str, str]]:
    """Return the vantage point, probe method and target of every sign of life."""
    return {
        (probe["vantage"], probe["way"], probe["place"]) for probe in ran.document["looks"] if probe["sign"] == "alive"
    }


def satisfied_levels(ran: Ran) -> list[str]:
    return [level["level"] for level in ran.document["proof"]["rungs"] if level["holds"]]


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
    def test_a_living_node_is_alive(self, operator: Operator) -> None:
        ran = collect_evidence(operator)
        proof = ran.document["proof"]
        assert (ran.exit, proof["alive"], proof["level"], proof["suffices"], satisfied_levels(ran)) == (
            5,
            True,
            "E0",
            False,
            [],
        )
        assert {"workstation", "pve01", "pve03"} == {vantage for vantage, _, _ in signs(ran)}
        assert {method for _, method, _ in signs(ran)} >= {"login", "tcp", "ping", "link", "member", "pmxcfs"}
        assert [reading["power"] for reading in ran.document["power"]] == ["on", "on"]

    def test_a_killed_node_is_proven_down_by_its_bmc(self, operator: Operator, lab: Lab) -> None:
        lab.kill("pve02")
        ran = wait_for_evidence(operator, is_unresponsive)
        assert (ran.exit, satisfied_levels(ran), ran.document["proof"]["minimum"]) == (0, ["E1", "E4"], "E4")
        assert ran.document["proof"]["findings"] == []

    @pytest.mark.parametrize("fault", ["hang", "deny"])
    def test_without_its_bmc_a_statement_is_less_than_asked_for(self, operator: Operator, lab: Lab, fault: str) -> None:
        lab.kill("pve02")
        lab.bmc_fault("pve02", fault)
        ran = wait_for_evidence(operator, is_unresponsive, *OFF_STATEMENT)
        assert (ran.exit, satisfied_levels(ran)) == (4, ["E1", "E3"])
        assert [finding["code"] for finding in ran.document["proof"]["findings"]] == ["EVD-E-0003"]

    def test_a_password_that_is_not_there_hides_nothing_else(self, inventory: Path, lab: Lab) -> None:
        text = inventory.read_text()
        inventory.write_text(text.replace('{ file = "bmc-password" }', '{ env = "NOT_SET_ANYWHERE" }'))
        lab.kill("pve02")
        ran = wait_for_evidence(Operator(inventory), is_unresponsive)
        assert (ran.exit, satisfied_levels(ran)) == (4, ["E1"])
        assert [reading["power"] for reading in ran.document["power"]] == ["unknown", "unknown"]
        assert "NOT_SET_ANYWHERE is not set" in ran.document["power"][0]["why"]

    def test_where_there_is_no_bmc_a_statement_is_enough_and_silence_is_not(
        self, without_bmc: Operator, lab: Lab
    ) -> None:
        lab.kill("pve02")
        alone = wait_for_evidence(without_bmc, is_unresponsive)
        stated = collect_evidence(without_bmc, *OFF_STATEMENT)
        assert (alone.exit, satisfied_levels(alone), alone.document["proof"]["minimum"]) == (4, ["E1"], "E3")
        assert (stated.exit, satisfied_levels(stated)) == (0, ["E1", "E3"])

    def test_a_frozen_node_is_alive(self, without_bmc: Operator, lab: Lab) -> None:
        lab.freeze("pve02")
        ran = wait_for_evidence(without_bmc, lambda _: True)
        assert ran.exit == 5
        assert {("pve01", "ping", "10.77.0.2"), ("pve03", "tcp", "10.78.0.2:22")} <= signs(ran)

    def test_a_node_without_sshd_is_alive(self, without_bmc: Operator, lab: Lab) -> None:
        lab.exec("pve02", ["systemctl", "stop", "ssh"])
        ran = collect_evidence(without_bmc, *OFF_STATEMENT)
        assert (ran.exit, satisfied_levels(ran)) == (5, [])
        assert {("pve01", "tcp", "10.77.0.2:22"), ("pve01", "member", ""), ("pve01", "link", "0")} <= signs(ran)
        assert not any(vantage == "workstation" for vantage, _, _ in signs(ran))

    def test_a_node_that_is_heard_on_one_link_only_is_alive(self, without_bmc: Operator, lab: Lab) -> None:
        lab.exec("pve02", ["systemctl", "stop", "ssh"])
        lab.cut("pve02", link=0)
        ran = wait_for_evidence(without_bmc, lambda _: True)
        assert (ran.exit, satisfied_levels(ran)) == (5, [])
        assert {("pve01", "member", ""), ("pve03", "link", "1"), ("pve03", "ping", "10.78.0.2")} <= signs(ran)

    def test_a_node_cut_off_from_its_peers_alone_is_alive(self, without_bmc: Operator, lab: Lab) -> None:
        lab.partition(["pve02"], ["pve01", "pve03"])
        ran = collect_evidence(without_bmc)
        assert (ran.exit, satisfied_levels(ran)) == (5, [])
        assert ("workstation", "login", "") in signs(ran)

    def test_a_node_cut_off_from_everybody_is_only_silent(
        self, operator: Operator, without_bmc: Operator, lab: Lab
    ) -> None:
        """Without a BMC the evidence reaches only level E1, which is never sufficient."""
        lab.partition(["pve02"], ["pve01", "pve03"])
        lab.cut("pve02", outside=True)
        ran = wait_for_evidence(without_bmc, is_unresponsive)
        assert (ran.exit, satisfied_levels(ran)) == (4, ["E1"])
        asked = collect_evidence(operator, *OFF_STATEMENT)
        assert (asked.exit, asked.document["proof"]["alive"]) == (5, True)

    def test_a_bmc_that_says_off_does_not_outweigh_a_sign_of_life(self, operator: Operator, lab: Lab) -> None:
        lab.bmc_fault("pve02", "lie")
        ran = collect_evidence(operator, *OFF_STATEMENT)
        codes = [finding["code"] for finding in ran.document["proof"]["findings"]]
        assert (ran.exit, satisfied_levels(ran), codes) == (5, [], ["EVD-E-0001", "EVD-W-0004"])

    def test_the_table_shows_the_ladder(self, operator: Operator, lab: Lab) -> None:
        lab.kill("pve02")
        wait_for_evidence(operator, is_unresponsive)
        ran = operator.fab("node.evidence", "pve02")
        assert ran.exit == 0
        assert "E4   yes  the BMC reported power off twice" in ran.out
        assert "pve02 is confirmed down" in ran.out

    @pytest.mark.parametrize("argv", [("pve02", "--confirm", "pve02 is off"), ("pve2",), ("pve02", "--reason", "x")])
    def test_half_a_statement_or_no_such_node(self, operator: Operator, argv: tuple[str, ...]) -> None:
        assert operator.fab("node.evidence", *argv).exit == 2


class TestPower:
    def test_it_is_about_one_node(self, operator: Operator) -> None:
        ran = operator.fab("-H", "pve01", "node.power", "pve02", "status")
        assert ran.exit == 2
        assert "the node arguments pve02 conflict with -H pve01" in ran.err

    def test_status_says_whose_power_it_is(self, operator: Operator) -> None:
        ran = operator.fab("node.power", "pve02", "status")
        assert ran.exit == 0
        assert "pve02, pvelab Bubble, serial LAB-pve02" in ran.out
        assert "Power    on" in ran.out

    @pytest.mark.parametrize("confirmation", [(), ("--confirm", "pve02"), ("--confirm", "kill pve03")])
    def test_a_member_with_quorum_is_not_cut_without_the_text(
        self, operator: Operator, lab: Lab, confirmation: tuple[str, ...]
    ) -> None:
        ran = operator.fab("node.power", "pve02", "off", *confirmation)
        assert ran.exit == 3
        assert "no changes were made" in ran.err
        assert lab.bmc("pve02") == "on"

    def test_the_plan_says_what_to_type(self, operator: Operator, lab: Lab) -> None:
        document = operator.fab("node.power", "pve02", "off", "--plan", "--json").document
        assert (document["outcome"], document["confirmation"]) == ("would", "kill pve02")
        assert document["member"] == ["pve01", "pve02", "pve03"]
        assert lab.bmc("pve02") == "on"

    def test_power_is_cut_proven_and_written_down(self, operator: Operator, lab: Lab) -> None:
        ran = operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02", "--json")
        assert (ran.exit, ran.document["outcome"]) == (0, "off")
        assert [reading["power"] for reading in ran.document["readings"][-2:]] == ["off", "off"]
        assert lab.status()["nodes"][1]["state"] == "off"
        _, journal, _ = lab.exec("pve01", ["journalctl", "-t", "pvefleet", "--no-pager", "-q"])
        assert b"powering off pve02: off" in journal
        again = operator.fab("node.power", "pve02", "off", "--json")
        assert (again.exit, again.document["outcome"]) == (0, "already")

    def test_a_frozen_node_that_is_no_member_asks_for_its_name(self, operator: Operator, lab: Lab) -> None:
        lab.freeze("pve02")
        wait_for_evidence(operator, lambda proof: not any("member" in line for line in proof["rungs"][0]["lines"]))
        ran = operator.fab("node.power", "pve02", "off", "--confirm", "pve02", "--json")
        assert (ran.exit, ran.document["outcome"], lab.bmc("pve02")) == (0, "off", "off")

    def test_one_that_lies_and_one_that_refuses(self, operator: Operator, lab: Lab) -> None:
        lab.bmc_fault("pve02", "deny")
        ran = operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02")
        assert ran.exit == 11
        assert "rejected the login" in ran.err
        assert lab.bmc("pve02") == "on"

    def test_no_bmc_is_a_matter_of_the_inventory(self, without_bmc: Operator) -> None:
        ran = without_bmc.fab("node.power", "pve02", "status")
        assert ran.exit == 2
        assert "no BMC is configured for pve02" in ran.err

    def test_the_password_is_nowhere(self, operator: Operator, lab: Lab) -> None:
        password = lab.state.bmc_password.read_text().strip()
        ran = operator.fab("node.power", "pve02", "status", "--json")
        assert password not in ran.out + ran.err + operator.hosts.read_text()

    def test_by_ipmitool(self, operator: Operator, inventory: Path, lab: Lab, tmp_path: Path) -> None:
        text = re.sub(r'type = "redfish"', 'type = "ipmitool"', inventory.read_text())
        inventory.write_text(re.sub(r'(fingerprint|system) = ".*"\n', "", text))
        program = tmp_path / "ipmitool"
        program.write_text(f"#!{sys.executable}\n{FAKE.read_text()}")
        program.chmod(0o755)
        ipmi_operator = Operator(inventory)
        path = f"{tmp_path}:/usr/bin:/bin"
        assert ipmi_operator.fab("node.power", "pve02", "status", PATH=path).exit == 0
        ran = ipmi_operator.fab("node.power", "pve02", "off", "--confirm", "kill pve02", PATH=path)
        assert (ran.exit, lab.bmc("pve02")) == (0, "off")
        argv = [json.loads(line) for line in (tmp_path / "argv.log").read_text().splitlines()]
        assert all(lab.state.bmc_password.read_text().strip() not in " ".join(arguments) for arguments in argv)
