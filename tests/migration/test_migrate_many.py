"""Many guests that are migrated at once: a verdict for each, and a node with room for each."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.migration.migrate import Migrate
from tests.support.drain_stage import CONF, DrainStage, does, inhabited
from tests.support.stage import Stage

_JOURNAL = """\
#!/bin/sh
for vmid in 103 104; do echo "service 'vm:$vmid': state changed from 'started' to 'migrate'"; done
"""


def obeys(stage: Stage, name: str, argv: list[str]) -> None:
    """HA moves a guest that it is told to, and those that a rule keeps with it; the rest is as in any drain."""
    assert isinstance(stage, DrainStage)
    if argv[:3] != ["ha-manager", "crm-command", "migrate"]:
        does(stage, name, argv)
        return
    together = ["vm:103", "vm:104"] if "together" in (stage.cluster.ha.rules or "") else [argv[3]]
    for sid in together:
        service: Any = stage.manager["service_status"][sid]  # type: ignore[index]
        service |= {"state": "migrate", "target": argv[4]}
        stage.later(10.0, partial(arrives, stage, sid, argv[4]))


def arrives(stage: DrainStage, sid: str, node: str) -> None:
    stage.go(sid, node)
    service: Any = stage.manager["service_status"][sid]  # type: ignore[index]
    service["state"] = "started"
    service.pop("target", None)


@pytest.fixture
def stage(tmp_path: Path) -> DrainStage:
    made = DrainStage(tmp_path / "stage", inhabited(), obeys)
    (made.root / "shims" / "journalctl").write_text(_JOURNAL)
    (made.root / "shims" / "journalctl").chmod(0o755)
    return made


def planned(stage: DrainStage, procedure: Migrate) -> planning.Planned:
    return planning.plan(procedure, stage.process("plan").site().observe(procedure.reads), ())


def plan(stage: DrainStage, procedure: Migrate) -> PlanReport:
    return planned(stage, procedure).report


def run(stage: DrainStage, procedure: Migrate) -> RunReport:
    whole = planned(stage, procedure)
    assert whole.report.refusals == (), whole.report
    return runs.start(whole, stage.process("one").site(), "20261121-032104-0001")


def places(stage: DrainStage) -> dict[int, str]:
    nodes = stage.world.nodes.values()
    return {vmid: node.name for node in nodes for vmid in (*node.vms, *node.containers)}


def test_each_has_its_verdict_and_ha_is_told_to_move_its_own(stage: DrainStage) -> None:
    rows = {one.guest: one.how for one in plan(stage, Migrate("pve03", "@node-pve02")).guests}
    report = run(stage, Migrate("pve03", "@node-pve02"))

    assert rows == {100: "live", 101: "while off", 102: "short stop", 103: "live, by HA"}
    assert report.state is RunState.DONE, report.steps
    assert places(stage) == {100: "pve03", 101: "pve03", 102: "pve03", 103: "pve03", 110: "pve01"}
    assert ("pve01", "ha-manager crm-command migrate vm:103 pve03") in stage.asked


def test_those_that_ha_keeps_together_go_by_one_order(stage: DrainStage) -> None:
    with_a_second_of_has(stage)
    stage.cluster.resource_affinity("together", "positive", "vm:103,vm:104")

    report = run(stage, Migrate("pve03", "103,104"))

    assert report.state is RunState.DONE, report.steps
    assert {places(stage)[103], places(stage)[104]} == {"pve03"}
    assert [line for _, line in stage.asked if "crm-command" in line] == ["ha-manager crm-command migrate vm:103 pve03"]


def test_one_that_cannot_go_is_named_in_the_plan_and_keeps_no_other(stage: DrainStage) -> None:
    stage.cluster.vm(105, "pve02", f"{CONF.format(105)}hostpci0: 0000:01:00.0\n", status="running")

    rows = {one.guest: (one.target, one.why) for one in plan(stage, Migrate("pve03", "@node-pve02")).guests}
    report = run(stage, Migrate("pve03", "@node-pve02"))

    assert rows[105][0] == ""
    assert "hostpci0" in rows[105][1]
    assert report.state is RunState.DONE, report.steps
    assert places(stage) == {100: "pve03", 101: "pve03", 102: "pve03", 103: "pve03", 105: "pve02", 110: "pve01"}


def test_a_machine_with_its_nodes_own_processor_goes_live_to_its_like_alone(stage: DrainStage) -> None:
    stage.cluster.vm(105, "pve02", f"{CONF.format(105)}cpu: host\n", status="running")
    stage.cluster.vm(106, "pve02", f"{CONF.format(106)}cpu: host\n")
    stage.world.models = {"pve03": "Xeon 2"}  # type: ignore[attr-defined]

    rows = {one.guest: (one.target, one.why) for one in plan(stage, Migrate("pve03", "105,106")).guests}

    assert rows[105] == ("", "the VM has CPU type host, and pve03 has a different CPU: Xeon 2 instead of Xeon 1")
    assert rows[106] == ("pve03", ""), "it is off, and starts with whatever there is"


def test_without_a_node_each_goes_where_there_is_room(stage: DrainStage) -> None:
    for vmid in (105, 106):
        stage.cluster.vm(vmid, "pve02", f"memory: {30 * 1024}\n", status="running")

    report = run(stage, Migrate("", "105,106,100"))

    assert report.state is RunState.DONE, report.steps
    assert {places(stage)[105], places(stage)[106]} == {"pve01", "pve03"}
    assert places(stage)[100] != "pve02"

    stage.cluster.vm(107, "pve02", f"memory: {60 * 1024}\n", status="running")
    rows = {one.guest: one.target for one in plan(stage, Migrate("", "107,102")).guests}
    assert rows[107] == ""
    assert rows[102]


def with_a_second_of_has(stage: DrainStage) -> None:
    stage.cluster.vm(104, "pve02", CONF.format(104), status="running")
    stage.cluster.add("vm:104", "pve02")


@pytest.mark.slow
@pytest.mark.parametrize("allowed", ["pve01", "pve03"])
def test_without_a_node_ha_is_told_one_that_its_rules_allow(stage: DrainStage, allowed: str) -> None:
    stage.cluster.node_affinity("some", "vm:103", f"pve02,{allowed}", strict=True)

    report = run(stage, Migrate("", "100,103"))

    assert report.state is RunState.DONE, report.steps
    assert (places(stage)[100] != "pve02", places(stage)[103]) == (True, allowed)
    assert [line for _, line in stage.asked if " 103" in line or ":103" in line] == [
        f"ha-manager crm-command migrate vm:103 {allowed}"
    ]


def test_without_a_node_one_stays_that_a_rule_holds(stage: DrainStage) -> None:
    stage.cluster.node_affinity("here", "vm:103", "pve02", strict=True)

    rows = {one.guest: (one.target, one.why) for one in plan(stage, Migrate("", "100,103")).guests}

    assert rows[103] == ("", "HA rule here restricts vm:103 to pve02")


@pytest.mark.parametrize(("name", "affinity", "nodes"), [("together", "positive", 1), ("apart", "negative", 2)])
def test_without_a_node_guests_stay_together_or_apart(stage: DrainStage, name: str, affinity: str, nodes: int) -> None:
    with_a_second_of_has(stage)
    stage.cluster.resource_affinity(name, affinity, "vm:103,vm:104")

    rows = {one.guest: one.target for one in plan(stage, Migrate("", "103,104")).guests}
    report = run(stage, Migrate("", "103,104"))

    assert report.state is RunState.DONE, report.steps
    assert rows == {vmid: places(stage)[vmid] for vmid in (103, 104)}
    assert len(set(rows.values()) - {"pve02"}) == nodes
