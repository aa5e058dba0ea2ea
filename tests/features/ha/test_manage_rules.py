"""Tests for adding, changing and removing HA rules on an in-memory cluster, including refusals and undo."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.pve.mentions import Mention
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.ha.manage_rules import RemoveRule, SetRule
from pvefleet.features.runbooks.ha_rule_values import rules_using_node
from pvefleet.model.ha.state import build_ha_model
from pvefleet.model.nodes.references import removal_advice
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.programs.ha import STRICT_RULES_VERSION
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.engine_gates import StepPosition, step_starts_without_gate
from tests.support.scenarios.ha_manage_rules import (
    RUN,
    ha_world_of,
    make_add_rule,
    make_ha_rules_stage,
    plan_rule_change,
    run,
)


def change(rule: str, **options: Any) -> SetRule:
    return rules_command.set_rule(rule, rules_command.parse_rule_options(**options))


def rules(stage: Stage) -> str:
    return stage.world.ha.rules or ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "written"),
    [
        (
            {"prefer": "pve03,pve01"},
            "node-affinity: web\n\tnodes pve01:1,pve03:2\n\tresources vm:100\n\n",
        ),
        ({"prefer": "pve03", "strict": True}, "node-affinity: web\n\tnodes pve03\n\tresources vm:100\n\tstrict 1\n\n"),
        (
            {"prefer": "pve03/pve01,pve02"},
            "node-affinity: web\n\tnodes pve01:2,pve02:1,pve03:2\n\tresources vm:100\n\n",
        ),
        ({"avoid": "pve02"}, "node-affinity: web\n\taffinity negative\n\tnodes pve02\n\tresources vm:100\n\n"),
        (
            {"guests": "100,102", "apart": True, "comment": "both", "off": True},
            "resource-affinity: web\n\tcomment both\n\tdisable\n\taffinity negative\n\tresources vm:100,vm:102\n\n",
        ),
    ],
)
def test_ha_add_rule_writes_the_rule_in_the_format_of_proxmox_ve(
    tmp_path: Path, options: dict[str, Any], written: str
) -> None:
    stage = make_ha_rules_stage(tmp_path)

    report = run(stage, make_add_rule("web", **({"guests": "100"} | options)))

    assert report.state is RunState.DONE, report.steps
    assert rules(stage) == written


@pytest.mark.slow
def test_avoid_is_written_as_the_list_of_all_other_nodes_on_releases_without_negative_node_affinity(
    tmp_path: Path,
) -> None:
    stage = make_ha_rules_stage(tmp_path, version="9.0.10")

    run(stage, make_add_rule("web", guests="100", avoid="pve02", strict=True))

    assert rules(stage) == "node-affinity: web\n\tnodes pve01,pve03\n\tresources vm:100\n\tstrict 1\n\n"


def test_the_ha_add_rule_plan_shows_the_guests_that_ha_will_move(tmp_path: Path) -> None:
    plan = plan_rule_change(
        make_ha_rules_stage(tmp_path).process("one"), make_add_rule("db-apart", guests="100,101", apart=True)
    ).report

    # The CRM places 101 while 100 is migrating, and still counts 100 on its source node.
    moves = [(row.guest, row.source, row.target) for row in plan.guests]
    assert moves == [(100, "pve01", "pve03"), (101, "pve01", "pve02")]
    assert [step.title for step in plan.steps] == [
        "create HA rule db-apart: keep vm:100, vm:101 apart",
        "verify that 2 guests are running",
    ]


def test_ha_add_rule_drops_node_priorities_that_conflict_with_a_resource_affinity_rule(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).resource_affinity("apart", "negative", "vm:100,vm:102")

    plan = plan_rule_change(stage.process("one"), make_add_rule("web", guests="100", prefer="pve03,pve01")).report

    assert plan.steps[0].commands == (
        "pve01: ha-manager rules add node-affinity web --resources=vm:100 --nodes=pve01,pve03",
    )
    assert [finding.code for finding in plan.findings] == ["HAV-I-0037"]
    assert not plan.refusals


def test_ha_add_rule_refuses_a_conflicting_rule_that_proxmox_would_store_but_ignore(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).node_affinity("pin", "vm:100", "pve01:2,pve02:1")

    plan = plan_rule_change(stage.process("one"), make_add_rule("apart", guests="100,102", apart=True)).report

    assert plan.refusals == ("HAV-E-0036:apart",)
    assert not plan.findings[0].acceptable
    assert plan.findings[0].evidence[-1] == "give all nodes equal priority: fab ha.set-rule pin --prefer pve01/pve02"


def test_an_existing_conflict_in_an_unrelated_rule_does_not_block_ha_add_rule(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).resource_affinity("lonely", "positive", "vm:102")

    assert not plan_rule_change(
        stage.process("one"), make_add_rule("web", guests="100", prefer="pve03")
    ).report.refusals


@pytest.mark.slow
def test_ha_set_rule_adds_and_drops_guests_and_also_drops_former_ha_resources(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).node_affinity("web", "vm:100,vm:777", "pve01", more="\tcomment kept")

    report = run(stage, change("web", add_guests="101,102", drop_guests="100"))

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == ["ha-manager rules set node-affinity web --resources=vm:101,vm:102"]
    assert "comment kept" in rules(stage)


@pytest.mark.slow
def test_ha_set_rule_changes_negative_node_affinity_to_positive(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).node_affinity("web", "vm:100", "pve02", more="\taffinity negative\n")

    assert run(stage, change("web", prefer="pve02")).state is RunState.DONE

    assert stage.commands("^ha-manager") == [
        "ha-manager rules set node-affinity web --affinity=positive --resources=vm:100"
    ]


@pytest.mark.slow
def test_disabling_and_enabling_an_ha_rule_restores_its_original_configuration(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).node_affinity("web", "vm:100", "pve01")
    before = rules(stage)

    run(stage, change("web", off=True))
    assert "\tdisable\n" in rules(stage)
    report = run(stage, change("web", on=True), "20261121-032104-0002")

    assert report.state is RunState.DONE, report.steps
    assert (
        stage.commands("^ha-manager")[-1]
        == "ha-manager rules set node-affinity web --resources=vm:100 --delete disable"
    )
    assert rules(stage).split() == before.split()


def test_no_step_is_planned_for_an_ha_rule_that_already_has_the_requested_settings(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).node_affinity("web", "vm:100", "pve01:1,pve03:2")

    assert (
        plan_rule_change(stage.process("one"), make_add_rule("web", guests="100", prefer="pve03,pve01")).report.steps
        == ()
    )
    assert plan_rule_change(stage.process("one"), change("web", add_guests="100", on=True)).report.steps == ()


@pytest.mark.parametrize(
    ("procedure", "message"),
    [
        (make_add_rule("web", guests="103", prefer="pve01"), "not HA resources: 103"),
        (make_add_rule("web", guests="100", prefer="pve09"), "the cluster has no node pve09"),
        (make_add_rule("web", guests="100", avoid="pve01,pve02,pve03"), "--avoid excludes every node"),
        (make_add_rule("old", guests="100", prefer="pve01"), "HA rule old already exists"),
        (change("web", off=True), "HA rule web does not exist"),
        (RemoveRule("web"), "HA rule web does not exist"),
        (change("old", prefer="pve01"), "rule old is a resource affinity rule and cannot list nodes"),
        (change("old", strict=True), "which is always strict"),
        (change("old", drop_guests="101,102"), "rule old would have no resources left"),
    ],
)
def test_an_ha_rule_request_that_contradicts_the_cluster_state_is_a_usage_error(
    tmp_path: Path, procedure: Any, message: str
) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).resource_affinity("old", "negative", "vm:101,vm:102")

    with pytest.raises(UsageError, match=message):
        plan_rule_change(stage.process("one"), procedure)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"guests": "100"}, "has no node affinity or resource affinity"),
        ({"together": True}, "the HA rule has no resources"),
        (
            {"guests": "100", "together": True, "apart": True},
            "--together and --apart cannot be combined",
        ),
        ({"guests": "100", "prefer": "pve01,"}, "contains an empty node name"),
    ],
)
def test_ha_add_rule_rejects_missing_conflicting_or_malformed_options(options: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        make_add_rule("web", **options)


@pytest.mark.slow
def test_a_group_selector_in_an_ha_rule_selects_only_ha_resources(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)

    run(stage, make_add_rule("web", guests="@node-pve02", prefer="pve03"))

    assert "resources vm:102\n" in rules(stage)


def test_ha_add_rule_is_refused_and_names_the_node_that_still_runs_version_8(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    stage.world["pve02"].version = "8.4.14"

    with pytest.raises(Refused, match="Proxmox VE 8 still runs on pve02"):
        plan_rule_change(stage.process("one"), make_add_rule("web", guests="100", prefer="pve01"))


def test_ha_add_rule_is_refused_until_the_ha_groups_are_migrated_to_rules(tmp_path: Path) -> None:
    stage = make_ha_rules_stage(tmp_path)
    ha_world_of(stage).group("old", "pve01")

    with pytest.raises(Refused, match="until these HA groups are migrated to rules: old"):
        plan_rule_change(stage.process("one"), make_add_rule("web", guests="100", prefer="pve01"))


BEFORE = "node-affinity: web\n\tcomment a%2525\n\tnodes pve01:2,pve02\n\tresources vm:100,vm:101\n\tstrict 1\n\n"


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("procedure", "before"),
    [
        (make_add_rule("web", guests="100", prefer="pve03"), ""),
        (change("web", prefer="pve03", drop_guests="101", no_strict=True, comment="", off=True), BEFORE),
        (RemoveRule("web"), BEFORE),
    ],
)
def test_an_ha_rule_change_can_be_resumed_or_undone_from_every_kill_point(
    tmp_path: Path, procedure: Any, before: str
) -> None:
    def make_stage(directory: Path) -> Stage:
        stage = make_ha_rules_stage(directory)
        ha_world_of(stage).ha.rules = before
        return stage

    baseline = make_stage(tmp_path / "calm")
    run(baseline, procedure)
    after = rules(baseline)
    assert after != before

    def begin(process: Process) -> None:
        runs.start(plan_rule_change(process, procedure), process.run_context(), RUN)

    def check(action: Any, expected: str, stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure), action)
        if report is not None:
            assert report.state in (RunState.DONE, RunState.UNDONE), (kill_point, report.steps)
            assert rules(stage) == expected, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path / "resumed", make_stage, begin, partial(check, runs.resume, after))
    kill_sweep.sweep(tmp_path / "undone", make_stage, begin, partial(check, runs.undo, before))


def another(stage: Stage) -> None:
    ha_world_of(stage).node_affinity("web", "vm:102", "pve02")


def read_only(stage: Stage) -> None:
    for node in stage.world.nodes.values():
        node.pmxcfs = "read-only"


@pytest.mark.sweep
@pytest.mark.parametrize(("gate", "inject_fault"), [("has_rule_settings", another), ("is_pmxcfs_writable", read_only)])
def test_each_gate_check_alone_prevents_writing_an_ha_rule_when_its_fault_occurs(
    tmp_path: Path, gate: str, inject_fault: Any
) -> None:
    place = StepPosition(make_add_rule("web", guests="100", prefer="pve03"), make_ha_rules_stage, "", "rule/web")

    assert not step_starts_without_gate(place.staged(tmp_path / "guarded"), place, "", inject_fault)
    assert step_starts_without_gate(place.staged(tmp_path / "careless"), place, gate, inject_fault)


@pytest.mark.slow
@pytest.mark.parametrize(("version", "sids"), [(STRICT_RULES_VERSION, "vm:100"), ("9.2.11", "vm:100,vm:777")])
def test_ha_set_rule_repeats_the_resources_only_if_all_are_managed(tmp_path: Path, version: str, sids: str) -> None:
    stage = make_ha_rules_stage(tmp_path, version=version)
    stage.world.node_affinity("web", sids, "pve01")

    assert run(stage, change("web", off=True)).state is RunState.DONE


def test_advised_rule_changes_repeat_the_resources_on_a_release_that_needs_them(tmp_path: Path) -> None:
    world = make_ha_rules_stage(tmp_path, version=STRICT_RULES_VERSION).world
    world.node_affinity("web", "vm:100", "pve01,pve09")
    facts = world.ha_facts()
    ha, line = build_ha_model(facts), Mention("ha/rules.cfg", "node-affinity: web", "nodes pve01,pve09")

    (rule,) = rules_using_node(ha, "pve01", {})
    (fix,) = (finding.fix for finding in ha_report(facts).findings if finding.code == "HAV-W-0017")

    for command in (rule.suspend, rule.restore, fix, removal_advice(line, "pve09", "pve01", ha, dead=True)):
        assert "--resources=vm:100" in command
