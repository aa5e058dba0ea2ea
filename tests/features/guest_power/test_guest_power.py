"""guest.start, shutdown, stop, reboot and resume: order, obstacles, failures, undo and resume."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.facts.agent.black_box import BLACK_BOX, LastGuest, LastSeen
from pvefleet.facts.observation import Seen
from pvefleet.features.guest_power.premise import PowerGuest
from pvefleet.features.guest_power.procedures import (
    ChangePower,
    RebootGuests,
    ResumeGuests,
    ShutDownGuests,
    StartGuests,
    StopGuests,
)
from pvefleet.features.guest_power.steps import power_waves
from pvefleet.features.guests.startup import Startup
from tests.support import kill_sweep
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage, stage_with_paused_vm, stage_with_stopped_guests
from tests.support.task_logs import add_task

RUN = "20261121-032104-0001"


def plan(stage: Stage, procedure: ChangePower, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context(), accepts), accepts).report


def run(process: Process, procedure: ChangePower) -> RunReport:
    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert planned.report.refusals == (), planned.report
    return runs.start(planned, process.run_context(), RUN)


def commands(stage: Stage) -> list[str]:
    return [line for _, line in stage.commands_run]


def running(stage: Stage) -> list[int]:
    return [vmid for vmid in (100, 101, 102, 103) if stage.world.statuses(vmid)[vmid] == "running"]


def failures(report: RunReport) -> dict[str, str]:
    return {step.id: step.why for step in report.steps if step.phase in ("stuck", "refused")}


def add_to_config(stage: Stage, text: str) -> None:
    stage.world.shared.confs["pve01", "qemu", 100] += text


def lose_quorum(stage: Stage, survivor: str = "pve01") -> None:
    for name in stage.world.nodes.keys() - {survivor}:
        stage.world.kill(name)
    stage.world[survivor].pmxcfs = "read-only"


def test_startup_delay_affects_only_later_guests_with_the_same_node_and_order() -> None:
    specs = ((100, "a", None, 0), (101, "a", 1, 9), (102, "a", 1, 0), (103, "b", 1, 0), (104, "b", 0, 0))
    chosen = [PowerGuest(vmid, "qemu", node, startup=Startup(order, up)) for vmid, node, order, up in specs]

    starts, stops = (power_waves(chosen, powers_off=powers_off) for powers_off in (False, True))
    assert [[guest.vmid for guest in wave] for wave in starts] == [
        [104],
        [101, 103],
        [102],
        [100],
    ]
    assert [[guest.vmid for guest in wave] for wave in stops] == [
        [100],
        [103, 102, 101],
        [104],
    ]


@pytest.mark.slow
def test_guest_start_follows_the_startup_order_and_waits_for_the_startup_delay(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    times = list[float]()
    stage.before("^(qm|pct) start", lambda _: times.append(stage.now))

    assert run(stage.process("one"), StartGuests("@all")).state is RunState.DONE
    assert commands(stage) == ["qm start 101", "pct start 102", "ha-manager set vm:103 --state started", "qm start 100"]
    assert times[1] - times[0] >= 20


@pytest.mark.slow
def test_guest_shutdown_uses_the_reverse_startup_order_and_its_undo_starts_the_guests_in_order(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    procedure = ShutDownGuests("@all", timeout=90)

    assert "HA stops VM 103 by force" in " ".join(plan(stage, procedure).impact)
    assert run(stage.process("one"), procedure).state is RunState.DONE
    assert commands(stage) == [
        "ha-manager crm-command stop vm:103 90",
        "qm shutdown 100 --timeout 90",
        "pct shutdown 102 --timeout 90",
        "qm shutdown 101 --timeout 300",
    ]

    site = stage.process("two").run_context()
    (known,) = journal_copies.read_runs(site).runs
    assert runs.undo(known, procedure, site, 2, list(site.nodes.values())).state is RunState.UNDONE
    assert commands(stage)[4:6] == ["qm start 101", "pct start 102"]
    assert running(stage) == [100, 101, 102, 103]


@pytest.mark.slow
def test_failed_guest_start_quotes_the_task_log_and_later_guests_still_start(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    stage.world.obstacles["start", 101] = "no such bridge"
    add_task(stage.world["pve01"], "qmstart", 101, "no such bridge", "bridge 'vmbr9' does not exist")

    report = run(stage.process("one"), StartGuests("@all"))

    assert failures(report) == {"start/101": "task qmstart failed: bridge 'vmbr9' does not exist; no such bridge"}
    assert (report.exit_code, running(stage)) == (ExitCode.NEEDS_HANDS, [100, 102, 103])
    assert not journal_copies.read_runs(stage.process("leases").run_context()).leases


@pytest.mark.slow
def test_failed_guest_start_reports_its_own_error_instead_of_that_of_an_older_task(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    stage.world.obstacles["start", 100] = "no such bridge"
    add_task(stage.world["pve01"], "qmstart", 100, "volume does not exist")

    assert failures(run(stage.process("one"), StartGuests("100"))) == {"start/100": "no such bridge (exit status 255)"}


@pytest.mark.slow
def test_guest_shutdown_that_times_out_leaves_the_guest_running_and_suggests_guest_stop(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    stage.world.shutdown_seconds[100] = 9000

    report = run(stage.process("one"), ShutDownGuests("100,101"))

    assert (list(failures(report)), running(stage)) == (["shutdown/100"], [100, 102, 103])
    assert any(line.endswith("guest.stop 100") for line in report.next)


@pytest.mark.slow
def test_guest_stop_requires_confirmation_and_passes_overrule_shutdown_only_where_pve_supports_it(
    tmp_path: Path,
) -> None:
    stage = make_power_stage(tmp_path)
    stage.world["pve01"].overrides["detached-tasks"] = (0, "task guest-100\nunit active\nsaid\n", "")
    stage.world["pve02"].version = "8.1.4"

    assert plan(stage, StopGuests("100")).confirmation == "cut power to 100"
    assert run(stage.process("one"), StopGuests("100,102")).state is RunState.DONE
    assert commands(stage) == ["qm stop 100 --overrule-shutdown 1", "pct stop 102"]


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [RebootGuests("100"), ResumeGuests("101")], ids=lambda procedure: procedure.name)
def test_guest_reboot_and_resume_fail_if_the_qm_command_exits_0_without_an_effect(
    procedure: ChangePower, tmp_path: Path
) -> None:
    stage = make_power_stage(tmp_path)
    stage.world.qemu_states[101] = "io-error"  # type: ignore[attr-defined]
    stage.ignore()

    assert run(stage.process("one"), procedure).exit_code is ExitCode.NEEDS_HANDS


@pytest.mark.slow
def test_guest_stop_of_an_ha_guest_fails_within_a_minute_if_the_crm_drops_the_request(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    stage.ignore()

    assert "still started" in failures(run(stage.process("one"), StopGuests("103")))["stop/103"]
    assert stage.now - NOW < 60


@pytest.mark.parametrize(
    ("build", "procedure"),
    [
        (make_power_stage, StartGuests("@all")),
        (make_power_stage, ResumeGuests("@all")),
        (stage_with_stopped_guests, StopGuests("@all")),
    ],
)
def test_guest_power_commands_have_nothing_to_do_for_guests_in_the_target_state(
    build: Any, procedure: ChangePower, tmp_path: Path
) -> None:
    report = plan(build(tmp_path), procedure)

    assert (report.steps, report.refusals, report.exit_code) == ((), (), ExitCode.OK)


def test_guest_shutdown_still_plans_to_shut_down_a_crashed_guest_that_ha_would_restart(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    stage.world.statuses(103)[103] = "stopped"

    assert [step.id for step in plan(stage, ShutDownGuests("103")).steps] == ["shutdown/103"]


def ha_error(stage: Stage) -> None:
    stage.world.ha.manager["service_status"]["vm:103"]["state"] = "error"  # type: ignore[index]


def disarm(mode: str) -> Callable[[Stage], None]:
    return lambda stage: stage.world.ha.manager.update(disarm={"mode": mode, "state": "disarmed"})


def ssh_down(stage: Stage) -> None:
    stage.world["pve03"].unreachable = UnreachableReason.TIMEOUT


def split(stage: Stage) -> None:
    for part, node in enumerate(stage.world.nodes.values()):
        node.partition = part


def stale_lock(stage: Stage) -> None:
    add_to_config(stage, "lock: backup\n")


def stale_lock_and_dead_node(stage: Stage) -> None:
    stale_lock(stage)
    stage.world.kill("pve03")


def stale_lock_without_quorum(stage: Stage) -> None:
    stale_lock(stage)
    lose_quorum(stage)


def backing_up(stage: Stage) -> None:
    add_to_config(stage, "lock: backup\n")
    stage.world.task("pve01", "vzdump", 100)


OBSTACLES: list[tuple[Any, Callable[[Stage], object], ChangePower, str, str]] = [
    (
        stage_with_stopped_guests,
        lambda stage: stage.world.kill("pve01"),
        StartGuests("100"),
        "GST-E-0040",
        "failover pve01",
    ),
    (stage_with_stopped_guests, lose_quorum, StartGuests("100"), "GST-E-0041", "cluster.expected 1"),
    (stage_with_stopped_guests, split, StartGuests("100"), "GST-E-0041", "cluster.status"),
    (make_power_stage, lose_quorum, RebootGuests("100"), "GST-E-0041", "cluster.expected 1"),
    (
        make_power_stage,
        lambda stage: lose_quorum(stage, "pve02"),
        StopGuests("103"),
        "GST-E-0041",
        "cluster.expected 1",
    ),
    (
        stage_with_stopped_guests,
        lambda stage: stage.world["pve03"].unconfigured_vms.add(100),
        StartGuests("100"),
        "GST-E-0042",
        "list 100",
    ),
    (
        stage_with_stopped_guests,
        lambda stage: stage.world["pve03"].unconfigured_vms.add(100),
        StopGuests("100"),
        "GST-E-0042",
        "list 100",
    ),
    (stage_with_stopped_guests, ssh_down, StartGuests("100"), "GST-W-0043", "node.evidence pve03"),
    (make_power_stage, stale_lock, StopGuests("100"), "GST-E-0044", "guest.unlock 100"),
    (make_power_stage, stale_lock_and_dead_node, StopGuests("100"), "GST-E-0044", "guest.unlock 100"),
    (make_power_stage, stale_lock_without_quorum, ShutDownGuests("100"), "GST-E-0044", "qm shutdown 100 --skiplock 1"),
    (make_power_stage, backing_up, ShutDownGuests("100"), "GST-E-0044", "guest.list 100"),
    (stage_with_paused_vm, lambda _stage: None, StartGuests("100"), "GST-E-0045", "guest.resume 100"),
    (stage_with_paused_vm, lambda _stage: None, ShutDownGuests("100"), "GST-E-0045", "guest.resume 100"),
    (stage_with_stopped_guests, ha_error, StartGuests("103"), "GST-E-0046", "ha.recover 103"),
    (make_power_stage, ha_error, ShutDownGuests("103"), "GST-E-0046", "--state disabled"),
    (make_power_stage, disarm("freeze"), ShutDownGuests("103"), "GST-E-0046", "ha.arm"),
    (stage_with_stopped_guests, lambda _stage: None, RebootGuests("100"), "GST-I-0047", "guest.start 100"),
    (
        stage_with_stopped_guests,
        lambda stage: add_to_config(stage, "template: 1\n"),
        StartGuests("100"),
        "GST-I-0047",
        "list",
    ),
]


@pytest.mark.parametrize(("build", "spoil", "procedure", "code", "next_command"), OBSTACLES)
def test_guest_power_command_refuses_a_blocked_guest_and_names_the_fix(
    build: Any, spoil: Any, procedure: ChangePower, code: str, next_command: str, tmp_path: Path
) -> None:
    stage = build(tmp_path)
    spoil(stage)

    report = plan(stage, procedure)

    (finding,) = (finding for finding in report.findings if finding.code.startswith("GST"))
    assert (finding.code, report.exit_code) == (code, ExitCode.REFUSED)
    assert report.next_command.endswith(next_command)
    assert fix_problem(finding) == ""


def test_guest_start_is_allowed_once_the_risk_of_an_unreachable_cluster_member_is_accepted(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    ssh_down(stage)

    report = plan(stage, StartGuests("100"), Accept("GST-W-0043", "", "only sshd is down"))

    assert (report.refusals, report.steps[0].commands) == ((), ("pve01: qm start 100",))


@pytest.mark.slow
def test_guest_start_starts_the_guests_of_healthy_nodes_and_fails_for_those_of_a_dead_node(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    stage.world.kill("pve02")

    report = run(stage.process("one"), StartGuests("@all"))

    assert (report.exit_code, list(failures(report))) == (ExitCode.STOPPED_MIDWAY, ["start/102", "start/103"])
    assert commands(stage) == ["qm start 101", "qm start 100"]


@pytest.mark.parametrize("has_run_here", [False, True])
def test_guest_start_refuses_a_guest_last_seen_running_on_a_dead_node_unless_it_has_run_elsewhere_since(
    has_run_here: bool, tmp_path: Path
) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    stage.world.kill("pve03")
    if has_run_here:
        add_task(stage.world["pve01"], "qmstop", 100, "OK")
    facts = stage.process("plan").run_context().observe(plan_reads(StartGuests))
    record = LastSeen("pve03", NOW - 60, "", (LastGuest(100, "web", "running", ()),))
    holder = facts.nodes[0].with_value(BLACK_BOX, Seen("black box", (record,)))

    report = planning.plan(StartGuests("100"), replace(facts, nodes=(holder, *facts.nodes[1:])), ()).report

    assert bool(report.refusals) is not has_run_here


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [ShutDownGuests("100"), StopGuests("100")], ids=lambda procedure: procedure.name)
def test_guest_shutdown_and_stop_power_off_a_non_ha_guest_without_quorum(
    procedure: ChangePower, tmp_path: Path
) -> None:
    stage = make_power_stage(tmp_path)
    lose_quorum(stage)

    assert run(stage.process("one"), procedure).state is RunState.DONE
    assert 100 not in running(stage)


def test_guest_shutdown_uses_qm_directly_and_warns_while_ha_is_disarmed_in_ignore_mode(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    disarm("ignore")(stage)

    report = plan(stage, ShutDownGuests("103"))

    assert report.steps[0].commands == ("pve02: qm shutdown 103 --timeout 180",)
    assert "HA is disarmed, and will start VM 103 when it is armed again" in report.impact


@pytest.mark.parametrize("procedure", [StartGuests("100"), ResumeGuests("100")], ids=lambda procedure: procedure.name)
def test_guest_start_and_resume_plan_qm_start_for_a_hibernated_vm_despite_its_lock(
    procedure: ChangePower, tmp_path: Path
) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    add_to_config(stage, "lock: suspended\n")

    assert plan(stage, procedure).steps[0].commands == ("pve01: qm start 100",)


@pytest.mark.slow
def test_guest_start_refuses_a_guest_that_begins_running_on_another_node_during_the_run(tmp_path: Path) -> None:
    stage = stage_with_stopped_guests(tmp_path)
    stage.call_later(10.0, lambda: stage.world["pve03"].unconfigured_vms.add(100))

    assert failures(run(stage.process("one"), StartGuests("100,101"))) == {"start/100": "VM 100 is running on pve03"}
    assert commands(stage) == ["qm start 101"]


@pytest.mark.slow
def test_guest_shutdown_refuses_a_guest_that_is_added_to_ha_during_the_run(tmp_path: Path) -> None:
    stage = make_power_stage(tmp_path)
    stage.call_later(5.0, lambda: stage.world.add("vm:101", "pve01", exists=False))

    report = run(stage.process("one"), ShutDownGuests("101,103"))

    assert failures(report) == {"shutdown/101": "VM 101 is now managed by HA"}


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("build", "procedure", "expected"),
    [
        (stage_with_stopped_guests, StartGuests("100,102,103"), [100, 102, 103]),
        (make_power_stage, ShutDownGuests("102,103"), [100, 101]),
        (make_power_stage, StopGuests("100,102"), [101, 103]),
        (make_power_stage, RebootGuests("100,102"), [100, 101, 102, 103]),
        (stage_with_paused_vm, ResumeGuests("100"), [100, 101, 102, 103]),
    ],
    ids=["start", "shutdown", "stop", "reboot", "resume"],
)
def test_killed_guest_power_command_completes_on_resume_without_repeating_a_native_command(
    build: Any, procedure: ChangePower, expected: list[int], tmp_path: Path
) -> None:
    def check(stage: Stage, _moment: int) -> None:
        if report := resume_open_run(stage.process("two"), type(procedure)):
            assert (report.state, running(stage)) == (RunState.DONE, expected), report.steps
        assert len(commands(stage)) == len(set(commands(stage)))

    kill_sweep.sweep(tmp_path, build, lambda process: run(process, procedure), check)
