"""Test the output of plans, run summaries, run lists and progress, for runs with few and with many steps."""

from __future__ import annotations

import io
import json
import re
import time
from dataclasses import fields, replace
from pathlib import Path

import jsonschema
import pytest

from pvefleet.cli.views.console import console
from pvefleet.cli.views.output import PARENT_CLUSTER_VARIABLE, inherited_output
from pvefleet.cli.views.progress import Bar
from pvefleet.cli.views.run import print_plan, print_run, print_runs
from pvefleet.core.advice import pvefleet_step, remark, suggest
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.reports.run_list import RunListReport, RunRow
from pvefleet.engine.reports.runs import (
    PlannedStep,
    PlanReport,
    RunEvent,
    RunReport,
    RunState,
    RunStep,
    ShownRun,
    TakenRisk,
)
from tests.support.report_output import present

SCHEMAS = Path(__file__).resolve().parents[3] / "docs" / "schemas"


def render_plan(steps: int) -> str:
    planned = tuple(
        PlannedStep(f"create/{n}", f"snapshot of VM {n}", (), 14400.0, n, actions=(("pve01", f"qm snapshot {n}"),))
        for n in range(steps)
    )
    return shown(PlanReport("lab", "snapshot.create", planned, (), (), (), ""))


def shown(report: PlanReport | RunReport, width: int = 100) -> str:
    out = io.StringIO()
    if isinstance(report, PlanReport):
        print_plan(report, console(out, width))
    else:
        print_run(report, console(out, width))
    return "".join(f"{line.rstrip()}\n" for line in out.getvalue().splitlines())


def make_run_report(*phases: str, state: RunState = RunState.PARTLY) -> RunReport:
    steps = tuple(
        RunStep(f"create/{n}", f"VM {n}", phase, "it is locked" * (phase != "done"), "")
        for n, phase in enumerate(phases)
    )
    return RunReport("r", "lab", "snapshot.create", state, "me", "now", steps, summary="take snapshots")


def render_run(*phases: str, state: RunState = RunState.PARTLY) -> str:
    return shown(make_run_report(*phases, state=state))


def test_run_list_json_is_an_array_and_its_notes_go_to_stderr(
    capsys: pytest.CaptureFixture[str],
) -> None:
    rows = tuple(RunRow(name, "cluster.set-totem", RunState.DONE, "me", "now", (4, 4), 0) for name in ("new", "old"))

    present(RunListReport("lab", rows, ("pve03: no answer",), (), all_unread=False), as_json=True)

    captured = capsys.readouterr()
    document = json.loads(captured.out)
    assert [row["id"] for row in document] == ["new", "old"]
    jsonschema.validate(document, json.loads((SCHEMAS / "run.list.json").read_text()))
    assert captured.err == "note  pve03: no answer\n"


def test_short_plan_shows_every_command_and_a_long_plan_only_the_first() -> None:
    assert render_plan(3).count("qm snapshot") == 3
    many = render_plan(50)
    assert many.count("snapshot of VM") == 50
    assert many.count("qm snapshot") == 1


def test_plan_shows_a_command_shared_by_nodes_once_and_indents_wrapped_lines() -> None:
    actions = (*((f"pve0{n}", "corosync -t") for n in (1, 2, 3)), ("pve01", "x" * 30 + " " + "y" * 40))
    steps = (
        PlannedStep("stage", "stage version 2 and its fallback on every node: add link 1", (), 5.0, 1, False, actions),
    )
    report = PlanReport(
        "lab", "cluster.add-link", steps, (), (), (), "", summary="add link 1", next_command=TaskCall("x")
    )

    assert shown(report, 60).splitlines() == [
        "Plan for lab: add link 1, all pre-checks passed",
        "   1. stage version 2 and its fallback on every node: add",
        "      link 1",
        "      pve01, pve02, pve03: corosync -t",
        "      pve01: " + "x" * 30,
        "      " + "y" * 40,
        "next: fab x",
    ]


def render_refusal(*refusals: str, failed_gates: tuple[str, ...] = ()) -> list[str]:
    findings = tuple(
        kind_by_code(code).finding(subject, f"{subject} is armed")
        for code, _, subject in (refusal.partition(":") for refusal in refusals)
        if subject in ("pve01", "pve02", "100-0", "101-0")
    )
    steps = (PlannedStep("write/4", "write corosync.conf", (), 5.0, 0),)
    report = PlanReport("lab", "cluster.set-totem", steps, findings, (), refusals, "", summary="set token=5000")
    lines = shown(replace(report, next_command=TaskCall("cluster.status"), failed_gates=failed_gates)).splitlines()
    return [line for line in lines if line.startswith(("refused", "to accept", "Nothing", "Plan", "next"))]


def test_refused_plan_names_what_blocks_it_once_and_how_to_accept_the_risk() -> None:
    risks = ("CHG-W-0001:pve01", "CHG-W-0001:pve02")

    assert render_refusal(*risks) == [
        "Plan for lab: set token=5000",
        "refused: blocked by CHG-W-0001 (see above)",
        "to accept the risk, add: --accept CHG-W-0001=REASON",
        "next: fab cluster.status",
    ]
    assert render_refusal(*risks, "there is no such change") == [
        "Plan for lab: set token=5000",
        "refused: blocked by CHG-W-0001 (see above); there is no such change",
        "next: fab cluster.status",
    ]


def test_refused_plan_names_the_blocked_step_by_its_title() -> None:
    failed_gates = ("write corosync.conf: link 1 is down",)

    assert render_refusal("write/4: link 1 is down", failed_gates=failed_gates)[1:] == [
        "refused: write corosync.conf: link 1 is down",
        "next: fab cluster.status",
    ]


def test_refused_plan_requires_a_separate_accept_option_for_each_data_loss_finding() -> None:
    assert render_refusal("JOB-E-0005:100-0", "JOB-E-0005:101-0")[-2] == (
        "to accept the risk, add: --accept JOB-E-0005:100-0=REASON --accept JOB-E-0005:101-0=REASON"
    )


def test_plan_with_nothing_to_do_gives_the_reason_and_the_next_command() -> None:
    report = PlanReport("lab", "guest.salvage", (), (), (), (), "pve02", idle="pve02 has no writes of its own")

    assert shown(report) == "Nothing to do on lab: pve02 has no writes of its own.\n"
    assert shown(replace(report, next_command=TaskCall("guest.failback --to pve02"))).splitlines()[1:] == [
        "next: fab guest.failback --to pve02"
    ]


def as_shown_run(report: RunReport) -> ShownRun:
    return ShownRun(**{field.name: getattr(report, field.name) for field in fields(report)})


FAILED_RUN = replace(
    make_run_report("done", "stuck", "waiting", state=RunState.STUCK),
    accepted=(TakenRisk("CHG-W-0001", "pve01", "planned"),),
    left=("disarm HA",),
    notes=("a backup is there",),
    advice=(
        pvefleet_step("undo the run", TaskCall("run.undo r")),
        suggest(TaskCall("cluster.status")),
    ),
    next_command=TaskCall("cluster.status"),
    seconds=42,
)


def test_run_summary_prints_the_sentence_that_introduces_its_next_command() -> None:
    start = pvefleet_step("power on pve01 first, and run", TaskCall("cluster.start"))
    report = replace(FAILED_RUN, advice=(start, remark("pve03 stays off")), next_command=start.command)

    assert shown(report).splitlines()[-3:] == [
        "- pve03 stays off",
        "- power on pve01 first, and run:",
        "next: fab cluster.start",
    ]


def test_run_summary_shows_the_outcome_and_remaining_work_but_no_step_list() -> None:
    assert shown(FAILED_RUN).splitlines() == [
        "failed midway: take snapshots (lab)",
        "run r  snapshot.create, duration 42 s",
        "note: a backup is there",
        "failed: VM 1: it is locked",
        "not reverted yet: disarm HA",
        "- undo the run: fab run.undo r",
        "next: fab cluster.status",
    ]


def test_run_show_adds_the_owner_the_steps_and_the_accepted_risks() -> None:
    summary, lines = shown(FAILED_RUN).splitlines(), shown(as_shown_run(FAILED_RUN)).splitlines()

    assert lines == [
        *summary[:2],
        "started by me at now",
        "   1. done         VM 0",
        "   2. failed       VM 1",
        "   3. not started  VM 2",
        "accepted risk: CHG-W-0001 pve01: planned",
        *summary[2:],
    ]


def test_run_show_labels_a_check_that_passed_immediately_as_done_not_already_done() -> None:
    steps = (
        RunStep("start", "start VM 100", "already", "", ""),
        RunStep("verify", "verify that VM 100 is running", "already", "", "", check_only=True),
    )

    assert shown(as_shown_run(replace(make_run_report(state=RunState.DONE), steps=steps))).splitlines()[3:5] == [
        "   1. already done  start VM 100",
        "   2. done          verify that VM 100 is running",
    ]


def test_finished_run_without_a_next_command_reports_that_nothing_is_left_to_do() -> None:
    assert render_run("done", state=RunState.DONE).splitlines()[-1] == "Nothing is left to do."
    assert render_run("done", state=RunState.UNDONE).splitlines()[-1] == "Nothing is left to do."


def test_run_that_leaves_changes_behind_does_not_claim_that_nothing_is_left() -> None:
    partly_undone = replace(
        make_run_report("done", state=RunState.UNDONE), notes=("these steps cannot be undone: VM 0",)
    )

    assert "Nothing is left" not in render_run("done", "stuck", state=RunState.CLEANED)
    assert "Nothing is left" not in shown(partly_undone)


def test_undo_of_a_run_with_an_irreversible_step_is_reported_as_not_fully_undone() -> None:
    report = replace(make_run_report("done", state=RunState.UNDONE), not_undone=("delete/100",))

    assert shown(report).startswith("not fully undone: ")


def test_long_plan_ends_with_its_impact_or_with_the_confirmation_text_and_next_command() -> None:
    steps = tuple(PlannedStep(f"move/{vmid}", f"migrate VM {vmid}", (), 5.0, 0) for vmid in range(100, 200))
    impact = ("100 VMs migrate live.", "CT 200 is restarted.")
    report = PlanReport("lab", "node.drain", steps, (), (), (), "pve02", impact=impact)

    assert shown(report).splitlines()[-2:] == ["Impact: 100 VMs migrate live.", "        CT 200 is restarted."]
    assert shown(replace(report, next_command=TaskCall("x"))).splitlines()[-2:] == [
        "confirmation text: pve02",
        "next: fab x",
    ]


def test_run_list_shows_all_open_runs_and_only_the_newest_closed_runs() -> None:
    states = [RunState.DONE] * 30 + [RunState.STOPPED]
    rows = tuple(
        RunRow(f"run-{at:02}", "snapshot.create", state, "me", "now", (1, 1), 0) for at, state in enumerate(states)
    )
    out = io.StringIO()

    print_runs(RunListReport("lab", rows, (), (), all_unread=False), console(out, 80))

    shown = [line.split()[0] for line in out.getvalue().splitlines() if line.startswith("run-")]
    assert shown == [*(f"run-{at:02}" for at in range(15)), "run-30"]
    assert "and 15 older closed runs; --json shows all" in out.getvalue()


def test_summary_of_a_long_run_counts_successful_steps_and_lists_the_others() -> None:
    few, many = render_run("done", "refused"), render_run(*["done"] * 40, "refused", "stuck")

    assert "steps:" not in few
    assert many.splitlines()[2:] == [
        "steps: 40 done, 1 refused, 1 failed",
        "refused: VM 40: it is locked",
        "failed: VM 41: it is locked",
    ]


def test_summary_of_a_partly_successful_run_lists_failed_steps_after_refused_ones() -> None:
    def failed(text: str) -> list[str]:
        return [line.split()[2].rstrip(":") for line in text.splitlines() if line.startswith(("failed: V", "refused"))]

    phases = ("stuck", "done", "refused", "intent", "already", "done", "stuck")

    assert failed(render_run(*phases)) == ["2", "0", "6"]
    assert failed(render_run(*phases, state=RunState.STUCK)) == ["0", "2", "6"]


@pytest.mark.parametrize("failing", [False, True])
def test_piped_progress_of_a_long_run_prints_each_tenth_and_every_failure(failing: bool) -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", title="snapshot.create", count=100, summary="take snapshots"))
    for number in range(100):
        bar(RunEvent("step", "r", "now", step=str(number), title=f"VM {number}", phase="intent"))
        phase, why = ("refused", "locked") if failing and number == 42 else ("done", "")
        bar(RunEvent("step", "r", "now", step=str(number), title=f"VM {number}", phase=phase, why=why))
    bar(RunEvent("ended", "r", "now"))

    lines = out.getvalue().splitlines()
    assert lines[0] == "run r started (100 steps)"
    assert len(lines) == 11 + failing
    assert ("refused: VM 42" in lines) is failing
    assert lines[-1].startswith("100 of 100 steps")


@pytest.mark.clocked
def test_progress_bar_estimates_the_remaining_time_after_some_steps_have_finished() -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", count=30, summary="take snapshots"))
    time.sleep(0.4)
    for number in range(3):
        bar(RunEvent("step", "r", "now", step=str(number), phase="done"))

    assert re.fullmatch(r"3 of 30 steps, 0 running or queued, about \d+s left", out.getvalue().splitlines()[-1])


def test_progress_bar_of_a_resumed_run_counts_the_steps_finished_earlier() -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", count=100, summary="take snapshots", over=98))
    for number in range(2):
        bar(RunEvent("step", "r", "now", step=str(number), phase="done"))

    assert out.getvalue().splitlines()[-1].startswith("100 of 100 steps")


@pytest.mark.parametrize("left", [0, 2])
def test_run_list_shows_the_whole_id_and_change_at_80_columns(left: int) -> None:
    summary = "restore 4 guests from the backups of lab"
    row = RunRow("20261230-213703-63ad", "guest.restore", RunState.PARTLY, "root@workstation", "now", (12, 16), left)
    out = io.StringIO()

    print_runs(RunListReport("dr", (replace(row, summary=summary),), (), (), all_unread=False), console(out, 80))

    assert {row.id, *summary.split()} <= set(out.getvalue().split())
    assert ("TO REVERT" in out.getvalue()) is bool(left)


def failed_step_of_a_runbook(cluster: str, command: str) -> list[str]:
    command = TaskCall(command.removeprefix("fab "))
    advice = (pvefleet_step("unlock VM 1", TaskCall("guest.unlock 1")), FAILED_RUN.advice[0], suggest(command))
    with inherited_output({PARENT_CLUSTER_VARIABLE: cluster}):
        return shown(replace(FAILED_RUN, advice=advice, next_command=command, notes=())).splitlines()


def test_failed_step_of_a_runbook_shows_its_repair_and_leaves_the_resume_to_the_runbook() -> None:
    assert failed_step_of_a_runbook("lab", "fab run.resume r --yes") == [
        "failed midway: take snapshots (lab)",
        "failed: VM 1: it is locked",
        "not reverted yet: disarm HA",
        "- unlock VM 1: fab guest.unlock 1",
    ]


@pytest.mark.parametrize(
    ("cluster", "command"),
    [("dr", "fab run.resume r"), ("lab", "fab run.clean --run r"), ("lab", "fab run.resume r --plan")],
)
def test_failed_step_keeps_a_command_that_its_runbook_would_not_run_as_a_hint(cluster: str, command: str) -> None:
    assert failed_step_of_a_runbook(cluster, command)[-1] == f"hint: {command}"
