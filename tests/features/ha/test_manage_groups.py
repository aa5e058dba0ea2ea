"""Tests for adding, changing and removing the HA groups of Proxmox VE 8 on an in-memory cluster."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.manage_groups import AddGroup, RemoveGroup
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.scenarios.ha_manage_groups import make_group_change, pve8_stage_with_group
from tests.support.scenarios.ha_manage_rules import (
    RUN,
    ha_world_of,
    make_add_rule,
    make_ha_rules_stage,
    plan_rule_change,
    run,
)


def add_group(group: str, **options: Any) -> AddGroup:
    return rules_command.add_group(group, rules_command.parse_rule_options(**options))


def members(stage: Stage) -> dict[str, str]:
    """Return the HA group of each guest by its VMID."""
    groups = {}
    for text in filter(None, ha_world_of(stage).ha.resources.split("\n\n")):
        head, *lines = text.splitlines()
        options = dict(line.strip().split(" ", 1) for line in lines)
        groups[head.removeprefix("vm: ")] = options.get("group", "")
    return groups


@pytest.mark.slow
def test_ha_add_group_creates_the_group_and_then_assigns_its_guests(tmp_path: Path) -> None:
    stage = pve8_stage_with_group(tmp_path)
    process = stage.process("one")
    plan = plan_rule_change(
        process, add_group("web", guests="100,101", prefer="pve03,pve02", strict=True, failback="no")
    )

    report = runs.start(plan, process.run_context(), RUN)

    assert report.state is RunState.DONE, report.steps
    assert stage.commands("^ha-manager") == [
        "ha-manager groupadd web --nodes=pve02:1,pve03:2 --nofailback=1 --restricted=1",
        "ha-manager set vm:100 --state started --group=web",
        "ha-manager set vm:101 --state started --group=web",
    ]
    assert members(stage) == {"100": "web", "101": "web", "102": ""}
    assert [finding.message for finding in plan.report.findings] == [
        "vm:100 will leave HA group old, because a resource can be in only one group"
    ]
    assert [(row.guest, row.target) for row in plan.report.guests] == [(100, "pve03"), (101, "pve03")]


@pytest.mark.slow
def test_adding_and_dropping_guests_does_not_modify_the_ha_group_itself(tmp_path: Path) -> None:
    stage = pve8_stage_with_group(tmp_path)

    run(stage, make_group_change("old", add_guests="102", drop_guests="100"))

    assert members(stage) == {"100": "", "101": "", "102": "old"}
    assert not any(line.startswith("ha-manager group") for line in stage.commands("^ha-manager"))


@pytest.mark.slow
def test_ha_remove_group_unassigns_its_guests_before_it_removes_the_group(tmp_path: Path) -> None:
    stage = pve8_stage_with_group(tmp_path)

    assert run(stage, RemoveGroup("old")).state is RunState.DONE

    assert stage.commands("^ha-manager") == [
        "ha-manager set vm:100 --state started --delete group",
        "ha-manager groupremove old",
    ]
    assert ha_world_of(stage).ha.groups == ""


def test_ha_groups_are_refused_on_version_9_and_ha_rules_on_version_8(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="Proxmox VE 9 has replaced HA groups with HA rules"):
        plan_rule_change(make_ha_rules_stage(tmp_path / "new").process("one"), add_group("web", prefer="pve01"))
    with pytest.raises(Refused, match="Proxmox VE 8 does not support HA rules"):
        plan_rule_change(
            pve8_stage_with_group(tmp_path / "old").process("one"), make_add_rule("web", guests="100", prefer="pve01")
        )


@pytest.mark.parametrize("procedure", [make_group_change("web", strict=True), RemoveGroup("web")])
def test_changing_or_removing_a_nonexistent_ha_group_is_a_usage_error(tmp_path: Path, procedure: Any) -> None:
    with pytest.raises(UsageError, match="HA group web does not exist"):
        plan_rule_change(pve8_stage_with_group(tmp_path).process("one"), procedure)


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [add_group("web", guests="100,102", prefer="pve03"), RemoveGroup("old")])
def test_an_ha_group_change_can_be_resumed_or_undone_from_every_kill_point(tmp_path: Path, procedure: Any) -> None:
    def group_config(stage: Stage) -> tuple[list[str], dict[str, str]]:
        return (ha_world_of(stage).ha.groups or "").split(), members(stage)

    baseline = pve8_stage_with_group(tmp_path / "calm")
    before = group_config(baseline)
    run(baseline, procedure)
    after = group_config(baseline)
    assert after != before

    def begin(process: Process) -> None:
        runs.start(plan_rule_change(process, procedure), process.run_context(), RUN)

    def check(action: Any, expected: Any, stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(procedure), action)
        if report is not None:
            assert report.state in (RunState.DONE, RunState.UNDONE), (kill_point, report.steps)
            assert group_config(stage) == expected, kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point

    kill_sweep.sweep(tmp_path / "resumed", pve8_stage_with_group, begin, partial(check, runs.resume, after))
    kill_sweep.sweep(tmp_path / "undone", pve8_stage_with_group, begin, partial(check, runs.undo, before))
