"""cluster.remove with each of its gates left out: then, and only then, a step acts that must not."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.engine import runs
from pvefleet.engine.procedure import Lane
from pvefleet.joining.remove import RemoveNode
from pvefleet.joining.remove_premise import RemovePremise
from tests.support.gates import name_of
from tests.support.member_stage import MemberStage
from tests.support.scenarios.joining_remove_node import ALIVE, RESCUE, RUN, planned, proof, staged
from tests.support.stage import Process


def wakes_up(stage: MemberStage) -> None:
    stage.proofs = tuple(proof(one.node, suffices=False) for one in stage.proofs)


def comes_back(stage: MemberStage) -> None:
    """Its corosync is a member again, whatever was proven."""
    stage.world["pve03"].unreachable, stage.world["pve03"].corosync = None, "running"


def gets_a_guest(stage: MemberStage) -> None:
    stage.world["pve04"].vms = {104: "running"}


def loses_a_member(stage: MemberStage) -> None:
    stage.world["pve02"].corosync = "stopped"


def is_listed_again(stage: MemberStage) -> None:
    text = stage.world._conf(9)
    for path in (stage.record, *(stage.own(name) for name in stage.world.nodes)):
        path.write_text(text)
    stage._reloaded(9)


def has_the_last_data(stage: MemberStage) -> None:
    """pve01, which has guest 100, has no ZFS at all."""
    disk = f"rpool/data/vm-100-disk-0\tvolume\t{2**30}\t{2**30}\t{2**30}\t0\t{2**30}\n"
    stage.world["pve04"].overrides |= {"zfs-datasets": (0, disk, ""), "zfs-snapshots": (0, "", "")}


GATES: list[tuple[RemoveNode, str, str, Callable[[MemberStage], None]]] = [
    (ALIVE, "off/pve04", "has_no_guests", gets_a_guest),
    (ALIVE, "off/pve04", "are_remaining_nodes_healthy", loses_a_member),
    (ALIVE, "off/pve04", "data_survives_node_removal", has_the_last_data),
    (ALIVE, "delnode/pve04", "has_no_guests", gets_a_guest),
    (ALIVE, "delnode/pve04", "are_down_or_unconfigured", wakes_up),
    (ALIVE, "delnode/pve04", "are_nodes_quorate", loses_a_member),
    (ALIVE, "tidy", "is_removed_from_nodelist", is_listed_again),
    (ALIVE, "tidy", "are_remaining_nodes_healthy", loses_a_member),
    (RESCUE, "delnode/pve02", "are_down_or_unconfigured", wakes_up),
    (RESCUE, "delnode/pve02", "has_exact_members", comes_back),
]


@dataclass(frozen=True, slots=True)
class Without(RemoveNode):
    """The procedure with one gate of one step left out."""

    step: str = ""
    dropped: str = ""

    def lanes(self, premise: RemovePremise) -> Iterator[Lane]:
        whole = RemoveNode(self.nodes, self.dead, self.provable, self.off)
        for lane in whole.lanes(premise):
            yield Lane(
                tuple(
                    replace(
                        step,
                        gate=tuple(one for one in step.gate if (step.id, name_of(one)) != (self.step, self.dropped)),
                    )
                    for step in lane.steps
                )
            )


def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    for procedure, stage in (
        (ALIVE, staged(tmp_path / "alive")),
        (RESCUE, staged(tmp_path / "rescue", 3, dead=RESCUE.nodes)),
    ):
        first = [step for step in planned(stage.process("one"), procedure).lanes[0].steps if "pve03" not in step.id]
        steps = [step for step in first if procedure is ALIVE or step.id.startswith("delnode")]
        wanted = {(step.id, name_of(check)) for step in steps for check in step.gate}
        assert wanted == {(step, gate) for one, step, gate, _ in GATES if one is procedure}


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("procedure", "step", "gate", "breaks"), GATES, ids=lambda one: one if type(one) is str else ""
)
def test_without_this_gate_the_step_would_have_acted(
    tmp_path: Path, procedure: RemoveNode, step: str, gate: str, breaks: Callable[[MemberStage], None]
) -> None:
    """The world is well until it is this step's turn: only the gate stands in between."""
    for dropped in ("", gate):
        alive = procedure is ALIVE
        stage = staged(tmp_path / f"without-{dropped}", 4 if alive else 3, dead=() if alive else RESCUE.nodes)
        process = stage.process("one")
        careless = Without(procedure.nodes, procedure.dead, procedure.provable, procedure.off, step, dropped)
        plan = planned(process, careless)
        steps = [one.id for one in plan.lanes[0].steps]
        before = steps[steps.index(step) - 1] if steps.index(step) else ""

        def at_its_turn(
            _moment: int, stage: MemberStage = stage, process: Process = process, before: str = before
        ) -> None:
            if any(one.step == before and one.phase in ("", "done") for one in process.events):
                breaks(stage)

        process.at_moment = at_its_turn
        runs.start(plan, process.site(), RUN)

        acted = any(one.step == step and one.phase == "intent" for one in process.events)
        assert acted is bool(dropped)
