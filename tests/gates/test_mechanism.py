"""The gate tests notice a check that is removed, new, blind, wrongly called redundant, or in an unreached branch."""

from __future__ import annotations

import runpy
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.facts.base import BASE
from pvefleet.facts.demand import if_polled
from pvefleet.model.cluster_health import all_links_connected
from pvefleet.model.verdict import Check
from tests.gates.source import Trace, unevaluated_gates
from tests.gates.suggest import suggest
from tests.gates.table import TABLE, Gates, gates_of, problems, read_rows, untested

PROCEDURE = "guest.resume"
IMPORTS = "from __future__ import annotations\nfrom pvefleet.model.verdict import Check\n"
KEY = (PROCEDURE, "resume/100")
ALL_ROWS = tuple(read_rows(TABLE.read_text()))
ROWS = [row for row in ALL_ROWS if row.scenario == PROCEDURE]


@pytest.fixture(scope="module")
def gates(tmp_path_factory: pytest.TempPathFactory) -> Gates:
    return gates_of(PROCEDURE, tmp_path_factory.mktemp("gates"))


def changed(gates: Gates, **fields: Any) -> Gates:
    return {KEY: replace(gates[KEY], step=replace(gates[KEY].step, **fields))}


def test_fault_injection_detects_a_pre_check_that_was_removed_from_a_step(gates: Gates) -> None:
    (problem,) = problems(changed(gates, gate=gates[KEY].step.gate[1:]), ROWS)

    assert problem.endswith("task_is_running pve01 guest-100: the step would act despite the fault")


def test_new_pre_check_without_a_row_in_the_fault_table_is_reported_and_a_valid_row_is_suggested(gates: Gates) -> None:
    step = gates[KEY].step
    extended = changed(gates, gate=(*step.gate, all_links_connected), base=BASE)

    assert list(problems(extended, ROWS)) == ["[guest.resume] resume/100 all_links_connected: no row in hazards.txt"]
    row = suggest(*untested(extended, ROWS), extended, ALL_ROWS)
    assert row is not None
    assert list(problems(extended, [*ROWS, row])) == []


def without_asking(check: Check) -> Check:
    return partial(if_polled()(lambda cluster, check: check(cluster)), check=check)


def test_fault_injection_detects_a_pre_check_whose_facts_are_not_collected(gates: Gates) -> None:
    found = problems(changed(gates, gate=tuple(map(without_asking, gates[KEY].step.gate))), ROWS)

    assert any("also refuses without the last fault" in problem for problem in found)


def test_fault_injection_detects_a_pre_check_that_is_wrongly_declared_redundant(gates: Gates) -> None:
    first, second, *others = ROWS
    claim = replace(first, redundant_with=second.check)

    (problem,) = problems(gates, [claim, second, *others])
    assert problem.endswith("redundant.py gives no reason")
    assert claim.problem(gates[KEY]).startswith("the step is stopped by {'is_not_running'")


@pytest.mark.parametrize(
    "body",
    [
        "return dict(gate=(len, *((abs,) if option else ())))",
        "return dict(gate=tuple(abs for _ in range(option)))",
        "if option: return dict(gate=(abs,))",
        "checks = [len]\n    if option: checks.append(abs)\n    return dict(gate=tuple(checks))",
        "checks = (len,)\n    if option: checks += (abs,)\n    return dict(gate=checks)",
        "def extra() -> Check: return abs if option else len\n    return dict(gate=(extra(),))",
        "def step(extra: Check): return dict(gate=(extra,))\n    return step(abs if option else len)",
        "def guard(step: Step): return dict(gate=(len,))\n    guard(len)\n    if option: guard(abs)",
    ],
)
def test_coverage_trace_reports_a_pre_check_in_a_code_branch_that_was_never_executed(tmp_path: Path, body: str) -> None:
    module = tmp_path / "steps.py"
    module.write_text(f"{IMPORTS}def build(option):\n    {body}\n")
    build, trace = runpy.run_path(str(module))["build"], Trace(str(tmp_path))

    with trace:
        build(False)
    (missed,) = unevaluated_gates(trace)
    assert "abs" in missed

    with trace:
        build(True)
    assert unevaluated_gates(trace) == []
