"""``cluster.status`` reports a stale lock with advice that works, and never a lock that is in use."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.sources.trials import ACTIVE_RESTORE_TEST, ActiveTrial
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.features.status.stale_locks import suspected_locks
from tests.support.fixes import fix_problem
from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.in_memory.world import World, make_storage_world
from tests.support.pasting import refusals_for_command

INCOMPLETE = "\n[half]\nsnapstate: delete\n"


def locked(config: str, status: str = "stopped") -> World:
    world = make_storage_world()
    world.vm(104, "pve02", config, status=status)
    return world


def guest_findings(facts: ClusterFacts) -> list[Finding]:
    return [finding for finding in status_report(facts).findings if finding.code.startswith(("GST", "SNP"))]


def findings_of(world: World) -> list[Finding]:
    return guest_findings(world.facts(*STATUS_SECTIONS))


def test_status_warns_about_a_stale_rollback_lock_and_advises_repeating_the_rollback() -> None:
    world = locked("onboot: 1\nlock: rollback\n\n[good]\nsnaptime: 1\n")

    report = status_report(world.facts(*STATUS_SECTIONS))

    (finding,) = report.findings
    assert (report.exit_code, finding.code) == (ExitCode.WARNING, "GST-W-0004")
    assert finding.commands == ("fab snapshot.rollback 104 good --start",)
    assert not refusals_for_command(world, finding.commands[0])


@pytest.mark.parametrize(
    ("config", "commands"),
    [
        ("onboot: 1\nlock: backup\n", ["guest.unlock 104", "guest.start 104"]),
        (
            "onboot: 1\nlock: rollback\n",
            ["guest.unlock 104 --accept SNT-W-0013='no snapshot to roll back to'", "guest.start 104"],
        ),
        ("lock: backup\n", ["guest.unlock 104"]),
        ("onboot: 1\ntemplate: 1\nlock: backup\n", ["guest.unlock 104"]),
        ("onboot: 1\nlock: create\n", ["guest.unlock 104"]),
        (
            f"onboot: 1\nlock: snapshot-delete\n{INCOMPLETE}",
            ["guest.unlock 104", "snapshot.delete 104 half", "guest.start 104"],
        ),
    ],
)
def test_stale_lock_advice_ends_with_a_start_only_for_a_complete_onboot_guest(config: str, commands: list[str]) -> None:
    (finding,) = findings_of(locked(config))

    assert finding.commands == tuple(f"fab {command}" for command in commands)
    assert fix_problem(finding) == ""


@pytest.mark.parametrize("case", ["running", "HA"])
def test_stale_lock_advice_omits_the_start_for_a_running_guest_or_an_ha_resource(case: str) -> None:
    world = locked("onboot: 1\nlock: backup\n", "running" if case == "running" else "stopped")
    if case == "HA":
        world.add("vm:104", "pve02", state="stopped", wanted="stopped", running=False)

    assert [finding.commands for finding in findings_of(world)] == [("fab guest.unlock 104",)]


@pytest.mark.parametrize(
    ("config", "task"),
    [
        ("lock: backup\n", ("pve02", "vzdump", "")),
        ("lock: snapshot\n\n[vzdump]\nsnapstate: prepare\n", ("pve02", "vzdump", "")),
        (f"lock: snapshot-delete\n{INCOMPLETE}", ("pve02", "qmdelsnapshot", 104)),
        ("lock: migrate\n", ("pve01", "qmigrate", 104)),
        ("lock: create\n", ("pve03", "qmclone", 900)),
        ("lock: suspended\n", None),
        ("lock: mounted\n", None),
        ("lock: fstrim\n", None),
    ],
)
def test_a_guest_lock_that_is_in_use_is_not_suspected_of_being_stale(
    config: str, task: tuple[str, str, int | str] | None
) -> None:
    world = locked(config)
    if task:
        world.task(*task)

    assert not suspected_locks(world.facts(*STATUS_SECTIONS))
    assert findings_of(world) == []


def test_an_open_console_task_does_not_hide_a_stale_lock() -> None:
    world = locked("lock: backup\n")
    world.task("pve02", "vncproxy", 104)

    assert [finding.code for finding in findings_of(world)] == ["GST-W-0004"]


@pytest.mark.parametrize(
    ("lock", "unread", "is_stale"), [("migrate", "pve01", False), ("backup", "pve01", True), ("backup", "pve02", False)]
)
def test_a_lock_is_stale_only_if_every_node_that_can_hold_it_was_read(lock: str, unread: str, is_stale: bool) -> None:
    world = locked(f"lock: {lock}\n")
    world[unread].overrides["machine-states"] = (124, "", "")

    assert bool(findings_of(world)) is is_stale


def test_a_guest_lock_is_not_reported_as_stale_without_quorum() -> None:
    world = locked("lock: backup\n")
    world.kill("pve01")
    world.kill("pve03")

    assert findings_of(world) == []


def test_a_backup_lock_is_not_reported_as_stale_while_startall_is_pending() -> None:
    world = locked("lock: backup\n")
    world["pve02"].overrides["machine-states"] = machine_states_answer({}, startall="waiting")

    assert findings_of(world) == []


def test_the_lock_of_an_active_restore_test_is_not_reported_as_stale() -> None:
    facts = locked("lock: create\n").facts(*STATUS_SECTIONS)
    test = Seen("", ActiveTrial("1f", 100, 104, started=True, timer_active=True))
    nodes = tuple(node.with_value(ACTIVE_RESTORE_TEST, test) for node in facts.nodes)

    assert guest_findings(replace(facts, nodes=nodes)) == []


@pytest.mark.parametrize(
    ("config", "code"), [("lock: disk\n", "GST-W-0004"), (f"lock: snapshot-delete\n{INCOMPLETE}", "SNP-W-0001")]
)
def test_status_and_check_report_a_lock_and_the_start_that_it_blocked_once(config: str, code: str) -> None:
    world = locked(f"onboot: 1\n{config}")
    answer = machine_states_answer({}, failed_starts=[failed_start(104, "VM is locked")])
    world["pve02"].overrides["machine-states"] = answer

    (finding,) = findings_of(world)

    assert (finding.code, finding.evidence[-1]) == (code, "onboot VM 104 on pve02 failed to start: VM is locked")
    assert check_report(world.facts(*checked_sections()), only=("GST", "SNP")).findings == (finding,)
