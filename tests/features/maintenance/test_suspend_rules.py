"""``--suspend-rules`` suspends only the HA rules that block a drain, reports them, and restores them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from lab.pve.ha import section
from pvefleet.cli.views.finding_groups import group_findings
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.maintenance.undrain_node import Undrain
from tests.support import kill_sweep
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage
from tests.support.fixes import fix_problem
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.programs.ha import STRICT_RULES_VERSION
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.planted_comments import MARKER, stored_traces, traces_in
from tests.support.scenarios.drain import plan, run, running_guests
from tests.support.scenarios.step_failures import failure_reasons

SPREAD = "resource-affinity: spread\n\taffinity negative\n\tresources vm:103,vm:110,vm:120\n\tcomment %C5%81 1%25\n\n"
PINNED = "node-affinity: pinned\n\tnodes pve02\n\tstrict 1\n\tresources vm:103\n\n"
HARMLESS = "node-affinity: anywhere\n\tnodes pve01,pve02,pve03\n\tresources vm:103\n\n"
NODES = ("pve01", "pve02", "pve03")
DRAIN, REBOOT = Drain("pve02", suspend_rules=True), Reboot(("pve02",), suspend_rules=True)


def cluster_with_negative_affinity(directory: Path) -> Stage:
    """Return a cluster in which a negative affinity rule keeps three HA guests on three different nodes."""
    stage = make_drain_stage(directory)
    stage.world.vm(120, "pve03", SHARED_DISK_CONF.format(120), status="running")
    stage.world.add("vm:110", "pve01")
    stage.world.add("vm:120", "pve03")
    stage.world.ha.rules = SPREAD
    return stage


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return cluster_with_negative_affinity(tmp_path / "stage")


def rules(stage: Stage) -> dict[str, dict[str, str]]:
    return {name: dict(rule.options) for name, rule in section.parse(stage.world.ha.rules or "").items()}


def suspended(stage: Stage, procedure: Any) -> list[str]:
    return [step.id.rpartition("/")[2] for step in plan(stage, procedure).steps if step.id.startswith("suspend/")]


def warnings(stage: Stage) -> list[tuple[str, ...]]:
    findings = ha_report(stage.world.ha_facts()).findings
    return [finding.commands for finding in findings if finding.code == "DRN-W-0010"]


@pytest.mark.parametrize(
    ("procedure", "task"),
    [(Drain("pve02"), "node.drain"), (Reboot(("pve02",)), "node.reboot"), (Shutdown("pve02"), "node.drain")],
)
def test_drain_refusal_suggests_suspend_rules_before_stop_rest(stage: Stage, procedure: Any, task: str) -> None:
    (finding,) = plan(stage, procedure).blocking_findings

    assert finding.commands == (f"fab {task} pve02 --suspend-rules --plan",)
    assert finding.fix.index("HA rule spread") < finding.fix.index("--stop-rest")
    assert fix_problem(finding) == ""


def test_reboot_refusal_for_several_nodes_suggests_one_command_with_all_needed_options(stage: Stage) -> None:
    stage.world.vm(111, "pve01", SHARED_DISK_CONF.format(111) + "ide2: local:iso/a.iso,media=cdrom\n", status="running")
    stage.world.vm(121, "pve03", SHARED_DISK_CONF.format(121) + "hostpci0: 0000:01:00.0\n", status="running")

    (group,) = group_findings(plan(stage, Reboot(NODES)).blocking_findings)

    assert len(group.members) == 3
    assert group.finding.commands == (
        "qm set 121 --delete hostpci0",
        "fab node.reboot pve01 pve02 pve03 --suspend-rules --eject --stop-rest --plan",
    )
    assert fix_problem(group.finding) == ""
    assert plan(stage, Reboot(NODES, suspend_rules=True, eject=True, stop_rest=True)).refusals == ()


def test_suspend_rules_leaves_an_ha_rule_enabled_that_does_not_block_the_drain(stage: Stage) -> None:
    stage.world.ha.rules = HARMLESS + SPREAD

    assert suspended(stage, DRAIN) == ["spread"]


def test_drain_prefers_suspending_an_ha_rule_to_shutting_down_the_guest(stage: Stage) -> None:
    steps = plan(stage, Drain("pve02", stop_rest=True, suspend_rules=True)).steps

    assert "suspend/pve02/spread" in {step.id for step in steps}
    assert "stop/103" not in {step.id for step in steps}


@pytest.mark.slow
def test_a_suspended_rule_is_reported_until_an_undrain_without_journals_restores_it(stage: Stage) -> None:
    before = rules(stage)

    assert run(stage, DRAIN).state is RunState.DONE
    assert rules(stage)["spread"]["disable"] == "1"
    assert warnings(stage) == [("fab node.undrain pve02",)]

    assert run(stage, Undrain("pve02"), 2).state is RunState.DONE
    assert (rules(stage), warnings(stage), running_guests(stage)[103]) == (before, [], "pve02")


@pytest.mark.slow
def test_an_undrain_leaves_a_rule_that_the_operator_has_disabled(stage: Stage) -> None:
    stage.world.ha.rules = SPREAD.replace("\tcomment", "\tdisable 1\n\tcomment")
    run(stage, DRAIN)

    run(stage, Undrain("pve02"), 2)

    assert rules(stage)["spread"]["disable"] == "1"


@pytest.mark.slow
def test_a_rolling_reboot_separates_the_guests_again_before_the_next_node(stage: Stage) -> None:
    stage.world.set_ha_options("vm:103", failback="0")
    before = rules(stage)

    report = run(stage, Reboot(("pve02", "pve03"), suspend_rules=True))

    assert report.state is RunState.DONE, report.steps
    assert (rules(stage), stage.running_at_shutdown) == (before, [])
    assert {running_guests(stage)[vmid] for vmid in (103, 110, 120)} == set(NODES)


@pytest.mark.slow
def test_resumed_reboot_keeps_the_ha_rule_suspended_until_the_current_node_is_done(stage: Stage) -> None:
    before, process = rules(stage), stage.process("one")
    procedure = Reboot(("pve02", "pve03"), suspend_rules=True)

    def die(_kill_point: int) -> None:
        if running_guests(stage).get(120, "pve03") != "pve03":
            process.die()

    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    process.on_kill_point = die
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")
    resumer = stage.process("two")

    report = resume_open_run(resumer, Reboot)

    assert (report and report.state, rules(stage)) == (RunState.DONE, before)
    assert [event.step for event in resumer.events if event.phase == "intent" and "/spread" in event.step] == [
        "restore/pve03/spread"
    ]


@pytest.mark.slow
def test_undrain_keeps_an_ha_rule_suspended_that_would_move_a_guest_to_an_unsuitable_node(stage: Stage) -> None:
    stage.world.set_ha_options("vm:103", failback="0")
    run(stage, DRAIN)
    stage.world["pve02"].overrides["room-storages"] = (0, "Name Type Status Total Used Available %\n", "")

    report = run(stage, Undrain("pve02"), 2)

    assert "HA rule spread stays suspended" in failure_reasons(report)
    assert warnings(stage) == [("fab node.undrain pve02",)]


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [DRAIN, REBOOT], ids=["drain", "reboot"])
def test_resumed_drain_or_reboot_keeps_track_of_the_suspended_ha_rule_at_every_kill_point(
    tmp_path: Path, procedure: Any
) -> None:
    def begin(process: Process) -> None:
        planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
        runs.start(planned, process.run_context(), "20261121-032104-0001")

    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure))
        assert report is None or report.state is RunState.DONE, (kill_point, report.steps)
        if procedure is DRAIN and running_guests(stage)[103] != "pve02":
            assert warnings(stage), kill_point
            if report is None:
                return  # The drain had finished.
            assert run(stage, Undrain("pve02"), 2).state is RunState.DONE, kill_point
        assert rules(stage) == {"spread": dict(section.parse(SPREAD)["spread"].options)}, kill_point
        assert (running_guests(stage)[103], stage.running_at_shutdown) == ("pve02", []), kill_point

    kill_sweep.sweep(tmp_path, cluster_with_negative_affinity, begin, check)


@pytest.mark.slow
@pytest.mark.parametrize("procedure", [DRAIN, REBOOT], ids=["drain", "reboot"])
@pytest.mark.parametrize(("abort", "sweep"), [(runs.undo, "undone"), (runs.clean, "cleaned")])
def test_undo_or_clean_restores_the_suspended_ha_rule_after_the_guest_is_back(
    stage: Stage, procedure: Any, abort: Any, sweep: str
) -> None:
    before, process = rules(stage), stage.process("one")

    def die(_kill_point: int) -> None:
        if running_guests(stage).get(103, "pve02") != "pve02":
            process.die()

    planned = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    process.on_kill_point = die
    with pytest.raises(Killed):
        runs.start(planned, process.run_context(), "20261121-032104-0001")

    resume_open_run(stage.process("two"), type(procedure), abort, sweep=sweep)

    assert (rules(stage), running_guests(stage)[103]) == (before, "pve02")


@pytest.mark.slow
@pytest.mark.parametrize("edited", ["%C5%81 1%25", "edited", ""])
def test_the_comment_of_a_suspended_rule_is_restored_from_the_rule_and_is_not_journaled(
    stage: Stage, edited: str
) -> None:
    stage.world.ha.rules = SPREAD.replace("%C5%81 1%25", MARKER)
    reports = [plan(stage, DRAIN), run(stage, DRAIN)]
    assert rules(stage)["spread"]["comment"] == f"[suspended by pvefleet for pve02] {MARKER}"

    def edit(_call: object) -> None:
        stage.world.ha.rules = (stage.world.ha.rules or "").replace(MARKER, edited)

    stage.before("^python3 -ISB - /etc/pve", edit)
    reports += [plan(stage, Undrain("pve02")), run(stage, Undrain("pve02"), 2)]

    assert rules(stage)["spread"].keys().isdisjoint({"disable"} if edited else {"disable", "comment"})
    assert rules(stage)["spread"].get("comment", "") == edited
    assert not [*traces_in(repr(reports)), *stored_traces(stage)]


def test_a_strict_rule_is_suspended_only_if_its_guest_can_start_everywhere(stage: Stage) -> None:
    stage.world.ha.rules = PINNED
    assert suspended(stage, DRAIN) == ["pinned"]

    stage.world.vm(103, "pve02", "memory: 512\nscsi0: local:103/vm-103-disk-0.qcow2,size=4G\n", status="running")
    assert plan(stage, DRAIN).refusals == ("DRN-E-0001:pve02",)
    assert "--suspend-rules" not in plan(stage, Drain("pve02")).blocking_findings[0].fix


@pytest.mark.slow
def test_a_restricted_group_of_proxmox_ve_8_is_suspended_and_restored(stage: Stage) -> None:
    for node in stage.world.nodes.values():
        node.version = "8.4.1"
    stage.world.ha.rules, stage.world.ha.groups = None, "group: only\n\tnodes pve02\n\trestricted 1\n\n"
    stage.world.set_ha_options("vm:103", group="only")

    assert run(stage, DRAIN).state is RunState.DONE
    assert "restricted 0" in stage.world.ha.groups

    assert run(stage, Undrain("pve02"), 2).state is RunState.DONE
    assert stage.world.ha.groups == "group: only\n\tnodes pve02\n\trestricted 1\n\n"


@pytest.mark.slow
def test_undrain_makes_a_suspended_ha_group_strict_again_after_its_conversion_to_a_rule(stage: Stage) -> None:
    stage.world.ha.rules = PINNED.replace("strict 1", "comment [unrestricted by pvefleet for pve02]")
    assert warnings(stage) == [("fab node.undrain pve02",)]

    assert run(stage, Undrain("pve02")).state is RunState.DONE
    assert rules(stage) == {"pinned": {"nodes": "pve02", "resources": "vm:103", "strict": "1"}}


def test_ha_rule_suspended_for_a_removed_node_is_reported_with_the_command_to_enable_it(stage: Stage) -> None:
    stage.world.ha.rules = SPREAD.replace("\tcomment", "\tdisable 1\n\tcomment [suspended by pvefleet for pve09]")

    assert warnings(stage) == [("fab ha.set-rule spread --on",)]


@pytest.mark.slow
def test_rule_is_suspended_and_restored_on_a_release_that_needs_its_resources(stage: Stage) -> None:
    for node in stage.world.nodes.values():
        node.version = STRICT_RULES_VERSION
    before = rules(stage)

    assert run(stage, DRAIN).state is RunState.DONE
    assert run(stage, Undrain("pve02"), 2).state is RunState.DONE
    assert rules(stage) == before
