"""Nodes that run Ceph go down one after another, in memory: never without its word, and ``noout`` is never lost."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.cluster.verdict import first_unmet
from pvefleet.core.errors import UsageError
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.maintenance import ceph_steps
from pvefleet.maintenance.reboot_nodes import Reboot
from pvefleet.maintenance.shutdown_node import Shutdown
from tests.support import branches
from tests.support.ceph_model import Ceph
from tests.support.drain_stage import DrainStage, ceph_cluster, does, with_ceph
from tests.support.scenarios.drain import plan, run
from tests.support.scenarios.engine_gates import planned, without
from tests.support.stage import Process
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"
ALL = ("pve01", "pve02", "pve03")
KEY = "pvefleet/noout"


@pytest.fixture
def stage(tmp_path: Path) -> DrainStage:
    return ceph_cluster(tmp_path / "stage")


def ceph(stage: DrainStage) -> Ceph:
    found = stage.cluster.ceph  # type: ignore[attr-defined]
    assert isinstance(found, Ceph)
    return found


def watched(stage: DrainStage) -> list[tuple[str, bool, bool]]:
    """Of each node that goes down: was noout set, and was all data whole right before?"""
    seen: list[tuple[str, bool, bool]] = []
    goes_down = stage.goes_down

    def noted(node: str, *, again: bool) -> None:
        alive = {one.name for one in stage.world.nodes.values() if one.unreachable is None}
        told = ceph(stage)
        seen.append((node, "noout" in told.flags, set(told._states(alive)) == {"active+clean"}))
        goes_down(node, again=again)

    stage.goes_down = noted  # type: ignore[method-assign]
    return seen


@pytest.mark.slow
def test_noout_is_set_for_as_long_as_nodes_are_away(stage: DrainStage) -> None:
    seen = watched(stage)

    report = run(stage, Reboot(ALL))

    assert report.state is RunState.DONE, [one for one in report.steps if one.phase != "done"]
    assert [(noout, whole) for _, noout, whole in seen] == [(True, True)] * 3
    assert "noout" not in ceph(stage).flags
    assert ceph(stage).keys == {}


@pytest.mark.slow
def test_noout_that_somebody_else_has_set_stays(stage: DrainStage) -> None:
    ceph(stage).flags.insert(0, "noout")

    report = run(stage, Reboot(("pve02",)))

    assert report.state is RunState.DONE
    assert not [line for _, line in stage.asked if line.startswith("ceph ")]
    assert "noout" in ceph(stage).flags


@pytest.mark.slow
def test_noout_that_somebody_sets_right_before_stays_too(stage: DrainStage) -> None:
    process = stage.process("one")
    planned_ = planned(process, Reboot(("pve02",)))

    def spoil(_moment: int) -> None:
        if list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")) and "noout" not in ceph(stage).flags:
            ceph(stage).flags.insert(0, "noout")

    process.at_moment = spoil

    assert runs.start(planned_, process.site(), RUN).state is RunState.DONE
    assert "noout" in ceph(stage).flags


def _start(process: Process, procedure: Any) -> None:
    planned_ = planning.plan(procedure, process.site().observe(procedure.reads), ())
    runs.start(planned_, process.site(), RUN)


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [Reboot(("pve02", "pve03")), Shutdown("pve02")], ids=lambda one: one.name)
def test_killed_at_any_moment_and_resumed_no_flag_is_lost(tmp_path: Path, procedure: Any) -> None:
    def check(stage: DrainStage, moment: int) -> None:
        seen = watched(stage)
        report = take_up(stage.process("two"), type(procedure))
        assert all(noout and whole for _, noout, whole in seen), (moment, seen)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            stays = isinstance(procedure, Shutdown)
            assert ("noout" in ceph(stage).flags, KEY in ceph(stage).keys) == (stays, stays), moment

    branches.sweep(tmp_path, ceph_cluster, lambda process: _start(process, procedure), check)


@pytest.mark.sweep
@pytest.mark.parametrize("way", [runs.undo, runs.clean], ids=["undo", "clean"])
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda one: one.name)
def test_given_up_at_any_moment_noout_is_taken_back(tmp_path: Path, procedure: Any, way: Any) -> None:
    def check(stage: DrainStage, moment: int) -> None:
        report = take_up(stage.process("two"), type(procedure), way, sweep=way.__name__)
        if report is not None:
            assert "noout" not in ceph(stage).flags, moment
            assert ceph(stage).keys == {}, moment

    branches.sweep(tmp_path, ceph_cluster, lambda process: _start(process, procedure), check)


@pytest.mark.slow
def test_of_a_node_that_does_not_come_back_ceph_copies_the_data_anew(stage: DrainStage) -> None:
    """The flag is taken back through another node, although OSDs are down."""
    stage.stays_down.add("pve02")
    assert run(stage, Reboot(ALL)).state is RunState.STUCK
    assert "noout" in ceph(stage).flags

    cleaned = take_up(stage.process("two"), Reboot, runs.clean, sweep="cleaned")

    assert cleaned is not None
    assert cleaned.state is RunState.CLEANED, cleaned.steps
    assert "noout" not in ceph(stage).flags


@pytest.mark.slow
def test_the_next_node_waits_until_all_data_is_whole(stage: DrainStage) -> None:
    seen = watched(stage)
    boots_again = stage.boots_again

    def recovers(node: str) -> None:
        boots_again(node)
        ceph(stage).states = {"active+recovering+degraded": 5}
        stage.later(900.0, ceph(stage).states.clear)

    stage.boots_again = recovers  # type: ignore[method-assign]

    assert run(stage, Reboot(("pve02", "pve03"))).state is RunState.DONE
    assert [whole for _, _, whole in seen] == [True, True]


def test_an_osd_that_does_not_start_again_stops_the_run(stage: DrainStage) -> None:
    boots_again = stage.boots_again

    def without_its_disk(node: str) -> None:
        boots_again(node)
        ceph(stage).down.append(min(int(number) for number, its in ceph(stage).osds.items() if its == node))

    stage.boots_again = without_its_disk  # type: ignore[method-assign]

    report = run(stage, Reboot(("pve02", "pve03")))

    assert report.state is RunState.STUCK
    assert "Ceph OSDs are down: osd." in next(one.why for one in report.steps if one.phase == "stuck")
    assert sorted(stage.world.boots.values()) == [1, 1, 2]  # type: ignore[attr-defined]


@pytest.mark.slow
def test_a_node_whose_osds_are_down_may_be_rebooted_to_mend_them(stage: DrainStage) -> None:
    ceph(stage).down += [2, 3]
    boots_again = stage.boots_again

    def mended(node: str) -> None:
        boots_again(node)
        ceph(stage).down.clear()

    stage.boots_again = mended  # type: ignore[method-assign]

    assert plan(stage, Reboot(("pve01",))).refusals == ("CEP-E-0001:pve01",)
    assert run(stage, Reboot(("pve02",))).state is RunState.DONE


def test_what_ceph_says_against_it_nobody_can_accept(stage: DrainStage) -> None:
    ceph(stage).min_size = 3

    assert plan(stage, Reboot(("pve02",))).refusals == ("CEP-E-0001:pve02",)
    with pytest.raises(UsageError, match="cannot be overridden with --accept"):
        plan(stage, Reboot(("pve02",)), NO)


NO = Accept("CEP-E-0001", "pve02", "never mind")
SILENT = (124, "", "")


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [Reboot(("pve02",)), Shutdown("pve02")], ids=lambda one: one.name)
@pytest.mark.parametrize("source", ["ceph-daemons", "ceph-stop-osds", "ceph-stop-monitors", "every monitor"])
def test_no_answer_is_no_yes_and_can_be_accepted(stage: DrainStage, procedure: Any, source: str) -> None:
    names = ALL if source == "every monitor" else ("pve02",)
    sources = ("ceph-status", "ceph-osds", "ceph-noout") if source == "every monitor" else (source,)
    for name in names:
        stage.world[name].overrides |= dict.fromkeys(sources, SILENT)

    assert plan(stage, procedure).refusals == ("DRN-W-0004:pve02",)

    process = stage.process("one")
    accepted = Accept("DRN-W-0004", "pve02", "Ceph is broken anyway")
    planned_ = planning.plan(procedure, process.site().observe(procedure.reads), [accepted])
    assert runs.start(planned_, process.site(), RUN).state is RunState.DONE


def test_a_node_without_a_part_of_ceph_needs_none_of_it(tmp_path: Path) -> None:
    stage = DrainStage(tmp_path / "stage", with_ceph(4), does)
    ceph(stage).osds = {number: node for number, node in ceph(stage).osds.items() if node != "pve04"}

    assert run(stage, Reboot(("pve04",))).state is RunState.DONE
    assert not [line for _, line in stage.asked if line.startswith("ceph ")]


def test_after_a_shutdown_noout_is_told_until_it_is_taken_back(stage: DrainStage) -> None:
    report = run(stage, Shutdown("pve02"))

    assert report.state is RunState.DONE, report.steps
    (note,) = report.notes
    assert "noout flag is still set (set by node.shutdown pve02)" in note
    assert "ceph osd unset noout" in note

    stage.boots_again("pve02")
    told = [one.code for one in plan(stage, Reboot(("pve03",))).findings]
    assert told == ["RBT-I-0008", "CEP-W-0002"]


@pytest.mark.slow
@pytest.mark.parametrize("step", ["ceph/noout", "ceph/noout-off"])
def test_without_an_answer_the_flag_is_left_alone(tmp_path: Path, step: str) -> None:
    for dropped in ("", "is_ceph_responding"):
        stage = ceph_cluster(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        planned_ = planned(process, without(Reboot(("pve02",)), step, dropped))
        before = {"ceph/noout": "", "ceph/noout-off": "reboot/pve02"}[step]

        def spoil(_moment: int, stage: DrainStage = stage, process: Any = process, before: str = before) -> None:
            begun = bool(list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")))
            if begun and (not before or any(one.step == before and one.phase == "done" for one in process.events)):
                for name in ALL:
                    stage.world[name].overrides["ceph-osds"] = SILENT

        process.at_moment = spoil
        runs.start(planned_, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)


def test_what_a_shutdown_has_left_is_taken_back_once_ceph_is_well(stage: DrainStage) -> None:
    """By whoever sees the node on again."""
    assert run(stage, Shutdown("pve02")).state is RunState.DONE
    facts = stage.process("away").site().observe(ceph_steps.RECOVERY_READS)
    through = ceph_steps.leftover_noout_nodes(facts)
    step = ceph_steps.unset_noout_when_healthy(through)
    assert not first_unmet(step.gate, facts).met

    stage.boots_again("pve02")
    assert first_unmet(step.gate, stage.process("back").site().observe(ceph_steps.RECOVERY_READS)).met
    for command in step.act:
        stage.run_script(command.node, ["/bin/sh", "-s"], f"PATH=/usr/local/sbin: {command.shown}")

    facts = stage.process("later").site().observe(ceph_steps.RECOVERY_READS)
    assert first_unmet(step.done, facts).met
    assert ceph_steps.leftover_noout_nodes(facts) == ()
