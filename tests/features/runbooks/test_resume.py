"""A runbook is resumed on the in-memory cluster after the operator or the cluster has changed something."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from pvefleet.cli import change
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.core.errors import UnreachableReason
from pvefleet.engine.journal import read_entries, read_header
from pvefleet.features.runbooks import run_command
from pvefleet.features.runbooks.run_report import run_report
from tests.support.runbook_player import BYSTANDER, Killed, RunbookPlayer, Screen, replicated_cluster
from tests.support.runbooks import FRONT_MATTER

pytestmark = pytest.mark.slow

LOST_NODE = "runbook.run lost-node --set node=pve02 --yes"
DATA_LOSS = "--confirm 'pve02 is off, accept data loss'"
FAIL_OVER_920 = f"guest.failover pve02 --guests 920 --off pve02=unplugged {DATA_LOSS}"


@pytest.fixture
def player(tmp_path: Path) -> RunbookPlayer:
    return replicated_cluster(tmp_path, 920, 921)


def resume(player: RunbookPlayer, options: str = "") -> Screen:
    return player.type(f"run.resume {player.runbook_run.header.id} --yes {options}")


def start_own_runbook(player: RunbookPlayer, body: str) -> Screen:
    (file := player.directory / "own.md").write_text(FRONT_MATTER.format("") + body)
    return player.type(f"runbook.run {file} --yes")


def interrupt_at_the_failover_prompt(player: RunbookPlayer) -> None:
    player.lose("pve02")
    unplugged = player.type(LOST_NODE).next_command
    with patch.object(change, "confirm_plan", side_effect=KeyboardInterrupt):
        assert player.type(unplugged).exit_code == 130


def kill_before_results(player: RunbookPlayer) -> None:
    """Kill the runbook once, after its next command has finished and before that is journaled."""

    def kill(_step: str, phase: str) -> None:
        if phase == "result":
            player.before_entry = lambda _step, _phase: None
            raise Killed

    player.before_entry = kill


def rewrite_as_release_0_5(player: RunbookPlayer) -> None:
    """Remove the premises and the command IDs from every copy of the runbook's journal."""
    for path in player.directory.rglob(f"{player.runbook_run.header.id}/header"):
        header, journal = read_header(path.read_text()), path.with_name("journal")
        stored = json.loads(header.premise)
        for step in stored["steps"]:
            del step["premise"], step["ends_premise"]
        path.write_text(f"{replace(header, premise=json.dumps(stored)).line}\n")
        entries = (replace(e, why="") if e.phase == "intent" else e for e in read_entries(journal.read_text()))
        journal.write_text("".join(f"{entry.line}\n" for entry in entries))


def isolate_pve02(player: RunbookPlayer) -> Callable[[], None]:
    """Cut the network of pve02, and return the function that repairs it."""
    node = player.model["pve02"]
    node.partition, node.unreachable = 1, UnreachableReason.TIMEOUT
    player.wait(30)

    def repair() -> None:
        node.partition, node.unreachable = 0, None
        player.wait(30)

    return repair


@pytest.mark.parametrize("is_old_journal", [False, True])
def test_lost_node_fails_over_the_remaining_guest_after_the_operator_has_failed_over_another(
    player: RunbookPlayer, is_old_journal: bool
) -> None:
    interrupt_at_the_failover_prompt(player)
    if is_old_journal:
        rewrite_as_release_0_5(player)
    assert player.type(FAIL_OVER_920).exit_code == 0

    player.type(resume(player).next_command)

    assert player.model.running_on == {BYSTANDER: "pve01", 920: "pve03", 921: "pve03"}, player
    assert player.phases()["Repair pve02"] == "paused"


@pytest.mark.parametrize("is_job_enabled", [False, True])
def test_lost_node_skips_a_failover_that_the_operator_has_completed_but_checks_the_jobs_before_the_repair(
    tmp_path: Path, is_job_enabled: bool
) -> None:
    player = replicated_cluster(tmp_path, 920, ha=[922])
    interrupt_at_the_failover_prompt(player)
    player.type(FAIL_OVER_920)
    if is_job_enabled:
        player.stage.run("pve03", "pvesr enable 920-0")

    resume(player)

    assert player.phases()["Disable replication to pve02"] == "done", player
    assert player.phases()["Repair pve02"] == ("refused" if is_job_enabled else "paused")


def test_the_failover_step_cannot_be_marked_as_done_while_a_guest_is_left_on_the_dead_node(player) -> None:
    interrupt_at_the_failover_prompt(player)
    player.type(FAIL_OVER_920)

    screen = resume(player, "--confirm '5 done'")

    assert (screen.exit_code, "these guests have left pve02" in screen.text) == (21, True)


def test_a_runbook_leads_to_another_open_run_instead_of_resuming_it(player: RunbookPlayer) -> None:
    with patch.object(change, "confirm_plan", side_effect=KeyboardInterrupt):
        start_own_runbook(player, "## a\n```sh\npvefleet snapshot.create 920 own\n```\n")
    player.kill_at("^qm snapshot")
    player.type(f"snapshot.create {BYSTANDER} other --yes")

    screen = resume(player)

    assert screen.next_command == f"run.show {player.runs()[-1].header.id}", player
    assert not player.runs()[-1].closed


def test_a_command_whose_run_has_finished_is_not_repeated_but_the_next_one_with_that_task_runs(player) -> None:
    kill_before_results(player)
    start_own_runbook(player, "## a\n```sh\npvefleet snapshot.create 920 one\npvefleet snapshot.create 920 two\n```\n")

    assert resume(player).exit_code == 0
    assert [line.split()[-1] for line in player.started] == ["one", "two"]


def test_a_command_that_was_killed_is_resumed_by_its_id_which_was_journaled_first(player: RunbookPlayer) -> None:
    player.kill_at("^qm snapshot")
    start_own_runbook(player, "## a\n```sh\npvefleet snapshot.create 920 one\n```\n")
    runbook, child = player.runs()

    assert runbook.entries[-1].why == f"command 1 has the ID {child.header.id.rpartition('-')[2]}"
    assert resume(player).exit_code == 0
    assert player.started[-1] == f"run.resume --yes {child.header.id}"


@pytest.mark.parametrize("moment", ["at the prompt", "during the run", "after the run"])
def test_guest_locked_ends_if_the_lock_is_gone_after_its_command_was_interrupted(player, moment: str) -> None:
    player.model.set_lock(920, "backup")
    with ExitStack() as stack:
        if moment == "at the prompt":
            stack.enter_context(patch.object(change, "confirm_plan", side_effect=KeyboardInterrupt))
        elif moment == "during the run":
            player.kill_at("^qm unlock")
        else:
            player.stage.after("^qm unlock", lambda _call: kill_before_results(player))
        player.type("runbook.run guest-locked --set guest=920 --yes")
    player.model.set_lock(920, "")

    assert resume(player).exit_code == 0, player


def test_a_command_that_starts_no_run_is_repeated_after_a_kill(player: RunbookPlayer) -> None:
    kill_before_results(player)
    start_own_runbook(player, "## a\n```sh\npvefleet guest.list\n```\n")

    assert (resume(player).exit_code, player.started) == (0, ["guest.list", "guest.list"])


def test_a_command_with_several_runs_is_repeated_although_its_first_run_has_finished(player: RunbookPlayer) -> None:
    def run_one_stage(commands: ChildCommands, fleet, _tokens) -> int:
        with patch.dict(player.environment.variables, commands._variables(fleet)):
            player.type("ha.add 920 --yes")
        raise Killed

    player.children["ha.wizard"] = run_one_stage
    start_own_runbook(player, "## a\n```sh\npvefleet ha.wizard\n```\n")
    player.children["ha.wizard"] = lambda *_: 0

    assert [run.closed for run in player.runs()] == [False, True]
    assert (resume(player).exit_code, len(player.started)) == (0, 2)


@pytest.mark.parametrize("code", [4, 5])
def test_a_change_that_exits_with_the_code_of_a_finding_stops_its_step(player: RunbookPlayer, code: int) -> None:
    player.children |= {"node.evidence": lambda *_: code, "guest.start": lambda *_: code}

    screen = start_own_runbook(
        player, "## a\n```sh\nfab node.evidence pve02\nfab guest.start 920\nfab ha.status\n```\n"
    )

    assert (screen.exit_code, [line.split()[0] for line in player.started]) == (21, ["node.evidence", "guest.start"])


def test_a_failed_native_line_stops_its_block_unless_the_line_allows_the_failure(player: RunbookPlayer) -> None:
    lines = ("pvesr disable 1-0 || true", "pvesr disable 920-0", "pvesr disable 2-0", "pvesr disable 921-0")

    screen = start_own_runbook(player, "## a\n```console\n" + "".join(f"pve01# {line}\n" for line in lines) + "```\n")

    assert screen.exit_code == 21
    assert [job.id for job in player.model.replication_jobs.values() if job.is_disabled] == ["920-0"]


def test_a_step_whose_command_fails_twice_leads_to_the_changes(player: RunbookPlayer) -> None:
    first = start_own_runbook(player, "## a\n```console\npve01# pvesr disable 2-0\n```\n")

    second = player.type(first.next_command)

    assert first.next_command.startswith("run.resume")
    assert (second.exit_code, second.next_command) == (21, "cluster.changes")


def test_lost_node_is_closed_by_its_last_lines_if_the_isolated_node_returns_during_the_pause(player) -> None:
    repair = isolate_pve02(player)
    paused = player.type(LOST_NODE)
    repair()

    refused = player.type(paused.next_command)
    closed = player.type(refused.next_command)

    assert refused.next_command == f"run.clean --run {player.runbook_run.header.id} --yes", player
    assert (closed.exit_code, player.runbook_run.closed, player.started) == (0, True, ["cluster.status"])
    assert closed.next_command == "cluster.status"


def test_lost_node_of_release_0_5_is_closed_before_the_failover_if_the_node_has_returned(player) -> None:
    repair = isolate_pve02(player)
    paused = player.type(LOST_NODE)
    rewrite_as_release_0_5(player)
    repair()

    assert player.type(paused.next_command).next_command.startswith("run.clean"), player
    assert player.model.running_on[920] == "pve02"


@pytest.mark.parametrize(("is_of_0_6", "option"), [(False, ""), (True, " --start onboot")])
def test_a_resumed_runbook_keeps_the_default_start_of_its_release(player, is_of_0_6: bool, option: str) -> None:
    player.lose("pve02")
    start_own_runbook(player, "## a\n```sh\npvefleet guest.failover pve02\n```\n")
    for path in player.directory.rglob(f"{player.runbook_run.header.id}/header") if is_of_0_6 else ():
        header = read_header(path.read_text())
        path.write_text(f"{replace(header, options=json.dumps({'name': 'own', 'set': {}})).line}\n")
    player.started.clear()

    resume(player)

    assert [line.replace(" --yes", "") for line in player.started] == [f"guest.failover pve02{option}"]


def test_a_peer_without_corosync_does_not_count_as_the_end_of_the_outage(player: RunbookPlayer) -> None:
    player.lose("pve02")
    paused = player.type(LOST_NODE)
    player.stage.run("pve01", "systemctl stop corosync")

    screen = player.type(paused.next_command)

    is_unknown = "could not check whether pve02 is not in the corosync membership" in " ".join(screen.text.split())
    assert (is_unknown, screen.next_command.split()[0]) == (True, "run.resume"), player


def test_no_run_starts_if_the_fault_has_gone_while_the_first_prompt_was_open(player: RunbookPlayer) -> None:
    repair = isolate_pve02(player)

    with patch.object(run_command, "require_consent", lambda *_, **__: repair()):
        screen = player.type(LOST_NODE.removesuffix(" --yes"))

    assert (screen.exit_code, player.runs()) == (3, [])


def test_lost_node_advises_closing_if_the_node_returns_while_the_prompt_of_its_command_is_open(player) -> None:
    player.lose("pve02")
    unplugged = player.type(LOST_NODE).next_command

    def answer_late(report, **_options) -> str:
        player.bring_back("pve02")
        return report.confirmation

    with patch.object(change, "confirm_plan", answer_late):
        screen = player.type(unplugged)

    assert (screen.next_command.split()[0], player.model.running_on[920]) == ("run.clean", "pve02"), player


def test_lost_quorum_is_closed_and_leads_to_its_open_run_if_the_nodes_return_after_a_kill(player) -> None:
    player.lose("pve02", "pve03")
    player.kill_at("^corosync-quorumtool -e")
    screen = player.type("runbook.run lost-quorum --set node=pve01 --yes")
    while screen.exit_code is not None:
        (awaited,) = (step.awaits for step in run_report(player.runbook_run).steps if step.awaits)
        screen = resume(player, f"--confirm '{awaited}'")
    player.bring_back("pve02", "pve03")

    closed = player.type(resume(player).next_command)

    assert (player.runbook_run.closed, closed.next_command) == (True, f"run.show {player.runs()[-1].header.id}"), player


def test_only_the_screen_with_the_plan_has_its_confirmation_text_on_the_last_line(player: RunbookPlayer) -> None:
    player.lose("pve02")

    with_plan = player.type(player.type(LOST_NODE).next_command)
    shown_later = player.type(f"run.show {player.runbook_run.header.id}")

    assert (DATA_LOSS in with_plan.next_command, "worst-case data loss" in with_plan.text) == (True, True)
    assert shown_later.next_command == f"run.resume {player.runbook_run.header.id}"


def test_the_last_line_does_not_confirm_a_plan_with_a_critical_finding(player: RunbookPlayer) -> None:
    plan = {"exit_code": 0, "confirmation": "kill pve02", "findings": [{"code": "EVD-E-0006", "severity": "critical"}]}
    player.children["node.power"] = lambda *_: 3

    with patch("pvefleet.features.runbooks.execution_io_command.ClusterIO._plan", return_value=plan):
        screen = start_own_runbook(player, "## a\n```sh\npvefleet node.power pve02 off\n```\n")

    assert ("--confirm 'kill pve02'" in screen.text, "--confirm" in screen.next_command) == (True, False)


def test_the_last_line_does_not_answer_a_question(player: RunbookPlayer) -> None:
    screen = start_own_runbook(player, "## a\n- ask: Overwrite the replicas?\n")

    assert all(f"--confirm '1 {answer}' --yes" in screen.text for answer in ("yes", "no"))
    assert screen.next_command == f"run.resume {player.runbook_run.header.id} --yes"


def test_a_step_that_disables_replication_cannot_be_marked_as_done_while_the_job_is_enabled(player) -> None:
    player.stage.fail("^pvesr disable", times=1)
    start_own_runbook(player, "## a\n```sh\npvefleet replication.disable 920-0\n```\n")

    assert resume(player, "--confirm '1 done'").exit_code == 21, player
    player.type("run.clean --yes --run " + player.runs()[-1].header.id)
    player.stage.run("pve01", "pvesr disable 920-0")
    assert resume(player, "--confirm '1 done'").exit_code == 0, player
