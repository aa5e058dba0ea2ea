"""HA groups of Proxmox VE 8 made, changed and removed, with their guests, in memory."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.ha import rules_command
from pvefleet.ha.manage_groups import AddGroup, RemoveGroup
from tests.support import branches
from tests.support.ha_stage import asked
from tests.support.scenarios.ha_manage_groups import change, old_cluster
from tests.support.scenarios.ha_manage_rules import RUN, add, cluster, ha, planned, run
from tests.support.stage import Process, Stage
from tests.support.takeover import take_up


def add_group(group: str, **words: Any) -> AddGroup:
    return rules_command.add_group(group, rules_command.parse_rule_options(**words))


def members(stage: Stage) -> dict[str, str]:
    """Each guest with its group."""
    found = {}
    for text in filter(None, ha(stage).ha.resources.split("\n\n")):
        head, *lines = text.splitlines()
        options = dict(line.strip().split(" ", 1) for line in lines)
        found[head.removeprefix("vm: ")] = options.get("group", "")
    return found


def test_a_group_is_made_and_then_its_guests_join_it(tmp_path: Path) -> None:
    stage = old_cluster(tmp_path)
    process = stage.process("one")
    plan = planned(process, add_group("web", guests="100,101", prefer="pve03,pve02", strict=True, failback="no"))

    report = runs.start(plan, process.site(), RUN)

    assert report.state is RunState.DONE, report.steps
    assert asked(stage) == [
        "ha-manager groupadd web --nodes=pve02:1,pve03:2 --nofailback=1 --restricted=1",
        "ha-manager set vm:100 --state started --group=web",
        "ha-manager set vm:101 --state started --group=web",
    ]
    assert members(stage) == {"100": "web", "101": "web", "102": ""}
    assert [one.message for one in plan.report.findings] == [
        "vm:100 will leave HA group old, because a resource can be in only one group"
    ]
    assert [(one.guest, one.target) for one in plan.report.guests] == [(100, "pve03"), (101, "pve03")]


def test_guests_join_and_leave_and_the_group_stays_as_it_is(tmp_path: Path) -> None:
    stage = old_cluster(tmp_path)

    run(stage, change("old", add_guests="102", drop_guests="100"))

    assert members(stage) == {"100": "", "101": "", "102": "old"}
    assert not any(line.startswith("ha-manager group") for line in asked(stage))


def test_removed_it_is_left_by_its_guests_first(tmp_path: Path) -> None:
    stage = old_cluster(tmp_path)

    assert run(stage, RemoveGroup("old")).state is RunState.DONE

    assert asked(stage) == ["ha-manager set vm:100 --state started --delete group", "ha-manager groupremove old"]
    assert ha(stage).ha.groups == ""


def test_each_release_says_what_it_has_instead(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="Proxmox VE 9 has replaced HA groups with HA rules"):
        planned(cluster(tmp_path / "new").process("one"), add_group("web", prefer="pve01"))
    with pytest.raises(Refused, match="Proxmox VE 8 does not support HA rules"):
        planned(old_cluster(tmp_path / "old").process("one"), add("web", guests="100", prefer="pve01"))


@pytest.mark.parametrize("procedure", [change("web", strict=True), RemoveGroup("web")])
def test_a_group_that_is_not_there(tmp_path: Path, procedure: Any) -> None:
    with pytest.raises(UsageError, match="HA group web does not exist"):
        planned(old_cluster(tmp_path).process("one"), procedure)


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [add_group("web", guests="100,102", prefer="pve03"), RemoveGroup("old")])
def test_killed_at_any_moment_it_is_gone_on_with_and_taken_back(tmp_path: Path, procedure: Any) -> None:
    def said(stage: Stage) -> tuple[list[str], dict[str, str]]:
        return (ha(stage).ha.groups or "").split(), members(stage)

    calm = old_cluster(tmp_path / "calm")
    before = said(calm)
    run(calm, procedure)
    wanted = said(calm)
    assert wanted != before

    def begin(process: Process) -> None:
        runs.start(planned(process, procedure), process.site(), RUN)

    def check(how: Any, end: Any, stage: Stage, moment: int) -> None:
        report = take_up(stage.process("two"), type(procedure), how)
        if report is not None:
            assert report.state in (RunState.DONE, RunState.UNDONE), (moment, report.steps)
            assert said(stage) == end, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path / "resumed", old_cluster, begin, partial(check, runs.resume, wanted))
    branches.sweep(tmp_path / "undone", old_cluster, begin, partial(check, runs.undo, before))
