"""Test reboots and shutdowns of Ceph nodes on an in-memory cluster.

A node goes down only after Ceph has confirmed that its daemons can stop, and every run keeps track of ``noout``.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.advice import fix_text
from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.maintenance import ceph_steps
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.model.verdict import first_unmet
from tests.support import kill_sweep
from tests.support.ceph_model import Ceph
from tests.support.drain_stage import make_ceph_stage, make_ceph_world
from tests.support.in_memory.call import Call
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.drain import plan, run
from tests.support.scenarios.engine_gates import plan_procedure, without_gate

RUN = "20261121-032104-0001"
ALL = ("pve01", "pve02", "pve03")
NOOUT_KEY = "pvefleet/noout"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_ceph_stage(tmp_path / "stage")


def ceph(stage: Stage) -> Ceph:
    model = stage.world.ceph  # type: ignore[attr-defined]
    assert isinstance(model, Ceph)
    return model


def record_outages(stage: Stage) -> list[tuple[str, bool, bool]]:
    """Return a list that gets an entry just before each node goes down.

    An entry holds the node's name, whether ``noout`` is set, and whether all placement groups are active+clean.
    """
    outages: list[tuple[str, bool, bool]] = []

    def record(call: Call) -> None:
        alive = {peer.name for peer in stage.world.nodes.values() if peer.unreachable is None}
        model = ceph(stage)
        outages.append((call.name, "noout" in model.flags, set(model._states(alive)) == {"active+clean"}))

    stage.before("^systemctl (reboot|poweroff)", record)
    return outages


@pytest.mark.slow
def test_rolling_reboot_keeps_noout_set_while_nodes_are_down_and_then_clears_it(stage: Stage) -> None:
    outages = record_outages(stage)

    report = run(stage, Reboot(ALL))

    assert report.state is RunState.DONE, [step for step in report.steps if step.phase != "done"]
    assert [(noout, is_clean) for _, noout, is_clean in outages] == [(True, True)] * 3
    assert "noout" not in ceph(stage).flags
    assert ceph(stage).keys == {}


@pytest.mark.slow
def test_reboot_leaves_a_noout_flag_that_was_already_set(stage: Stage) -> None:
    ceph(stage).flags.insert(0, "noout")

    report = run(stage, Reboot(("pve02",)))

    assert report.state is RunState.DONE
    assert not [line for _, line in stage.commands_run if line.startswith("ceph ")]
    assert "noout" in ceph(stage).flags


@pytest.mark.slow
def test_reboot_leaves_a_noout_flag_that_is_set_externally_after_planning(stage: Stage) -> None:
    process = stage.process("one")
    run_plan = plan_procedure(process, Reboot(("pve02",)))

    def set_noout(_kill_point: int) -> None:
        if list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")) and "noout" not in ceph(stage).flags:
            ceph(stage).flags.insert(0, "noout")

    process.on_kill_point = set_noout

    assert runs.start(run_plan, process.run_context(), RUN).state is RunState.DONE
    assert "noout" in ceph(stage).flags


def _start(process: Process, procedure: Any) -> None:
    run_plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    runs.start(run_plan, process.run_context(), RUN)


@pytest.mark.sweep
@pytest.mark.parametrize(
    "procedure", [Reboot(("pve02", "pve03")), Shutdown("pve02")], ids=lambda procedure: procedure.name
)
def test_resumed_reboot_or_shutdown_keeps_track_of_noout_at_every_kill_point(tmp_path: Path, procedure: Any) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        outages = record_outages(stage)
        report = resume_open_run(stage.process("two"), type(procedure))
        assert all(noout and is_clean for _, noout, is_clean in outages), (kill_point, outages)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            keeps_noout = isinstance(procedure, Shutdown)
            assert ("noout" in ceph(stage).flags, NOOUT_KEY in ceph(stage).keys) == (keeps_noout, keeps_noout), (
                kill_point
            )

    kill_sweep.sweep(tmp_path, make_ceph_stage, lambda process: _start(process, procedure), check)


@pytest.mark.sweep
@pytest.mark.parametrize("abort", [runs.undo, runs.clean], ids=["undo", "clean"])
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda procedure: procedure.name)
def test_undo_or_clean_clears_noout_at_every_kill_point(tmp_path: Path, procedure: Any, abort: Any) -> None:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure), abort, sweep=abort.__name__)
        if report is not None:
            assert "noout" not in ceph(stage).flags, kill_point
            assert ceph(stage).keys == {}, kill_point

    kill_sweep.sweep(tmp_path, make_ceph_stage, lambda process: _start(process, procedure), check)


@pytest.mark.slow
def test_run_clean_clears_noout_when_a_rebooted_ceph_node_stays_down(stage: Stage) -> None:
    """Another node clears the flag although OSDs are down, so that Ceph rebuilds their data."""
    stage.stays_down.add("pve02")
    assert run(stage, Reboot(ALL)).state is RunState.STUCK
    assert "noout" in ceph(stage).flags

    cleaned = resume_open_run(stage.process("two"), Reboot, runs.clean, sweep="cleaned")

    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED, cleaned.steps
    assert "noout" not in ceph(stage).flags


@pytest.mark.slow
def test_rolling_reboot_waits_for_ceph_recovery_before_the_next_node(stage: Stage) -> None:
    outages = record_outages(stage)

    def boot_with_degraded_data(node: str) -> None:
        ceph(stage).states = {"active+recovering+degraded": 5}
        stage.call_later(900.0, ceph(stage).states.clear)

    stage.after_boot.append(boot_with_degraded_data)

    assert run(stage, Reboot(("pve02", "pve03"))).state is RunState.DONE
    assert [is_clean for _, _, is_clean in outages] == [True, True]


@pytest.mark.slow
def test_rolling_reboot_stops_when_an_osd_stays_down_after_the_boot(stage: Stage) -> None:

    def boot_with_one_osd_down(node: str) -> None:
        ceph(stage).down.append(min(int(number) for number, host in ceph(stage).osds.items() if host == node))

    stage.after_boot.append(boot_with_one_osd_down)

    report = run(stage, Reboot(("pve02", "pve03")))

    assert report.state is RunState.STUCK
    assert "Ceph OSDs are down: osd." in next(step.why for step in report.steps if step.phase == "stuck")
    assert sorted(node.boot_number for node in stage.world.nodes.values()) == [1, 1, 2]


@pytest.mark.slow
def test_only_the_node_whose_osds_are_down_may_be_rebooted(stage: Stage) -> None:
    ceph(stage).down += [2, 3]

    def boot_with_all_osds_up(node: str) -> None:
        ceph(stage).down.clear()

    stage.after_boot.append(boot_with_all_osds_up)

    assert plan(stage, Reboot(("pve01",))).refusals == ("CEP-E-0001:pve01",)
    assert run(stage, Reboot(("pve02",))).state is RunState.DONE


def test_ceph_refusal_to_stop_a_node_cannot_be_overridden_with_accept(stage: Stage) -> None:
    ceph(stage).min_size = 3

    assert plan(stage, Reboot(("pve02",))).refusals == ("CEP-E-0001:pve02",)
    with pytest.raises(UsageError, match="cannot be overridden with --accept"):
        plan(stage, Reboot(("pve02",)), ACCEPT_CEPH_REFUSAL)


ACCEPT_CEPH_REFUSAL = Accept("CEP-E-0001", "pve02", "never mind")
TIMED_OUT = (124, "", "")


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda procedure: procedure.name)
@pytest.mark.parametrize("source", ["ceph-daemons", "ceph-stop-osds", "ceph-stop-monitors", "every monitor"])
def test_timed_out_ceph_query_refuses_a_reboot_or_shutdown_unless_accepted(
    stage: Stage, procedure: Any, source: str
) -> None:
    names = ALL if source == "every monitor" else ("pve02",)
    sources = ("ceph-status", "ceph-osds", "ceph-noout") if source == "every monitor" else (source,)
    for name in names:
        stage.world[name].overrides |= dict.fromkeys(sources, TIMED_OUT)

    assert plan(stage, procedure).refusals == ("DRN-W-0004:pve02",)

    process = stage.process("one")
    accepted = Accept("DRN-W-0004", "pve02", "Ceph is broken anyway")
    run_plan = planning.plan(procedure, facts_for(procedure, process.run_context(), [accepted]), [accepted])
    assert runs.start(run_plan, process.run_context(), RUN).state is RunState.DONE


@pytest.mark.slow
def test_reboot_of_a_node_without_ceph_daemons_does_not_change_ceph(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", make_ceph_world(4))
    ceph(stage).osds = {number: node for number, node in ceph(stage).osds.items() if node != "pve04"}

    assert run(stage, Reboot(("pve04",))).state is RunState.DONE
    assert not [line for _, line in stage.commands_run if line.startswith("ceph ")]


@pytest.mark.slow
def test_noout_left_by_a_node_shutdown_is_reported_by_the_run_and_the_next_plan(stage: Stage) -> None:
    report = run(stage, Shutdown("pve02"))

    assert report.state is RunState.DONE, report.steps
    note = fix_text(report.advice[:-1])
    assert "noout flag is still set (set by node.shutdown pve02)" in note
    assert "ceph osd unset noout" in note

    stage.power_on("pve02")
    codes = [finding.code for finding in plan(stage, Reboot(("pve03",))).findings]
    assert codes == ["RBT-I-0008", "CEP-W-0002"]


@pytest.mark.slow
@pytest.mark.parametrize("step", ["ceph/noout", "ceph/noout-off"])
def test_gate_prevents_changing_noout_while_ceph_does_not_respond(tmp_path: Path, step: str) -> None:
    for dropped in ("", "is_ceph_responding"):
        stage = make_ceph_stage(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        run_plan = plan_procedure(process, without_gate(Reboot(("pve02",)), step, dropped))
        before = {"ceph/noout": "", "ceph/noout-off": "reboot/pve02"}[step]

        def time_out_osd_query(
            _kill_point: int, stage: Stage = stage, process: Any = process, before: str = before
        ) -> None:
            has_journal = bool(list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")))
            if has_journal and (
                not before or any(event.step == before and event.phase == "done" for event in process.events)
            ):
                for name in ALL:
                    stage.world[name].overrides["ceph-osds"] = TIMED_OUT

        process.on_kill_point = time_out_osd_query
        runs.start(run_plan, process.run_context(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)


@pytest.mark.slow
def test_noout_left_by_a_node_shutdown_is_cleared_once_ceph_is_healthy(stage: Stage) -> None:
    """Any later process that finds the node online again can run the step that clears the flag."""
    assert run(stage, Shutdown("pve02")).state is RunState.DONE
    facts = stage.process("away").run_context().observe(ceph_steps.RECOVERY_READS)
    noout_nodes = ceph_steps.leftover_noout_nodes(facts)
    step = ceph_steps.unset_noout_step(noout_nodes, when_healthy=True)
    assert not first_unmet(step.gate, facts).met

    stage.power_on("pve02")
    assert first_unmet(step.gate, stage.process("back").run_context().observe(ceph_steps.RECOVERY_READS)).met
    for command in step.act:
        stage.run(command.node, command.shown)

    facts = stage.process("later").run_context().observe(ceph_steps.RECOVERY_READS)
    assert first_unmet(step.done, facts).met
    assert ceph_steps.leftover_noout_nodes(facts) == ()
