"""guest.failover with each of its gates left out: then, and only then, a step acts that must not."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.engine import runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Lane, Step
from pvefleet.failover.procedure import Failover, Premise
from pvefleet.findings.failover import HA_NOT_RECOVERING
from tests.support import takeover
from tests.support.failover_stage import FailoverStage, proof
from tests.support.gates import name_of
from tests.support.pending_imports import add_import
from tests.support.scenarios.failover import FAILOVER, RUN, planned, staged, start
from tests.support.stage import Process


@dataclass(frozen=True, slots=True)
class Without(Failover):
    """The procedure with one gate of one step left out, and without the cleanup steps, which could stop it earlier."""

    step: str = ""
    dropped: str = ""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for lane in Failover.lanes(self, premise):
            yield Lane(tuple(self._spared(step) for step in lane.steps if not step.is_cleanup))

    def _spared(self, step: Step) -> Step:
        step = replace(step, undo=step.undo and self._spared(step.undo))
        gate = tuple(one for one in step.gate if name_of(one) != self.dropped)
        return replace(step, gate=gate) if step.id == self.step else step


def alive(stage: FailoverStage) -> None:
    stage.proofs = (proof("pve02", suffices=False),)


def apart(stage: FailoverStage) -> None:
    """pve03 says something else of who owns which guest."""
    stage.cluster.own["pve03"] = type(stage.cluster.shared)()


def starting(stage: FailoverStage) -> None:
    task = f"task start-101-{stage.cluster.changed_at}\nunit active\nsaid\n"
    stage.world["pve03"].overrides["detached-tasks"] = (0, task, "")


BREAKS: dict[tuple[str, str], Callable[[FailoverStage], object]] = {
    ("ha/ignore", "is_pmxcfs_writable"): lambda stage: setattr(stage.world["pve01"], "pmxcfs", "read-only"),
    ("ha/ignore", "are_confirmed_down"): alive,
    ("back/pve03", "are_confirmed_down"): alive,
    ("back/pve03", "is_still_offline"): lambda stage: setattr(stage.cluster, "changed_at", int(stage.now)),
    ("back/pve03", "still_owns"): apart,
    ("take", "are_confirmed_down"): alive,
    ("take", "is_still_offline"): lambda stage: setattr(stage.cluster, "changed_at", int(stage.now)),
    ("take", "is_pmxcfs_writable"): lambda stage: setattr(stage.world["pve01"], "pmxcfs", "read-only"),
    ("take", "all_members_responded"): lambda stage: setattr(
        stage.world["pve03"], "unreachable", UnreachableReason.TIMEOUT
    ),
    ("take", "owned_by_source_or_target"): apart,
    ("take", "runs_nowhere_else"): lambda stage: stage.world["pve01"].ghosts.add(100),
    ("start/1", "is_down_or_rejoined"): alive,
    ("start/1", "moved_or_failed"): apart,
    ("start/1", "runs_nowhere_else"): lambda stage: stage.world["pve01"].ghosts.add(101),
    ("start/1", "no_import_pending"): lambda stage: add_import(stage.world["pve03"], 101),
    ("start/1", "is_not_running"): lambda stage: stage.world["pve03"].overrides.update(
        {"detached-tasks": (124, "", "")}
    ),
}


BACK_BREAKS: dict[str, Callable[[FailoverStage], object]] = {
    "is_pmxcfs_writable": lambda stage: setattr(stage.world["pve01"], "pmxcfs", "read-only"),
    "is_not_running": starting,
    "never_ran_on_target": lambda stage: stage.cluster.pools.volume("pve03", "vm-101-disk-0", written=4096),
}
"""The same for giving back what was taken."""


def under_ha(folder: Path) -> FailoverStage:
    stage = staged(folder)
    stage.cluster.ha.resources = "vm: 100\n\tstate started\n\n"
    return stage


ACCEPT = Accept(HA_NOT_RECOVERING, "100", "the manager is gone")


def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    steps = {step.id: step for step in planned(under_ha(tmp_path).process("one"), FAILOVER, ACCEPT).lanes[0].steps}

    for name in {step for step, _ in BREAKS}:
        assert {name_of(check) for check in steps[name].gate} == {gate for step, gate in BREAKS if step == name}
    back = steps["take"].undo
    assert back is not None
    assert {name_of(check) for check in back.gate} == BACK_BREAKS.keys()


@pytest.mark.sweep
@pytest.mark.parametrize(("step", "gate"), BREAKS)
def test_without_this_gate_it_would_have_gone_on(tmp_path: Path, step: str, gate: str) -> None:
    """The world is well until just before the step: only the gate stands in between."""
    for dropped in ("", gate):
        stage = under_ha(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, Without(FAILOVER.wish, FAILOVER.off, step=step, dropped=dropped), ACCEPT)
        names = [one.id for one in plan.lanes[0].steps]
        before = names[names.index(step) - 1]

        def spoil(_moment: int, stage: FailoverStage = stage, process: Process = process, before: str = before) -> None:
            if any(event.step == before and event.phase == "done" for event in process.events):
                BREAKS[(step, gate)](stage)

        process.at_moment = spoil
        runs.start(plan, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", BACK_BREAKS)
def test_without_this_gate_it_would_have_been_given_back(tmp_path: Path, gate: str) -> None:
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped or 'nothing'}")
        stage.fails(100, 101)
        start(stage.process("one"), Without(FAILOVER.wish, FAILOVER.off, step="take/back", dropped=dropped))
        process = stage.process("two", at_moment=lambda _moment, stage=stage: BACK_BREAKS[gate](stage))

        takeover.take_up(process, Without, runs.undo, sweep="undone")

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert ("take/back" in acted) is bool(dropped)
