"""Runs of few steps and of many: what is listed, what is counted, what is told while they go on."""

from __future__ import annotations

import io
import json
import re
import time
from dataclasses import replace
from pathlib import Path

import jsonschema
import pytest

from pvefleet.cluster.run import PlannedStep, PlanReport, RunEvent, RunListReport, RunReport, RunRow, RunState, RunStep
from pvefleet.findings.catalogue import kind_of
from pvefleet.views.console import console
from pvefleet.views.progress import Bar
from pvefleet.views.run import print_plan, print_run, print_runs
from tests.support.presented import present

SCHEMAS = Path(__file__).resolve().parents[2] / "docs" / "schemas"


def plan(steps: int) -> str:
    made = tuple(
        PlannedStep(f"create/{n}", f"snapshot of VM {n}", (f"pve01: qm snapshot {n}",), 14400.0, n)
        for n in range(steps)
    )
    return shown(PlanReport("lab", "snapshot.create", made, (), (), (), ""))


def shown(report: PlanReport | RunReport, width: int = 100) -> str:
    out = io.StringIO()
    if isinstance(report, PlanReport):
        print_plan(report, console(out, width))
    else:
        print_run(report, console(out, width))
    return "".join(f"{line.rstrip()}\n" for line in out.getvalue().splitlines())


def ran(*phases: str, state: RunState = RunState.PARTLY) -> RunReport:
    steps = tuple(
        RunStep(f"create/{n}", f"VM {n}", phase, "it is locked" * (phase != "done"), "")
        for n, phase in enumerate(phases)
    )
    return RunReport("r", "lab", "snapshot.create", state, "me", "now", steps, summary="take snapshots")


def run(*phases: str, state: RunState = RunState.PARTLY) -> str:
    return shown(ran(*phases, state=state))


def test_the_list_of_runs_is_a_list_and_what_else_there_is_to_say_stands_beside_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    rows = tuple(RunRow(name, "cluster.set-totem", RunState.DONE, "me", "now", (4, 4), 0) for name in ("new", "old"))

    present(RunListReport("lab", rows, ("pve03: no answer",), (), all_unread=False), as_json=True)

    said = capsys.readouterr()
    document = json.loads(said.out)
    assert [one["id"] for one in document] == ["new", "old"]
    jsonschema.validate(document, json.loads((SCHEMAS / "run.list.json").read_text()))
    assert said.err == "note  pve03: no answer\n"


def test_few_steps_are_shown_with_what_they_run_and_many_by_the_first_ones() -> None:
    assert plan(3).count("qm snapshot") == 3
    assert "(at most 4h)" in plan(3)
    many = plan(50)
    assert many.count("snapshot of VM") == 50
    assert many.count("qm snapshot") == 1


def test_what_several_nodes_run_is_said_once_and_long_steps_stay_below_their_number() -> None:
    commands = ("pve01: corosync -t", "pve02: corosync -t", "pve03: corosync -t", "pve01: " + "x" * 30 + " " + "y" * 40)
    steps = (PlannedStep("stage", "stage version 2 and its fallback on every node: add link 1", commands, 5.0, 1),)
    report = PlanReport("lab", "cluster.add-link", steps, (), (), (), "", summary="add link 1", next_command="fab x")

    assert shown(report, 60).splitlines() == [
        "Plan for lab: add link 1, nothing speaks against it",
        "   1. stage version 2 and its fallback on every node: add",
        "      link 1  (at most 5 s)",
        "      pve01, pve02, pve03: corosync -t",
        "      pve01: " + "x" * 30,
        "      " + "y" * 40,
        "next: fab x",
    ]


def refused(*refusals: str) -> list[str]:
    findings = tuple(
        kind_of(code).finding(subject, f"{subject} is armed")
        for code, _, subject in (refusal.partition(":") for refusal in refusals)
        if subject in ("pve01", "pve02", "100-0", "101-0")
    )
    steps = (PlannedStep("write/4", "write corosync.conf", (), 5.0, 0),)
    report = PlanReport("lab", "cluster.set-totem", steps, findings, (), refusals, "", summary="set token=5000")
    lines = shown(replace(report, next_command="fab cluster.status")).splitlines()
    return [line for line in lines if line.startswith(("refused", "to take", "Nothing", "Plan", "next"))]


def test_a_refused_plan_says_so_first_and_ends_with_what_is_in_the_way_and_how_its_risks_are_taken() -> None:
    risks = ("CHG-W-0001:pve01", "CHG-W-0001:pve02")

    assert refused(*risks) == [
        "refused: set token=5000 (lab)",
        "refused: pve01 is armed; so it is with pve02  [CHG-W-0001]",
        "to take the risk: --accept CHG-W-0001=REASON",
        "next: fab cluster.status",
    ]
    assert refused(*risks, "there is no such change") == [
        "refused: set token=5000 (lab)",
        "refused: pve01 is armed; so it is with pve02  [CHG-W-0001]",
        "refused: there is no such change",
        "next: fab cluster.status",
    ]


def test_a_step_that_cannot_begin_is_named_by_its_title() -> None:
    assert refused("write/4: link 1 is down")[1:] == [
        "refused: write corosync.conf: link 1 is down",
        "next: fab cluster.status",
    ]


def test_writes_that_would_be_lost_are_given_up_one_by_one() -> None:
    assert refused("JOB-E-0005:100-0", "JOB-E-0005:101-0")[-2] == (
        "to take the risk: --accept JOB-E-0005:100-0=REASON --accept JOB-E-0005:101-0=REASON"
    )


def test_where_nothing_has_to_be_done_the_plan_says_why_and_what_comes_next() -> None:
    report = PlanReport("lab", "guest.salvage", (), (), (), (), "pve02", idle="pve02 has no writes of its own")

    assert shown(report) == "Nothing has to be done on lab: pve02 has no writes of its own.\n"
    assert shown(replace(report, next_command="fab guest.failback --to pve02")).splitlines()[1:] == [
        "next: fab guest.failback --to pve02"
    ]


def test_a_run_ends_with_what_has_failed_what_is_not_put_back_and_what_to_do() -> None:
    report = replace(
        ran("done", "stuck", "waiting", state=RunState.STUCK),
        left=("disarm HA",),
        notes=("a backup is there",),
        next=("take it back: fab run.undo r", "look at it: fab cluster.status"),
        next_command="fab cluster.status",
    )

    assert shown(report).splitlines() == [
        "failed midway: take snapshots (lab)",
        "run r  snapshot.create",
        "begun by me, now",
        "   1. done       VM 0",
        "   2. failed     VM 1",
        "   3. not begun  VM 2",
        "note: a backup is there",
        "failed: VM 1: it is locked",
        "not put back yet: disarm HA",
        "- take it back: fab run.undo r",
        "next: fab cluster.status",
    ]


def test_a_run_that_is_through_and_has_no_next_command_says_so() -> None:
    assert run("done", state=RunState.DONE).splitlines()[-1] == "Nothing is left to do."


def test_a_list_of_runs_shows_all_that_are_open_and_the_newest_of_the_others() -> None:
    states = [RunState.DONE] * 30 + [RunState.STOPPED]
    rows = tuple(
        RunRow(f"run-{at:02}", "snapshot.create", one, "me", "now", (1, 1), 0) for at, one in enumerate(states)
    )
    out = io.StringIO()

    print_runs(RunListReport("lab", rows, (), (), all_unread=False), console(out, 80))

    shown = [line.split()[0] for line in out.getvalue().splitlines() if line.startswith("run-")]
    assert shown == [*(f"run-{at:02}" for at in range(15)), "run-30"]
    assert "and 15 older runs that are over: --json shows all" in out.getvalue()


def test_of_many_steps_those_that_went_well_are_counted() -> None:
    few, many = run("done", "refused"), run(*["done"] * 40, "refused", "stuck")

    assert "VM 0" in few
    assert many.splitlines()[3:] == [
        "steps: 40 done, 1 refused, 1 failed",
        "refused: VM 40: it is locked",
        "failed: VM 41: it is locked",
    ]


def test_where_each_guest_is_a_matter_of_its_own_the_worst_stands_last() -> None:
    def failed(text: str) -> list[str]:
        return [line.split()[2].rstrip(":") for line in text.splitlines() if line.startswith(("failed: V", "refused"))]

    phases = ("stuck", "done", "refused", "intent", "already", "done", "stuck")

    assert failed(run(*phases)) == ["2", "0", "6"]
    assert failed(run(*phases, state=RunState.STUCK)) == ["0", "2", "6"]


@pytest.mark.parametrize("failing", [False, True])
def test_without_a_terminal_a_run_of_many_steps_tells_of_tenths_and_failures(failing: bool) -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", title="snapshot.create", count=100, summary="take snapshots"))
    for number in range(100):
        bar(RunEvent("step", "r", "now", step=str(number), title=f"VM {number}", phase="intent"))
        phase, why = ("refused", "locked") if failing and number == 42 else ("done", "")
        bar(RunEvent("step", "r", "now", step=str(number), title=f"VM {number}", phase=phase, why=why))
    bar(RunEvent("ended", "r", "now"))

    lines = out.getvalue().splitlines()
    assert lines[0] == "run r begun: take snapshots, 100 steps"
    assert len(lines) == 11 + failing
    assert ("refused: VM 42: locked" in lines) is failing
    assert lines[-1].startswith("100 of 100 steps")


@pytest.mark.clocked
def test_about_how_long_the_rest_takes_is_said_once_a_part_is_through() -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", count=30, summary="take snapshots"))
    time.sleep(0.4)
    for number in range(3):
        bar(RunEvent("step", "r", "now", step=str(number), phase="done"))

    assert re.fullmatch(r"3 of 30 steps, 0 running, about \d+s left", out.getvalue().splitlines()[-1])


def test_a_run_that_goes_on_counts_what_had_ended_before() -> None:
    out = io.StringIO()
    bar = Bar(console(out, 100))
    bar(RunEvent("begun", "r", "now", count=100, summary="take snapshots", over=98))
    for number in range(2):
        bar(RunEvent("step", "r", "now", step=str(number), phase="done"))

    assert out.getvalue().splitlines()[-1].startswith("100 of 100 steps")
