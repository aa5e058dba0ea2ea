"""Every pvefleet command that a finding advises is accepted in the state that produced the finding.

Each command goes through the real parser, task and planner. It is refused if it raises an error, or if a finding that
cannot be accepted blocks its plan. Only an entry in prerequisites.py excuses a refusal.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pytest

from pvefleet.core.advice import NextStep, NextStepKind, manual_step, pvefleet_step, remark
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.task_call import TaskCall
from tests.core.findings.cases.case import Case
from tests.core.findings.cases.table import CASES
from tests.core.findings.change_cases.table import CHANGE_CASES
from tests.core.findings.prerequisites import PREREQUISITES
from tests.support.in_memory.world import World
from tests.support.pasting import Depth, depth_of, refusals_for_command

ALL_CASES = (*CASES, *CHANGE_CASES)
WITHOUT_CASE = {
    "EDT-E-0003": "no command edits the address of an active link; the check guards the editing functions",
    "NRS-W-0009": "node.restore needs a backup file and probes the network",
    "PFL-E-0001": "cluster.join refuses before it plans, and cluster.preflight reports PFL-I-0034 instead",
}
"""The kinds that advise a change, but that no pasted command produces."""

_STATE_CONDITIONS = ("If ", "When ", "Once ", "Before ", "After ", "Unless ", "Without ", "Otherwise")
"""Conditions on the state of the cluster. A goal ("To …", "Alternatively") can be chosen in any state."""


def faulty_world(case: Case) -> World:
    world = case.build()
    case.fault(world)
    return world


def is_change(step: NextStep) -> bool:
    return step.kind is NextStepKind.PVEFLEET and depth_of(step.command) is Depth.PLANNED


def may_have_to_wait(step: NextStep, earlier: Sequence[NextStep]) -> bool:
    """Check whether the advice itself states that *step* does not apply yet."""
    if step.condition:
        return step.condition.startswith(_STATE_CONDITIONS)
    return any(other.kind in (NextStepKind.MANUAL, NextStepKind.NATIVE) or is_change(other) for other in earlier)


def refused_steps(case: Case) -> Iterator[tuple[NextStep, Sequence[NextStep], tuple[str, ...]]]:
    """Yield each refused step of the case's findings, with the steps before it and the reasons."""
    world = faulty_world(case)
    fixes = dict.fromkeys(finding.advice for finding in case.report(world) if finding.code == case.code)
    assert fixes
    for fix in fixes:
        for number, step in enumerate(fix):
            if step.kind is NextStepKind.PVEFLEET and (reasons := refusals_for_command(world, step.command)):
                yield step, fix[:number], reasons


def prerequisite_key(code: str, step: NextStep) -> tuple[str, str] | None:
    return next((key for key in PREREQUISITES if key[0] == code and key[1] in step.command), None)


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", [*(pytest.param(case, marks=pytest.mark.slow) for case in CASES), *CHANGE_CASES], ids=lambda case: case.code
)
def test_commands_advised_by_a_finding_are_accepted_once_their_prerequisite_is_met(case: Case) -> None:
    for step, earlier, reasons in refused_steps(case):
        refused = f"{step.command} is refused: {'; '.join(reasons)}"
        assert may_have_to_wait(step, earlier), f"{refused}. The advice names nothing that comes first."
        key = prerequisite_key(case.code, step)
        assert key, f"{refused}. Correct the advice, or add its earlier step to prerequisites.py."

        world = faulty_world(case)
        PREREQUISITES[key].fulfil(world)

        assert refusals_for_command(world, step.command) == (), (
            f"{step.command} is refused although {PREREQUISITES[key].reason}"
        )


@pytest.mark.slow
@pytest.mark.parametrize("key", PREREQUISITES, ids=" ".join)
def test_every_declared_prerequisite_still_matches_a_refused_advised_command(key: tuple[str, str]) -> None:
    cases = (case for case in ALL_CASES if case.code == key[0])

    assert key in {prerequisite_key(case.code, step) for case in cases for step, _, _ in refused_steps(case)}


def test_every_finding_kind_that_advises_a_change_has_a_test_case() -> None:
    advise_a_change = {kind.code for kind in CATALOGUE if any(map(is_change, kind.generic_fix))}

    assert sorted(advise_a_change - {case.code for case in ALL_CASES}) == sorted(WITHOUT_CASE)


@pytest.mark.parametrize(
    ("condition", "earlier", "expected"),
    [
        ("", remark("The node is down"), False),
        ("", pvefleet_step("Check the nodes", TaskCall("cluster.nodes")), False),
        ("", pvefleet_step("Unlock the guest", TaskCall("guest.unlock 100")), True),
        ("", manual_step("Repair the cable"), True),
        ("Alternatively", manual_step("Repair the cable"), False),
        ("When pve02 is online", remark("The node is down"), True),
    ],
)
def test_advised_command_may_be_refused_only_after_an_earlier_action_or_with_a_state_condition(
    condition: str, earlier: NextStep, expected: bool
) -> None:
    step = pvefleet_step("start the guest", TaskCall("guest.start 100"), condition=condition)

    assert may_have_to_wait(step, [earlier]) is expected
