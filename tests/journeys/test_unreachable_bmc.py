"""When the operator's statement can replace a BMC that does not respond, and when it cannot."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from pvefleet.core.bmc import BmcError, BmcUnreachable, Power, PowerReading
from tests.journeys.dead_node import CT, VM, Setup
from tests.journeys.dead_node_prompts import ACCEPT, FAILOVER, HOW, IS_OFF, STATED, Site

CAUTION = "an unreachable BMC proves nothing: a network fault looks the same as a power loss"
CONFIRM = "--confirm 'pve03 is off, accept data loss'"
PLAIN = f"{FAILOVER} --off pve03='plug pulled' {CONFIRM}"
PREFIXED = f"{FAILOVER} --off pve03='bmc-unreachable: plug pulled' {CONFIRM}"
REJECTED_LOGIN = BmcError("pve03", "the BMC of pve03 rejected the login")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path, Setup(has_bmc=True, loses_bmc=True, changes_workstation=True))


def assert_refused(site, command, code, answers=None):
    exit_code, text = site.type(command, answers)
    assert (exit_code, site.model.owner(VM), site.model.owner(CT)) == (3, "pve03", "pve03"), text
    assert code in text
    return text


def let_the_bmc_report_on(site):
    """Let the BMC report power on, while the node still responds to no probe."""
    bmc = SimpleNamespace(node="pve03", status=lambda: PowerReading(site.stage.now, Power.ON, "PowerState is on"))
    site._bmc = lambda _node: bmc


@pytest.mark.parametrize("policy", ["", 'evidence = "E3"\n'])
def test_the_failover_says_that_an_unreachable_bmc_proves_nothing_and_asks(site, policy):
    site.policy = policy

    code, text = site.type(FAILOVER, STATED)

    assert (code, site.guests_not_running()) == (0, [])
    assert text.index(CAUTION) < text.index(IS_OFF)


@pytest.mark.parametrize("answers", [{IS_OFF: "n"}, {IS_OFF: "y", HOW: ""}, {IS_OFF: "y", HOW: "bmc-unreachable:"}])
def test_an_unreachable_bmc_alone_does_not_confirm_the_node_down(site, answers):
    assert_refused(site, f"{FAILOVER} --yes", "pve03 is not confirmed down", answers)


@pytest.mark.parametrize("command", [PLAIN, PLAIN.replace("--off ", "--off="), FAILOVER])
def test_a_script_is_refused_and_its_last_line_works_once_the_placeholder_is_replaced(site, command):
    code, lines = site.screen(command)
    advised = lines[-1][lines[-1].index("fab guest.failover") :]

    assert (code, site.model.owner(VM), advised.count("--off")) == (3, "pve03", 1)
    assert CAUTION in " ".join(" ".join(lines).split())
    assert site.screen(advised)[0] == 2
    assert site.screen(advised.replace("how you verified it", ""))[0] == 2
    stated = advised.replace("how you verified it", "plug pulled")
    site.screen(stated if CONFIRM in stated else f"{stated} {CONFIRM}")
    assert site.guests_not_running() == []


def test_a_placeholder_that_is_replaced_at_the_prompt_keeps_its_prefix(site):
    site.type(PREFIXED.replace("plug pulled", "how you verified it"), {"State how you know": "plug pulled"})

    assert site.guests_not_running() == []


@pytest.mark.parametrize("command", [FAILOVER, PLAIN, PREFIXED])
def test_an_explicit_e4_in_hosts_toml_accepts_no_statement(site, command):
    site.policy = 'evidence = "E4"\n'

    assert_refused(site, command, "EVD-E-0003")


@pytest.mark.parametrize("command", [FAILOVER, PREFIXED])
def test_no_statement_replaces_a_bmc_that_rejects_the_login(site, command):
    site.bmc_errors["pve03"] = REJECTED_LOGIN

    assert_refused(site, command, "EVD-E-0003")
    assert site.last_line.endswith("node.power pve03 status")


def test_no_statement_outweighs_a_bmc_that_reports_power_on(site):
    let_the_bmc_report_on(site)

    assert "BMC: PowerState is on" in assert_refused(site, PREFIXED, "EVD-E-0001")


@pytest.mark.parametrize("command", [FAILOVER, PREFIXED])
def test_no_statement_outweighs_a_sign_of_life_while_the_bmc_is_unreachable(site, command):
    site.answers_ping = True

    assert_refused(site, command, "EVD-E-0001")


def test_a_bmc_that_reports_power_on_while_the_question_is_open_refuses_the_failover(site):
    def answer_late():
        let_the_bmc_report_on(site)
        return "plug pulled"

    assert_refused(site, FAILOVER, "EVD-E-0001", {IS_OFF: "y", HOW: answer_late})


@pytest.mark.parametrize("policy", ["", 'evidence = "E4"\n'])
def test_the_statement_serves_a_later_failover_unless_hosts_toml_then_requires_e4(site, policy):
    assert site.type(f"{FAILOVER} --guests {VM}", STATED)[0] == 0
    site.policy = policy

    site.type(FAILOVER, {} if policy else {ACCEPT: STATED[ACCEPT]})

    assert site.model.nodes_running(CT) == ([] if policy else ["pve01"])


def test_a_statement_from_when_the_bmc_responded_does_not_replace_the_bmc_later(site):
    site.bmc_errors.clear()
    assert site.type(f"{PLAIN} --guests {VM}")[0] == 0
    site.bmc_errors["pve03"] = BmcUnreachable("pve03", "no response")

    assert site.screen(f"{FAILOVER} --confirm 'pve03, accept data loss'")[0] == 3
    site.type(FAILOVER, STATED)

    assert site.guests_not_running() == []


def test_an_interrupted_failover_is_resumed_with_its_statement(site):
    site.stage.after("^pvesr disable 105", lambda _: setattr(site.model["pve02"], "pmxcfs", "stopped"), times=1)
    assert site.type(FAILOVER, STATED)[0] == 20
    site.model["pve02"].pmxcfs = "running"

    site.type("pvefleet run.resume --yes")

    assert site.guests_not_running() == []


def test_node_evidence_leads_to_a_failover_with_the_statement(site):
    assert site.type("pvefleet node.evidence pve03 --confirm 'pve03 is off' --reason unplugged")[0] == 4
    advised = site.last_line[site.last_line.index("node.evidence") :]

    assert site.type(f"pvefleet {advised}", {"State how": "unplugged"})[0] == 0

    assert site.last_line.endswith("--off pve03='bmc-unreachable: unplugged'")


def test_a_removal_does_not_offer_to_power_off_a_node(site):
    assert site.type(FAILOVER, STATED)[0] == 0
    let_the_bmc_report_on(site)

    code, text = site.type("pvefleet cluster.remove pve03 --dead")

    assert code == 3
    assert "EVD-E-0001" in text
