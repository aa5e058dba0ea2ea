"""Tests for adding, changing, ignoring and removing HA resources on an in-memory cluster.

The CRM status decides when a change is complete.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.ha.manage_resources import AddGuests, DisableGuests, EnableGuests, RemoveGuests, SetGuests
from tests.support import kill_sweep
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.ha_manage_guests import CONF, RUN, make_ha_guests_stage, plan_ha_change, run


def states(stage: Stage) -> dict[int, str]:
    return {vmid: state for node in stage.world.nodes.values() for vmid, state in node.vms.items()}


@pytest.mark.slow
def test_ha_add_keeps_running_guests_running_and_stopped_guests_stopped(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    before = states(stage)

    report = run(stage, AddGuests("100,101", options=(("max_restart", "3"),)))

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == [
        "ha-manager add vm:100 --state started --max_restart=3",
        "ha-manager add vm:101 --state stopped --max_restart=3",
    ]
    assert states(stage) == before


def test_ha_add_plans_no_step_for_a_guest_that_is_already_an_ha_resource(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)

    assert plan_ha_change(stage.process("one"), AddGuests("102")).report.steps == ()


def test_ha_add_starts_a_stopped_guest_when_the_state_started_is_requested(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)

    run(stage, AddGuests("101", state="started"))

    assert states(stage)[101] == "running"


@pytest.mark.slow
def test_ha_disable_and_enable_keep_the_options_and_the_state_of_a_resource(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)

    assert run(stage, DisableGuests("102")).state is RunState.DONE
    assert "vm:102" not in stage.world.ha.manager["service_status"]
    stage.commands_run.clear()
    process = stage.process("two")
    report = runs.start(plan_ha_change(process, EnableGuests("102")), process.run_context(), "20261121-032104-0002")

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == ["ha-manager set vm:102 --state started"]
    assert "\tfailback 0" in stage.world.ha.resources


def test_the_ha_set_plan_warns_that_the_state_stopped_shuts_the_guest_down(tmp_path: Path) -> None:
    plan = plan_ha_change(make_ha_guests_stage(tmp_path).process("one"), SetGuests("102", state="stopped")).report

    assert [finding.message for finding in plan.findings] == [
        "HA will shut down vm:102 web; HA stops a VM by force after 60 s"
    ]


def test_ha_set_deletes_an_option_that_is_set_back_to_its_default(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)

    planned_step = plan_ha_change(stage.process("one"), SetGuests("102", options=(("failback", "1"),))).report.steps[0]

    assert planned_step.commands == ("pve01: ha-manager set vm:102 --state started --delete failback",)


@pytest.mark.slow
def test_ha_remove_leaves_the_guest_running(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)

    assert run(stage, RemoveGuests("102")).state is RunState.DONE

    assert (stage.world.ha.resources, states(stage)[102]) == ("", "running")


def with_rules(directory: Path) -> Stage:
    """Return an in-memory cluster in which 102 and 103 share a negative affinity rule and a node affinity rule."""
    stage = make_ha_guests_stage(directory)
    stage.world.vm(103, "pve01", CONF, status="running")
    stage.world.add("vm:103", "pve01")
    stage.world.resource_affinity("apart", "negative", "vm:102,vm:103", more="\tcomment both\n")
    stage.world.node_affinity("pin", "vm:102,vm:103", "pve01,pve03")
    return stage


@pytest.mark.slow
def test_ha_remove_first_drops_the_guest_from_its_rules_and_deletes_a_rule_left_too_small(tmp_path: Path) -> None:
    stage = with_rules(tmp_path)
    process = stage.process("one")
    plan = plan_ha_change(process, RemoveGuests("102"))

    assert runs.start(plan, process.run_context(), RUN).state is RunState.DONE

    assert [finding.message for finding in plan.report.findings] == [
        "vm:102 will be removed from HA rule apart; the rule will be deleted because too few resources remain",
        "vm:102 will be removed from HA rule pin",
    ]
    assert stage.commands("^ha-manager") == [
        "ha-manager rules remove apart",
        "ha-manager rules set node-affinity pin --resources=vm:103",
        "ha-manager remove vm:102 --purge 0",
    ]


def test_ha_remove_leaves_a_conflicting_rule_unchanged_because_proxmox_rejects_the_edit(tmp_path: Path) -> None:
    """103 is in two node affinity rules, so the CRM drops both rules even after 102 is removed from them."""
    stage = with_rules(tmp_path)
    stage.world.node_affinity("second", "vm:103", "pve02")

    plan = plan_ha_change(stage.process("one"), RemoveGuests("102")).report

    assert plan.findings[1].message == "HA rule pin has a conflict and cannot be changed, so it will still list vm:102"
    assert [finding.id for finding in plan.steps] == ["rule/apart", "ha.remove"]


@pytest.mark.sweep
def test_undoing_a_killed_ha_remove_restores_the_resource_and_its_rules(tmp_path: Path) -> None:
    def ha_config(stage: Stage) -> tuple[list[str], list[str]]:
        return sorted(stage.world.ha.resources.split()), sorted((stage.world.ha.rules or "").split())

    before = ha_config(with_rules(tmp_path / "calm"))

    def begin(process: Process) -> None:
        runs.start(plan_ha_change(process, RemoveGuests("102")), process.run_context(), RUN)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), RemoveGuests, runs.undo)
        if report is not None:
            assert report.state is RunState.UNDONE, (kill_point, report.steps)
            assert ha_config(stage) == before, kill_point

    kill_sweep.sweep(tmp_path, with_rules, begin, check)


def test_ha_add_is_refused_while_ha_is_disarmed(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.world.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}

    plan = plan_ha_change(stage.process("one"), AddGuests("100")).report

    assert plan.refusals == ("ha.add: HA is disarmed",)


@pytest.mark.parametrize("procedure", [SetGuests("100", state="stopped"), DisableGuests("100"), EnableGuests("100")])
def test_ha_set_disable_and_enable_reject_a_guest_that_is_not_an_ha_resource(tmp_path: Path, procedure: Any) -> None:
    with pytest.raises(UsageError, match="100 is not an HA resource"):
        plan_ha_change(make_ha_guests_stage(tmp_path).process("one"), procedure)


def test_ha_add_refuses_a_template(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.world.vm(110, "pve01", f"{CONF}template: 1\n", status="stopped")

    with pytest.raises(Refused, match="110 is a template"):
        plan_ha_change(stage.process("one"), AddGuests("110"))


def test_ha_add_refuses_the_failback_option_on_version_8(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    for node in stage.world.nodes.values():
        node.version = "8.4.14"

    with pytest.raises(Refused, match="Proxmox VE 8 supports failback only for HA groups"):
        plan_ha_change(stage.process("one"), AddGuests("100", options=(("failback", "0"),)))


@pytest.mark.sweep
def test_ha_add_can_be_resumed_from_every_kill_point(tmp_path: Path) -> None:
    def begin(process: Process) -> None:
        runs.start(plan_ha_change(process, AddGuests("100,101")), process.run_context(), RUN)

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), AddGuests)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert {"vm:100", "vm:101"} <= stage.world.ha.manager["service_status"].keys(), kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path, make_ha_guests_stage, begin, check)


@pytest.mark.parametrize(("targets", "warnings"), [(("pve02",), ["vm:300"]), (("pve02", "pve03"), [])])
def test_ha_add_warns_of_a_node_without_a_replica_but_is_not_refused(
    tmp_path: Path, targets: tuple[str, ...], warnings: list[str]
) -> None:
    world = make_drain_world()
    for number, target in enumerate(targets):
        world.job(f"300-{number}", target)

    plan = plan_ha_change(Stage(tmp_path, world).process("one"), AddGuests("300")).report

    assert [finding.subject for finding in plan.findings if finding.code == "REP-W-0020"] == warnings
    assert plan.refusals == ()
