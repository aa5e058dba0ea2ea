"""After the timer of a killed run has fired, the reports say what it has done, and their advice closes the run."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from parsers import corosync_conf
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState, ShownRun
from pvefleet.features.corosync.conf_edit import with_version
from pvefleet.features.corosync.sources import fallback
from pvefleet.features.corosync.test_link import TestLink as LinkTest
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for
from tests.support.scenarios.corosync_change_links import CHANGES, make_link_change_stage
from tests.support.scenarios.corosync_test_link import LINK, NODE, RUN
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

NODES = ("pve01", "pve02", "pve03")
RESUME, UNDO, CLEAN = (f"{PROGRAM} run.{task} {RUN}" for task in ("resume", "undo", "clean --run"))
_PROGRAMS = {
    "corosync-quorumtool": 'echo "Quorate: $QUORATE"',
    "corosync-cmapctl": 'version=$(sed -n "s/.*config_version: //p" "$STAGE_NODE/corosync/corosync.conf")\n'
    'for id in 1 2 3; do echo "runtime.members.$id.config_version (u64) = $version"\n'
    'echo "runtime.members.$id.status (str) = joined"; done',
    "corosync-cfgtool": '[ -z "$LINKED" ] || seq -f "%g: connected" '
    '"$(sed -n "s/^links //p" "$STAGE_NODE/pvefleet/fallback/plan")"',
    "stat": "echo lrwxr-xr-x",
    # Without quorum, end the script while it waits after the restore.
    "sleep": '[ "$QUORATE" = Yes ] || [ ! -e "$(cat "$STAGE_NODE/pvefleet/fallback/fired-path")" ] || kill $PPID',
}


def kill_when(stage: Stage, procedure: Any, condition: Callable[[], object]) -> None:
    def kill(_moment: int) -> None:
        if condition():
            raise Killed

    context = stage.process("one", on_kill_point=kill).run_context()
    with pytest.raises(Killed):
        runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, RUN)
    stage.advance_time(60)


def version(stage: Stage) -> int:
    return corosync_conf.read(stage.world.shared_conf("pve01")).config_version


def fire_rollback(stage: Stage, *nodes: str, linked: bool = True, quorate: bool = True) -> None:
    """Run the rollback script that the run has staged on each of the *nodes*, as its timer would."""
    programs = stage.root / "rollback-programs"
    programs.mkdir(exist_ok=True)
    for program, body in _PROGRAMS.items():
        (programs / program).write_text(f"#!/bin/sh\n{body}\n")
        (programs / program).chmod(0o755)
    for name in nodes:
        staged = stage.node(name) / "pvefleet/fallback"
        (staged / "due").unlink()
        (staged / "deadline").write_text(f"{int(time.time())}\n")
        script = (staged / "script").read_text().replace(" PATH=", f" PATH={programs}:")
        state = {"LINKED": "yes" if linked else "", "QUORATE": "Yes" if quorate else "No"}
        stage.shell.run(name, ("/bin/sh", "-c", stage.shell.restore_paths(name, script)), **state)
        stage.read_source(name, fallback.SOURCES[0])
        stage.advance_time(2)


def killed_change(directory: Path, change: str = "remove", *, written: int = 4) -> Stage:
    """Return a cluster whose link change was killed with its timers armed and version *written* in place."""
    stage = make_link_change_stage(directory, CHANGES[change])
    armed = [stage.node(name) / "pvefleet/fallback/deadline" for name in NODES]
    kill_when(stage, CHANGES[change].procedure, lambda: version(stage) == written and all(map(Path.exists, armed)))
    return stage


def run_findings(operator: StageOperator) -> list[Finding]:
    operator.type(f"{PROGRAM} cluster.status")
    return [finding for finding in operator.last.findings if finding.code.startswith("RUN")]


def show(operator: StageOperator) -> ShownRun:
    operator.type(f"{PROGRAM} run.show {RUN}")
    assert isinstance(operator.last, ShownRun), operator.transcript
    return operator.last


def assert_reported_and_closed(operator: StageOperator, clause: str, command: str, state: RunState) -> None:
    (finding,), shown = run_findings(operator), show(operator)

    assert (finding.code, finding.commands[0]) == ("RUN-W-0001", command)
    assert finding.message.endswith(clause)
    assert [note for note in shown.notes if note.endswith(clause)]
    assert (shown.left, shown.next_command) == ((), command)
    assert {step.command for step in shown.advice} == {command, CLEAN}
    operator.type(f"{PROGRAM} run.list")
    assert [row.left for row in operator.last.runs] == [0]

    operator.type(command)

    assert getattr(operator.last, "state", None) is state, operator.transcript
    assert run_findings(operator) == []
    assert [note for note in show(operator).notes if note.endswith(clause)]


@dataclass(frozen=True)
class Case:
    """A link change that was killed at version *written*, and the *links* that remain after the run is closed."""

    change: str
    written: int
    linked: bool
    clause: str
    command: str
    state: RunState
    links: set[int]


CASES = {
    "restored": Case("remove", 4, False, "and restored the previous configuration", UNDO, RunState.UNDONE, {0, 1}),
    "second edit": Case("change", 6, False, "and restored the previous configuration", UNDO, RunState.UNDONE, {0, 1}),
    "kept": Case("remove", 4, True, "and kept the new configuration", RESUME, RunState.DONE, {0}),
    "unchanged": Case("remove", 3, True, "before the new configuration was written", UNDO, RunState.UNDONE, {0, 1}),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_reports_state_the_outcome_of_the_rollback_timer_and_advise_the_command_that_closes_the_run(
    case: Case, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path, case.change, written=case.written)
    operator = StageOperator(stage, monkeypatch)
    assert [finding.code for finding in run_findings(operator)] == ["RUN-I-0002"]
    assert len(show(operator).left) == 2

    fire_rollback(stage, "pve01", linked=case.linked)
    fire_rollback(stage, "pve02", "pve03")

    assert_reported_and_closed(operator, f"has fired on pve01, pve02, pve03 {case.clause}", case.command, case.state)
    assert set(stage.world.running_links()) == case.links
    assert stage.leftover_files() == []


def test_a_run_whose_change_was_replaced_by_a_newer_configuration_is_aborted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path)
    stage.world.use_conf(corosync_conf.serialise(with_version(corosync_conf.read(stage.world.shared_conf("pve01")), 9)))

    fire_rollback(stage, *NODES)

    assert_reported_and_closed(StageOperator(stage, monkeypatch), "a newer configuration", CLEAN, RunState.CLEANED)
    assert version(stage) == 9


def test_the_timer_stays_listed_while_it_has_not_fired_on_every_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path)
    fire_rollback(stage, "pve01", linked=False)

    shown = show(StageOperator(stage, monkeypatch))

    assert [note for note in shown.notes if "has fired on pve01 and restored" in note]
    assert len(shown.left) == 2


def test_an_unfinished_rollback_is_reported_and_its_timer_stays_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path)
    fire_rollback(stage, "pve01", quorate=False)
    fire_rollback(stage, "pve02", "pve03")
    operator = StageOperator(stage, monkeypatch)

    (finding,) = run_findings(operator)

    assert finding.message.endswith("on pve01 and has not finished restoring the previous configuration")
    assert "on pve02, pve03 and restored" in finding.evidence[-1]
    assert len(show(operator).left) == 2


def test_status_shows_a_run_as_in_progress_while_a_later_attempt_closes_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path)
    fire_rollback(stage, *NODES)
    for lease in stage.root.glob("nodes/*/pvefleet/lease"):
        lease.write_text(lease.read_text().replace("\t1\t", "\t2\t"))

    (finding,) = run_findings(StageOperator(stage, monkeypatch))

    assert finding.code == "RUN-I-0002"
    assert "has fired" in finding.evidence[-1]


def test_staging_the_next_edit_clears_the_record_of_the_previous_timer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path, "change")
    fire_rollback(stage, *NODES)
    operator = StageOperator(stage, monkeypatch)

    operator.type(show(operator).next_command)

    shown = show(operator)
    assert (shown.state, shown.notes) == (RunState.DONE, ()), operator.transcript


def test_reports_state_that_the_timer_of_a_link_test_has_unblocked_the_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = make_conf_stage(tmp_path)
    kill_when(stage, LinkTest(LINK, NODE), lambda: stage.world.cut)
    stage.advance_time(120)

    operator = StageOperator(stage, monkeypatch)

    assert_reported_and_closed(operator, "has fired on pve02 and unblocked the link", CLEAN, RunState.CLEANED)
    assert stage.world.cut == set()


def test_a_resume_after_the_rollback_changes_nothing_and_advises_the_undo(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = killed_change(tmp_path)
    fire_rollback(stage, "pve01", linked=False)
    fire_rollback(stage, "pve02", "pve03")
    operator = StageOperator(stage, monkeypatch)

    assert operator.type(RESUME) == UNDO, operator.transcript
    assert version(stage) == 5
    assert_reported_and_closed(operator, "and restored the previous configuration", UNDO, RunState.UNDONE)


def test_an_abort_closes_the_run_after_the_rollback_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = killed_change(tmp_path)
    fire_rollback(stage, "pve01", linked=False)
    fire_rollback(stage, "pve02", "pve03")
    operator = StageOperator(stage, monkeypatch)

    operator.type(CLEAN)

    assert (operator.last.state, version(stage)) == (RunState.CLEANED, 5), operator.transcript
    assert [note for note in operator.last.notes if "restored the previous configuration" in note]
