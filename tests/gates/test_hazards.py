"""Every check in every gate is the only one that stops its step after some fault. Without the check, the step acts."""

from __future__ import annotations

import inspect
from pathlib import Path

import pytest

from pvefleet.engine import runs
from tests.gates import faults
from tests.gates.capture import RUN
from tests.gates.identities import identity_problems
from tests.gates.redundant import REDUNDANT
from tests.gates.scenarios import SCENARIOS
from tests.gates.source import trace_lanes, unevaluated_gates
from tests.gates.table import TABLE, gates_of, problems, read_rows
from tests.support.failover_stage import make_proof
from tests.support.procedures import PROCEDURES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ROWS = tuple(read_rows(TABLE.read_text()))


@pytest.mark.parametrize("procedure", sorted(PROCEDURES))
def test_every_pre_check_of_a_procedure_step_blocks_that_step_under_an_injected_fault(
    tmp_path: Path, procedure: str
) -> None:
    scenarios = {name for name, scenario in SCENARIOS.items() if scenario.procedure.name == procedure}
    assert scenarios, f"add a scenario for {procedure} to its record in tests/commands"

    gates = gates_of(procedure, tmp_path)

    found = list(problems(gates, [row for row in ROWS if row.scenario in scenarios]))

    assert not [problem for gate in gates.values() for problem in identity_problems(gate)]
    assert not found, "\n".join((*found, f"Suggest missing rows: python -m tests.gates.suggest '{procedure}'"))


def test_fault_injection_scenarios_reach_every_step_pre_check_in_the_source_code(tmp_path: Path) -> None:
    numbered = enumerate(SCENARIOS.values())
    plans = [scenario.plan(scenario.make_stage(tmp_path / str(number))) for number, scenario in numbered]

    missed = unevaluated_gates(trace_lanes(*plans))

    assert not missed, "\n".join(("add a variant to tests/gates/scenarios.py that reaches:", *missed))


def test_pre_check_fault_table_uses_only_known_scenarios_and_every_fault_and_redundancy_reason() -> None:
    functions = inspect.getmembers(faults, inspect.isfunction)
    defined = {name for name, function in functions if function.__module__ == faults.__name__ and name[0] != "_"}

    assert {row.scenario for row in ROWS} <= SCENARIOS.keys()
    assert {fault.text.split()[0] for row in ROWS for fault in row.faults} == defined
    assert {(row.check, row.redundant_with) for row in ROWS if row.redundant_with} == REDUNDANT.keys()


@pytest.mark.parametrize(
    ("name", "kinds"),
    [
        ("cluster.remove", {"off", "delnode"}),
        ("cluster.set-totem", {"write"}),
        ("cluster.shutdown", {"down", "off"}),
        ("guest.failover, HA guest, disks out of step", {"back", "take", "start"}),
        ("node.reboot", {"maintenance", "move", "reboot"}),
        ("node.shutdown", {"off"}),
    ],
)
def test_pre_checks_of_disruptive_steps_never_use_cached_cluster_facts(
    tmp_path: Path, name: str, kinds: set[str]
) -> None:
    plan = SCENARIOS[name].plan(SCENARIOS[name].make_stage(tmp_path))
    steps = {(step.id.partition("/")[0], step.allow_cached_facts) for lane in plan.lanes for step in lane.steps}

    assert {(kind, cached) for kind, cached in steps if kind in kinds} == {(kind, False) for kind in kinds}


def test_guest_restore_is_refused_midway_if_the_guests_node_is_no_longer_confirmed_down(tmp_path: Path) -> None:
    scenario = SCENARIOS["guest.restore, dead node"]
    stage = scenario.make_stage(tmp_path)

    def withdraw_evidence(_moment: int) -> None:
        if any((event.step, event.phase) == ("hold/101", "done") for event in process.events):
            stage.proofs = (make_proof("pve02", suffices=False),)

    process = stage.process("operator", on_kill_point=withdraw_evidence)
    report = runs.start(scenario.plan(stage), process.run_context(), RUN)

    assert [step.id for step in report.steps if step.phase == "refused"] == ["aside/101"]
    assert not [line for _, line in stage.commands_run if line.startswith("qmrestore")]
