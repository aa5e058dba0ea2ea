"""Tests for the gate that guards every way of arming HA.

The gate requires quorum, a single partition, and that every node is either a member or confirmed down.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.engine import planning, runs
from pvefleet.engine.demands import reads_of
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.ha import disarm_steps
from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from tests.support import interrupted_runs
from tests.support.gates import check_name
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.disarmed_ha import ARM, RUN, stage_with_armed_ha, stage_with_disarmed_ha


def make_proof(node: str, *, suffices: bool = True) -> Proof:
    return Proof(node, not suffices, Level.E3 if suffices else Level.E0, Level.E3, suffices, (), ())


def cut_off(world: World) -> None:
    """Isolate pve03, which keeps running."""
    world["pve03"].partition = 2


def silent(world: World) -> None:
    """Make pve03 unreachable over SSH while it stays a corosync member."""
    world["pve03"].unreachable = UnreachableReason.TIMEOUT


def mute(world: World) -> None:
    """Make the quorum query time out on pve02 while it stays a corosync member."""
    world["pve02"].overrides["quorum"] = (124, "", "")


@pytest.mark.parametrize(
    ("inject_fault", "proofs", "why"),
    [
        (lambda _: None, (), ""),
        (lambda world: world.kill("pve03"), (), "pve03 is not confirmed down: it was not checked for signs of life"),
        (lambda world: world.kill("pve03"), (make_proof("pve03"),), ""),
        (
            cut_off,
            (make_proof("pve03", suffices=False),),
            "pve03 is not confirmed down: it was not checked for signs of life",
        ),
        (silent, (make_proof("pve03"),), "pve03 could not be read: pve03: no answer"),
        (lambda world: world.cut.add(("pve02", 1)), (), "corosync link 1 from pve01 to pve02 is down"),
        (lambda world: (world.kill("pve02"), world.kill("pve03")), (), "pve01 is not quorate"),
        (mute, (), "corosync on pve02 does not respond"),
    ],
)
def test_arming_ha_is_safe_only_with_quorum_and_every_node_healthy_or_confirmed_down(
    inject_fault: Callable[[World], object], proofs: tuple[Proof, ...], why: str
) -> None:
    world = World(3)
    world.add("vm:100", "pve02")
    inject_fault(world)

    verdict = disarm_steps.is_safe_to_arm(replace(world.facts(HA), proofs=proofs))

    assert (verdict.met, verdict.why) == (not why, why)


def test_ha_arm_and_the_end_of_a_temporary_disarm_use_the_same_gate() -> None:
    world = World(3)
    world.kill("pve03")
    standalone_step, final_step = disarm_steps.arm_step("pve01"), disarm_steps.with_ha_disarmed((), through="pve01")[-1]
    for step in (standalone_step, final_step):
        assert [check_name(check) for check in step.gate] == ["is_safe_to_arm", "is_pmxcfs_writable"]
        assert EVIDENCE in reads_of(step.gate, world.facts())


def plan_arming(stage: Stage, procedure: ArmHa) -> planning.Planned:
    site = stage.process("two").run_context()
    return planning.plan(procedure, facts_for(procedure, site), ())


@pytest.mark.slow
def test_ha_arm_proceeds_with_a_node_confirmed_down_and_names_the_guests_of_that_node(tmp_path: Path) -> None:
    stage = stage_with_disarmed_ha(tmp_path / "stage")
    stage.world.add("vm:101", "pve03", state="freeze")
    stage.world.die("pve03")
    refused = plan_arming(stage, ArmHa()).report.refusals
    assert refused == ("ha/arm: pve03 is not confirmed down: it was not checked for signs of life",)
    stage.proofs = (make_proof("pve03"),)

    plan = plan_arming(stage, ArmHa((("pve03", "burnt"),)))
    report = runs.start(plan, stage.process("two").run_context(), RUN)

    assert plan.report.confirmation == "pve03 is off"
    assert (report.state, stage.commands()[-1]) == (RunState.DONE, ARM)
    assert "vm:101" in report.next[0]


@pytest.mark.slow
@pytest.mark.parametrize("action", [runs.undo, runs.clean, runs.resume])
def test_undo_clean_and_resume_do_not_arm_ha_while_a_node_is_isolated(
    tmp_path: Path, action: Callable[..., object]
) -> None:
    stage = stage_with_armed_ha(tmp_path / "stage")
    procedure = RestartCorosync(("pve03",), disarm_ha=True)
    process = stage.process("one")
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

    stage.after("^systemctl restart", lambda _: stage.call_later(3.0, lambda: cut_off(stage.world)))
    assert runs.start(plan, process.run_context(), RUN).state is RunState.STUCK

    report = interrupted_runs.resume_open_run(stage.process("two"), RestartCorosync, action)  # type: ignore[arg-type]

    assert report is not None
    assert report.state not in (RunState.DONE, RunState.UNDONE, RunState.CLEANED)
    assert ARM not in stage.commands()


def test_ha_arm_reads_node_down_evidence_but_ha_disarm_does_not() -> None:
    assert EVIDENCE in plan_reads(ArmHa)
    assert EVIDENCE not in plan_reads(DisarmHa)
