"""Every procedure is stopped after each step. An operator acts manually, and the run is resumed, undone or aborted."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.manual_changes.actions import ACTIONS, Action, do_nothing, migrate_guests
from tests.manual_changes.scenarios import SCENARIOS
from tests.manual_changes.sweep import Ending, Outcome, Stop, Sweep, expect_no_faults
from tests.support.sweep_sampling import SAMPLING

pytestmark = [pytest.mark.sweep, pytest.mark.timeout(3600)]


FIXED_SAMPLE = ("node.", "cluster.remove --drain", "cluster.shutdown", "cluster.start")
"""These scenarios have too many cases to be played after every change, so their sample does not depend on the seed."""


def actions_after(stop: Stop) -> tuple[Action, ...]:
    """The failure of a single command is not combined with the manual actions, which would multiply the cases."""
    return ACTIONS if stop.command is None else (do_nothing,)


def selected_cases(sweep: Sweep, name: str) -> Iterator[tuple[Stop, Action, Ending, Outcome]]:
    """Play one seeded case, or all cases with ``--every-moment``."""
    random = Random(name) if name.startswith(FIXED_SAMPLE) else SAMPLING.random()
    if SAMPLING.complete:
        yield from ((stop, *case) for stop in sweep.stops for case in sweep.outcomes(stop, actions_after(stop)))
        return
    # Most runs have nothing to undo or to revert.
    stop, (ending,) = random.choice(sweep.stops), random.choices(list(Ending), weights=(4, 1, 1))
    stopped = sweep.stopped(stop)
    for action in random.sample(actions := actions_after(stop), len(actions)):
        if (cluster := sweep.changed(stopped, action)) is not None:
            yield stop, action, ending, cluster.play(ending)
            return


@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_a_stopped_run_does_no_harm_after_a_manual_change(tmp_path: Path, name: str) -> None:
    cases = selected_cases(Sweep(SCENARIOS[name], tmp_path), name)

    expect_no_faults({f"{stop}, {action.__name__}, {ending}": outcome for stop, action, ending, outcome in cases})


@pytest.mark.parametrize("step", ["down/without", "down/2"])
def test_a_failed_cluster_shutdown_can_be_aborted_after_its_guests_were_migrated(tmp_path: Path, step: str) -> None:
    sweep = Sweep(SCENARIOS["cluster.shutdown"], tmp_path)
    cluster = sweep.changed(sweep.stopped(Stop(step, killed=False)), migrate_guests)

    outcome = cluster.play(Ending.CLEAN)

    assert outcome.faults == [], outcome.transcript
