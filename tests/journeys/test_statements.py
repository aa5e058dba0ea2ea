"""The question whether a node is off, the offer to power it off, and for how long the answer serves later commands."""

from __future__ import annotations

import pytest

from pvefleet.core.program import PROGRAM
from pvefleet.engine.statements import MAX_AGE
from tests.journeys.dead_node import CT, VM, Setup, Storage
from tests.journeys.dead_node_prompts import ACCEPT, FAILOVER, HOW, IS_OFF, POWER_OFF, STATED, Site


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path, Setup(changes_workstation=True))


@pytest.fixture
def half_rescued(site):
    assert site.type(f"{FAILOVER} --guests {VM}", STATED)[0] == 0
    site.wait(600.0)
    return site


def assert_statement_is_required(site):
    code, text = site.type(FAILOVER, {IS_OFF: "n"})
    assert (code, site.model.owner(CT)) == (3, "pve03"), text


def test_the_failover_asks_once_and_starts_the_guests_without_an_agent(site):
    code, text = site.type(FAILOVER, STATED)

    assert (code, site.guests_not_running()) == (0, [])
    assert "assumed to have been running (no black box record): VM 104, CT 105" in text


def test_the_plan_says_how_to_exclude_a_guest_that_may_have_been_stopped_on_purpose(site):
    _, text = site.type(FAILOVER, {**STATED, ACCEPT: ""})
    assert "exclude any that was stopped on purpose, as in --guests @all,-104" in text

    site.type(f"{FAILOVER} --guests @all,-104", STATED)
    _, text = site.type(FAILOVER, {ACCEPT: ""})

    assert (site.model.nodes_running(VM), site.model.nodes_running(CT)) == ([], ["pve01"])
    assert "VM 104 if it was stopped on purpose, use --start none" in text


@pytest.mark.parametrize(
    "answers", [{IS_OFF: ""}, {IS_OFF: "y", HOW: ""}, {IS_OFF: "y", HOW: "how you verified it"}], ids=str
)
def test_the_failover_changes_nothing_without_a_complete_answer(site, answers):
    assert site.type(f"{FAILOVER} --yes", answers)[0] in (2, 3)
    assert site.stage.commands("^(pvesr disable|qm start|pct start)") == []


def test_a_sign_of_life_while_the_question_is_open_refuses_the_failover(site):
    def answer_late():
        site.answers_ping = True
        return "plug pulled"

    code, text = site.type(FAILOVER, {IS_OFF: "y", HOW: answer_late})

    assert (code, site.model.owner(VM)) == (3, "pve03")
    assert "EVD-E-0001" in text


def test_without_a_terminal_the_last_line_works_once_its_placeholder_is_replaced(site):
    code, lines = site.screen(FAILOVER)
    command = lines[-1][lines[-1].index("fab guest.failover") :]

    assert code == 3
    assert site.screen(command)[0] == 2
    assert site.screen(command.replace("how you verified it", "plug pulled"))[0] == 0
    assert site.guests_not_running() == []


def test_a_statement_serves_a_second_failover_on_another_workstation(half_rescued):
    code, text = half_rescued.type(FAILOVER, {ACCEPT: STATED[ACCEPT]})

    assert (code, half_rescued.guests_not_running()) == (0, [])
    assert "stated 10m ago (plug pulled)" in text


def test_node_evidence_uses_a_journaled_statement(half_rescued):
    assert half_rescued.type("pvefleet node.evidence pve03")[0] == 0


def test_a_statement_does_not_serve_after_the_node_has_rejoined_and_failed_again(half_rescued):
    half_rescued.stage.power_on("pve03")
    half_rescued.wait(60.0)
    half_rescued.stage.power_off("pve03")
    half_rescued.wait(3600.0)

    assert_statement_is_required(half_rescued)


def test_a_statement_does_not_serve_after_a_day(half_rescued):
    half_rescued.model["pve01"].clock += MAX_AGE

    assert_statement_is_required(half_rescued)


def test_a_sign_of_life_revokes_the_statement_on_all_workstations(half_rescued):
    half_rescued.answers_ping = True
    assert half_rescued.type(FAILOVER)[0] == 3
    half_rescued.answers_ping = False

    assert_statement_is_required(half_rescued)


@pytest.mark.parametrize("command", [f"{FAILOVER} --plan", "pvefleet node.evidence pve03"])
def test_a_sign_of_life_in_a_read_only_command_revokes_the_statement_on_its_workstation(half_rescued, command):
    half_rescued.setup, half_rescued.answers_ping = Setup(), True
    journals = sorted(half_rescued.stage.node("pve01").rglob("journal"))
    before = [journal.read_text() for journal in journals]
    half_rescued.type(command)
    half_rescued.answers_ping = False

    assert_statement_is_required(half_rescued)
    assert before
    assert [journal.read_text() for journal in journals] == before


def test_a_statement_does_not_serve_if_the_silent_nodes_together_could_have_quorum(site):
    site.stage.power_off("pve02")
    site.wait(60.0)
    answers = {"Is pve02 powered off?": "y", HOW: "fire", IS_OFF: "y", "How do you": "fire", "Type": "expected 1"}
    assert site.type("pvefleet cluster.expected 1", answers)[0] == 0

    assert_statement_is_required(site)


def test_the_statement_for_the_expected_votes_of_two_nodes_serves_the_failover(tmp_path):
    site = Site(tmp_path, Setup(nodes=2))
    answers = {"Is pve02 powered off?": "y", HOW: "fire", "Type": "expected 1"}
    assert site.type("pvefleet cluster.expected 1", answers)[0] == 0

    site.type("pvefleet guest.failover pve02", {"Type": "pve02, accept data loss"})

    assert site.guests_not_running() == []


def test_guest_start_needs_no_statement_after_a_failover_that_left_the_guests_stopped(tmp_path):
    site = Site(tmp_path, Setup(has_agent=True, changes_workstation=True))
    _, text = site.type("pvefleet guest.failover pve03 --start onboot", STATED)
    assert "moved but not started (onboot is not set)" in text
    assert site.last_line == f"next: {PROGRAM} guest.start 104,105"

    site.type("pvefleet guest.start 104,105", {"Start 2 guests": "y"})

    assert site.guests_not_running() == []


@pytest.mark.parametrize(
    ("options", "answers"),
    [
        ("", {IS_OFF: "y", HOW: "plug pulled", "Start 2 guests": "y"}),
        (" --off pve03=unplugged --confirm 'pve03 is off'", {}),
        (" --accept GST-W-0043=unplugged --yes", {}),
    ],
)
def test_guest_start_needs_a_statement_after_a_manual_move(tmp_path, options, answers):
    site = Site(tmp_path, Setup(has_agent=True, is_moved_by_hand=True))
    assert site.type("pvefleet guest.start 104,105 --yes")[0] == 3

    site.type(f"pvefleet guest.start 104,105{options}", answers)

    assert site.guests_not_running() == []


def test_guest_start_still_takes_the_accepted_risk_if_the_bmc_confirms_the_power_off(tmp_path):
    site = Site(tmp_path, Setup(has_agent=True, has_bmc=True, is_moved_by_hand=True))

    assert site.type("pvefleet guest.start 104,105 --accept GST-W-0043=unplugged --yes")[0] == 0


@pytest.mark.parametrize("shows_sign_of_life", [False, True])
def test_run_resume_asks_again_only_if_the_node_has_shown_a_sign_of_life(site, shows_sign_of_life):
    def interrupt(_call):
        site.answers_ping = shows_sign_of_life
        site.model["pve02"].pmxcfs = "running" if shows_sign_of_life else "stopped"

    site.stage.after("^pvesr disable 105", interrupt, times=1)
    assert site.type(FAILOVER, STATED)[0] == 20
    site.answers_ping, site.model["pve02"].pmxcfs = False, "running"

    site.type("pvefleet run.resume --yes", {"Type 'pve03 is off'": "pve03 is off"} if shows_sign_of_life else {})

    assert site.guests_not_running() == []


def test_the_failover_offers_to_power_off_a_node_whose_bmc_reports_power_on(tmp_path):
    site = Site(tmp_path, Setup(has_bmc=True))
    site.hang()
    assert site.type(f"{FAILOVER} --yes", {POWER_OFF: "n"})[0] == 3
    assert site.screen(FAILOVER)[1][-1].endswith("node.power pve03 off")
    assert site.model["pve03"].is_powered

    site.type(FAILOVER, {POWER_OFF: "y", ACCEPT: STATED[ACCEPT]})

    assert (site.model["pve03"].is_powered, site.guests_not_running()) == (False, [])


def test_the_failover_does_not_power_off_a_node_that_rejoins_while_the_question_is_open(tmp_path):
    site = Site(tmp_path, Setup(has_bmc=True))
    site.hang()

    def rejoin():
        site.model["pve03"].corosync = "stopped"
        site.stage.power_on("pve03")
        site.wait(30.0)
        return "y"

    assert site.type(FAILOVER, {POWER_OFF: rejoin})[0] == 3
    assert site.type(FAILOVER)[0] == 3
    assert site.model["pve03"].is_powered


def test_a_failover_that_can_move_no_guest_asks_nothing_and_leads_to_the_backups(tmp_path):
    site = Site(tmp_path, Setup(Storage.BACKUPS))

    code, text = site.type(FAILOVER)

    assert code == 3
    assert "the newest backup is up to 2h" in text
    assert site.last_line.endswith("guest.restore 104,105")


def test_a_failover_says_that_a_guest_has_neither_a_replica_nor_a_backup(site):
    site.model.vm(106, "pve03", "scsi0: local-zfs:vm-106-disk-0,size=4G\n")
    missing = "no replica and no backup of guest 106"

    assert missing in site.type(FAILOVER, STATED)[1]
    assert missing in site.type(FAILOVER)[1]
    assert site.last_line == f"{PROGRAM} node.why pve03"


def test_the_statement_of_a_failover_serves_the_restore_of_the_guest_that_it_left_behind(site):
    world = site.model
    world.vm(106, "pve03", "memory: 512\nscsi0: local-zfs:vm-106-disk-0,size=4G\n")
    world.backup(106, world.shared.confs[world.place(106)], age=7200)
    site.type(FAILOVER, STATED)
    assert site.last_line == f"next: {PROGRAM} guest.restore 106"

    site.type(site.last_line.removeprefix("next: "), {"Type 'reset to backup'": "reset to backup"})

    assert world.nodes_running(106) == [world.owner(106)]


def test_a_restore_warns_that_a_failover_of_shared_disks_loses_nothing(tmp_path):
    site = Site(tmp_path, Setup(Storage.SHARED, has_bmc=True))

    _, text = site.type("pvefleet guest.restore 104 --plan")

    assert "guest 104 is on shared storage: a failover loses no data, but the backup is 2h" in text
    assert "guest.failover pve03 --guests 104" in text
