"""HA rules made, changed and removed, in memory: what is written, refused, and put back."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine import journal_copies, runs
from pvefleet.ha import rules_command
from pvefleet.ha.manage_rules import RemoveRule, SetRule
from tests.support import branches
from tests.support.ha_stage import HaCluster, asked
from tests.support.scenarios.engine_gates import Place, begun
from tests.support.scenarios.ha_manage_rules import RUN, add, cluster, ha, planned, run
from tests.support.stage import Process, Stage
from tests.support.takeover import take_up


def change(rule: str, **words: Any) -> SetRule:
    return rules_command.set_rule(rule, rules_command.parse_rule_options(**words))


def rules(stage: Stage) -> str:
    assert isinstance(stage.world, HaCluster)
    return stage.world.ha.rules or ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "written"),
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
def test_a_rule_is_written_as_proxmox_ve_has_it(tmp_path: Path, words: dict[str, Any], written: str) -> None:
    stage = cluster(tmp_path)

    report = run(stage, add("web", **({"guests": "100"} | words)))

    assert report.state is RunState.DONE, report.steps
    assert rules(stage) == written


def test_before_rules_could_name_nodes_to_avoid_all_others_are_named(tmp_path: Path) -> None:
    stage = cluster(tmp_path, version="9.0.10")

    run(stage, add("web", guests="100", avoid="pve02", strict=True))

    assert rules(stage) == "node-affinity: web\n\tnodes pve01,pve03\n\tresources vm:100\n\tstrict 1\n\n"


def test_the_guests_that_ha_moves_for_it_are_shown_before(tmp_path: Path) -> None:
    plan = planned(cluster(tmp_path).process("one"), add("db-apart", guests="100,101", apart=True)).report

    # The manager decides about 101 while 100 is on its way, and still counts where it was.
    moves = [(one.guest, one.source, one.target) for one in plan.guests]
    assert moves == [(100, "pve01", "pve03"), (101, "pve01", "pve02")]
    assert [one.title for one in plan.steps] == [
        "create HA rule db-apart: keep vm:100, vm:101 apart",
        "verify that 2 guests are running",
    ]


def test_an_order_of_nodes_is_given_up_where_a_rule_among_guests_forbids_it(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).resource_affinity("apart", "negative", "vm:100,vm:102")

    plan = planned(stage.process("one"), add("web", guests="100", prefer="pve03,pve01")).report

    assert plan.steps[0].commands == (
        "pve01: ha-manager rules add node-affinity web --resources=vm:100 --nodes=pve01,pve03",
    )
    assert [one.code for one in plan.findings] == ["HAV-I-0037"]
    assert not plan.refusals


def test_what_proxmox_ve_would_store_and_ignore_is_refused(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).node_affinity("pin", "vm:100", "pve01:2,pve02:1")

    plan = planned(stage.process("one"), add("apart", guests="100,102", apart=True)).report

    assert plan.refusals == ("HAV-E-0036:apart",)
    assert not plan.findings[0].acceptable
    assert plan.findings[0].evidence[-1] == "give all nodes equal priority: fab ha.set-rule pin --prefer pve01/pve02"


def test_a_conflict_of_others_that_was_there_before_is_no_obstacle(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).resource_affinity("lonely", "positive", "vm:102")

    assert not planned(stage.process("one"), add("web", guests="100", prefer="pve03")).report.refusals


def test_guests_join_and_leave_and_one_that_is_not_under_ha_any_more_leaves_too(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).node_affinity("web", "vm:100,vm:777", "pve01", more="\tcomment kept")

    report = run(stage, change("web", add_guests="101,102", drop_guests="100"))

    assert report.state is RunState.DONE, report.steps
    assert asked(stage) == ["ha-manager rules set node-affinity web --resources=vm:101,vm:102"]
    assert "comment kept" in rules(stage)


def test_nodes_to_avoid_become_nodes_to_prefer(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).node_affinity("web", "vm:100", "pve02", more="\taffinity negative\n")

    assert run(stage, change("web", prefer="pve02")).state is RunState.DONE

    assert asked(stage) == ["ha-manager rules set node-affinity web --affinity=positive"]


def test_switched_off_and_on_again(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).node_affinity("web", "vm:100", "pve01")
    before = rules(stage)

    run(stage, change("web", off=True))
    assert "\tdisable\n" in rules(stage)
    report = run(stage, change("web", on=True), "20261121-032104-0002")

    assert report.state is RunState.DONE, report.steps
    assert asked(stage)[-1] == "ha-manager rules set node-affinity web --delete disable"
    assert rules(stage).split() == before.split()


def test_a_rule_that_is_so_already_is_left_alone(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).node_affinity("web", "vm:100", "pve01:1,pve03:2")

    assert planned(stage.process("one"), add("web", guests="100", prefer="pve03,pve01")).report.steps == ()
    assert planned(stage.process("one"), change("web", add_guests="100", on=True)).report.steps == ()


@pytest.mark.parametrize(
    ("procedure", "message"),
    [
        (add("web", guests="103", prefer="pve01"), "not HA resources: 103"),
        (add("web", guests="100", prefer="pve09"), "the cluster has no node pve09"),
        (add("web", guests="100", avoid="pve01,pve02,pve03"), "--avoid excludes every node"),
        (add("old", guests="100", prefer="pve01"), "HA rule old already exists"),
        (change("web", off=True), "HA rule web does not exist"),
        (RemoveRule("web"), "HA rule web does not exist"),
        (change("old", prefer="pve01"), "rule old is a resource affinity rule and cannot list nodes"),
        (change("old", strict=True), "which is always strict"),
        (change("old", drop_guests="101,102"), "rule old would have no resources left"),
    ],
)
def test_what_cannot_be_meant_is_said(tmp_path: Path, procedure: Any, message: str) -> None:
    stage = cluster(tmp_path)
    ha(stage).resource_affinity("old", "negative", "vm:101,vm:102")

    with pytest.raises(UsageError, match=message):
        planned(stage.process("one"), procedure)


@pytest.mark.parametrize(
    ("words", "message"),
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
def test_a_command_line_that_says_too_little_or_too_much(words: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        add("web", **words)


def test_of_a_group_of_guests_those_under_ha_are_meant(tmp_path: Path) -> None:
    stage = cluster(tmp_path)

    run(stage, add("web", guests="@node-pve02", prefer="pve03"))

    assert "resources vm:102\n" in rules(stage)


def test_beside_an_old_node_nothing_is_changed_and_it_is_named(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    stage.world["pve02"].version = "8.4.14"

    with pytest.raises(Refused, match="Proxmox VE 8 still runs on pve02"):
        planned(stage.process("one"), add("web", guests="100", prefer="pve01"))


def test_until_the_groups_are_rules_nothing_is_changed(tmp_path: Path) -> None:
    stage = cluster(tmp_path)
    ha(stage).group("old", "pve01")

    with pytest.raises(Refused, match="until these HA groups are migrated to rules: old"):
        planned(stage.process("one"), add("web", guests="100", prefer="pve01"))


BEFORE = "node-affinity: web\n\tcomment a%2525\n\tnodes pve01:2,pve02\n\tresources vm:100,vm:101\n\tstrict 1\n\n"


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("procedure", "before"),
    [
        (add("web", guests="100", prefer="pve03"), ""),
        (change("web", prefer="pve03", drop_guests="101", no_strict=True, comment="", off=True), BEFORE),
        (RemoveRule("web"), BEFORE),
    ],
)
def test_killed_at_any_moment_it_is_gone_on_with_and_taken_back(tmp_path: Path, procedure: Any, before: str) -> None:
    def fresh(folder: Path) -> Stage:
        stage = cluster(folder)
        ha(stage).ha.rules = before
        return stage

    calm = fresh(tmp_path / "calm")
    run(calm, procedure)
    wanted = rules(calm)
    assert wanted != before

    def begin(process: Process) -> None:
        runs.start(planned(process, procedure), process.site(), RUN)

    def check(how: Any, end: str, stage: Stage, moment: int) -> None:
        report = take_up(stage.process("two"), type(procedure), how)
        if report is not None:
            assert report.state in (RunState.DONE, RunState.UNDONE), (moment, report.steps)
            assert rules(stage) == end, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path / "resumed", fresh, begin, partial(check, runs.resume, wanted))
    branches.sweep(tmp_path / "undone", fresh, begin, partial(check, runs.undo, before))


def another(stage: Stage) -> None:
    ha(stage).node_affinity("web", "vm:102", "pve02")


def read_only(stage: Stage) -> None:
    for node in stage.world.nodes.values():
        node.pmxcfs = "read-only"


@pytest.mark.sweep
@pytest.mark.parametrize(("gate", "how"), [("has_rule_settings", another), ("is_pmxcfs_writable", read_only)])
def test_only_this_gate_keeps_the_rule_from_being_written(tmp_path: Path, gate: str, how: Any) -> None:
    place = Place(add("web", guests="100", prefer="pve03"), cluster, "", "rule/web")

    assert not begun(place.staged(tmp_path / "guarded"), place, "", how)
    assert begun(place.staged(tmp_path / "careless"), place, gate, how)
