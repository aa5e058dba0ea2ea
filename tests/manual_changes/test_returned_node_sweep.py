"""No change loses the unreplicated data of a returned node, neither by itself nor through HA or the scheduler."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TypeVar

import pytest

from tests.gates.capture import Scenario
from tests.gates.scenarios import variant
from tests.manual_changes.command_lines import COMMAND_LINES
from tests.manual_changes.returned_node import (
    HISTORIES,
    Case,
    ReturnedNodeSweep,
    add_failed_over_guests,
    frozen,
    make_healthy_stage,
    returned_cluster,
)
from tests.manual_changes.sweep import SavedStage, expect_no_faults
from tests.released.changes import CHANGES
from tests.support.sweep_sampling import SAMPLING

pytestmark = [pytest.mark.sweep, pytest.mark.timeout(3600)]

T = TypeVar("T")


def sampled(items: Sequence[T], count: int) -> Sequence[T]:
    """Return a seeded sample, or all *items* with ``--every-moment``."""
    return items if SAMPLING.complete else SAMPLING.random().sample(items, min(count, len(items)))


def scenario_of(name: str) -> Scenario:
    """Return the basic scenario of a procedure. A change to corosync must disarm HA, which the added guests arm."""
    return variant(name, **({"disarm_ha": True} if hasattr(CHANGES[name].procedure, "disarm_ha") else {}))


def play(sweeps: Iterable[ReturnedNodeSweep]) -> None:
    """Play each change undisturbed, and then its further cases."""
    outcomes = {}
    for sweep in sweeps:
        outcomes[f"{sweep.name}: {Case()}"] = sweep.play(Case())
        outcomes |= {f"{sweep.name}: {case}": sweep.play(case) for case in sampled(sweep.further_cases(), 1)}
    expect_no_faults(outcomes)


@pytest.mark.parametrize("history", HISTORIES)
def test_no_command_loses_the_data_of_a_returned_node(tmp_path: Path, history: str) -> None:
    saved, transcript = returned_cluster(tmp_path, HISTORIES[history])

    play(ReturnedNodeSweep(saved, line, transcript) for line in sampled(COMMAND_LINES, 2))


@pytest.mark.parametrize("ha", [False, True])
def test_no_return_to_an_earlier_run_loses_the_data_of_a_returned_node(tmp_path: Path, ha: bool) -> None:
    saved = frozen(make_healthy_stage(tmp_path / "cluster", ha=ha))

    play(ReturnedNodeSweep(saved, line, fails_later=True) for line in sampled(COMMAND_LINES, 1))


@pytest.mark.parametrize("noun", sorted({name.partition(".")[0] for name in CHANGES}))
def test_no_procedure_loses_the_data_of_a_returned_node_in_its_own_scenario(tmp_path: Path, noun: str) -> None:
    def sweep_of(name: str) -> ReturnedNodeSweep:
        stage = variant(name, add_failed_over_guests).make_stage(tmp_path / name.replace(" ", "") / "cluster")
        return ReturnedNodeSweep(SavedStage(stage, "saved"), scenario_of(name))

    play(map(sweep_of, sampled([name for name in CHANGES if name.startswith(f"{noun}.")], 1)))
