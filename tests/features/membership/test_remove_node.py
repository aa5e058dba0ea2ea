"""Test ``cluster.remove`` on an in-memory cluster: live, dead and half-joined nodes, lost quorum, resume and undo."""

from __future__ import annotations

import subprocess
import time
from functools import partial
from pathlib import Path

import pytest

from pvefleet.core.advice import fix_text
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.remove import RemoveNode
from tests.support.conf_stage import AUTHORIZED_KEYS, make_conf_stage
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.scenarios.joining_remove_node import (
    REMOVE_RUNNING_NODE,
    REMOVE_TWO_DEAD_NODES,
    RUN,
    make_bmc_proof,
    make_removal_stage,
    plan_removal,
    run_removal,
)


def native_commands(stage: Stage) -> list[str]:
    """Return the corosync, ``pvecm`` and SSH commands that ran. An SSH call is shortened to its remote command."""
    lines = [line for _, line in stage.commands_run if line.startswith(("ssh", "pvecm", "corosync-quorumtool"))]
    return [" ".join(line.split()[-2:]) if line.startswith("ssh") else line for line in lines]


@pytest.mark.slow
def test_remove_powers_off_a_live_node_verifies_that_it_is_off_and_deletes_it(tmp_path: Path) -> None:
    stage = make_removal_stage(tmp_path / "stage")

    report = run_removal(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["off/pve04", "delnode/pve04", "tidy"]
    assert native_commands(stage) == ["systemctl poweroff", "pvecm delnode pve04"]
    assert "pve04" not in stage.world.shared_conf("pve01")
    assert stage.world.removed_nodes == []
    assert "root@pve04" not in stage.world.shared.files[AUTHORIZED_KEYS]
    assert stage.world.shared.files[AUTHORIZED_KEYS].count("\n") == 4, "the other nodes' keys and the operator's stay"
    assert any("cluster.reset" in line for line in report.next)
    assert not any("lease" in line for line in report.notes), "no lease is reported for the removed node"


@pytest.mark.slow
def test_the_removal_waits_until_the_remaining_nodes_have_formed_their_membership(tmp_path: Path) -> None:
    stage = make_removal_stage(tmp_path / "stage")
    survivor = stage.world["pve02"]
    stage.call_later(3.0, partial(setattr, survivor, "corosync", "stopped"))
    stage.call_later(12.0, partial(setattr, survivor, "corosync", "running"))

    report = run_removal(stage.process("one"))

    assert report.state is RunState.DONE, report.steps


def test_remove_plan_shows_the_votes_and_quorum_after_each_delnode(tmp_path: Path) -> None:
    alive = plan_removal(make_removal_stage(tmp_path / "alive").process("one")).report.steps
    rescue = plan_removal(
        make_removal_stage(tmp_path / "dead", 3, dead=("pve02", "pve03")).process("one"), REMOVE_TWO_DEAD_NODES
    ).report.steps

    assert [step.title for step in (*alive, *rescue) if step.id.startswith("delnode")] == [
        "remove pve04 from the corosync nodelist (new total: 3 votes instead of 4, quorum: 2)",
        "remove pve02 from the corosync nodelist (new total: 2 votes instead of 3, quorum: 2)",
        "remove pve03 from the corosync nodelist (new total: 1 vote instead of 2, quorum: 1)",
    ]


@pytest.mark.slow
def test_remove_deletes_two_dead_nodes_of_three_in_one_run(tmp_path: Path) -> None:
    stage = make_removal_stage(tmp_path / "stage", 3, dead=("pve02", "pve03"))
    plan = plan_removal(stage.process("one"), REMOVE_TWO_DEAD_NODES)
    assert plan.report.confirmation == "pve02 is off, pve03 is off"

    report = run_removal(stage.process("one"), REMOVE_TWO_DEAD_NODES)

    assert report.state is RunState.DONE, report.steps
    lower_votes = "corosync-quorumtool -e 1"
    assert native_commands(stage) == [lower_votes, "pvecm delnode pve02", lower_votes, "pvecm delnode pve03"]
    assert stage.world.expected_votes == 1
    assert stage.world.removed_nodes == []
    assert not (stage.root / "locks" / "file-corosync_conf").exists()


@pytest.mark.slow
def test_slow_command_does_not_time_out_on_the_in_memory_cluster(tmp_path: Path) -> None:
    """The script allows the command five seconds, which a busy test host can exceed."""
    stage = make_removal_stage(tmp_path / "stage", 3, dead=("pve02", "pve03"))
    delay = stage.before("^corosync-quorumtool -e", lambda _: time.sleep(5.5), times=1)

    report = run_removal(stage.process("one"), REMOVE_TWO_DEAD_NODES)

    assert delay.times == 0
    assert report.state is RunState.DONE, report.steps


def test_remove_keeps_the_guest_configurations_of_a_dead_node(tmp_path: Path) -> None:
    world = World(3)
    world.vm(103, "pve03", status="running")
    world.ct(203, "pve03")
    stage = make_conf_stage(tmp_path / "stage", world)
    world.kill("pve03")
    stage.proofs = (make_bmc_proof("pve03"),)

    report = run_removal(stage.process("one"), RemoveNode(("pve03",), dead=True))

    assert report.state is RunState.DONE, report.steps
    assert (stage.world.removed_nodes, stage.world.owners) == (["pve03"], {103: "pve03", 203: "pve03"})
    assert "root@pve03" not in stage.world.shared.files[AUTHORIZED_KEYS]


def test_remove_from_a_two_node_cluster_lowers_expected_votes_before_delnode(tmp_path: Path) -> None:
    stage = make_removal_stage(tmp_path / "stage", 2)

    report = run_removal(stage.process("one"), RemoveNode(("pve02",), provable=True))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == ["systemctl poweroff", "corosync-quorumtool -e 1", "pvecm delnode pve02"]


@pytest.mark.slow
@pytest.mark.parametrize("dead", [False, True])
def test_qdevice_is_removed_before_a_live_node_but_after_a_dead_node(tmp_path: Path, dead: bool) -> None:
    stage = make_removal_stage(tmp_path / "stage", 4, dead=("pve04",) if dead else (), device=True)

    report = run_removal(stage.process("one"), RemoveNode(("pve04",), dead=dead, provable=True))

    assert report.state is RunState.DONE, report.steps
    commands = [line for line in native_commands(stage) if line.startswith("pvecm")]
    in_order = ["pvecm qdevice remove", "pvecm delnode pve04"]
    assert commands == (in_order[::-1] if dead else in_order)


@pytest.mark.slow
def test_remove_postpones_the_qdevice_removal_while_another_node_is_offline(tmp_path: Path) -> None:
    """``pvecm qdevice remove`` requires all nodes in the nodelist to be online. The run does not wait for that."""
    process = make_removal_stage(tmp_path / "stage", 6, dead=("pve05", "pve06"), device=True).process("one")
    procedure = RemoveNode(("pve06",), dead=True, provable=True)
    accepts = (Accept("REM-W-0012", "pve05", "it is repaired"),)

    plan = planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)
    report = runs.start(plan, process.run_context(), RUN)

    assert "the QDevice on 192.0.2.100 must be removed after pve05 is back online" in [
        finding.message for finding in plan.report.findings
    ]
    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["delnode/pve06", "tidy"]
    assert "Bring pve05 back online. Then remove the QDevice: fab cluster.qdevice-remove" in fix_text(report.advice)


@pytest.mark.parametrize(("count", "last_step"), [(4, "tidy"), (3, "qdevice/setup")])
def test_remove_sets_the_qdevice_up_again_when_an_even_number_of_nodes_remains(
    tmp_path: Path, count: int, last_step: str
) -> None:
    stage = make_removal_stage(tmp_path / "stage", count, device=True)

    (lane,) = plan_removal(stage.process("one"), RemoveNode((f"pve0{count}",), provable=True)).lanes

    assert (lane.steps[0].id, lane.steps[-1].id) == ("qdevice/remove", last_step)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "device", "expected_commands"),
    [
        (2, False, ["corosync-quorumtool -e 1", "pvecm delnode pve02"]),
        (3, True, ["pvecm delnode pve03"]),
        (4, True, ["pvecm delnode pve04", "pvecm qdevice remove"]),
    ],
)
def test_remove_deletes_a_half_joined_node_without_powering_it_off(
    tmp_path: Path, count: int, device: bool, expected_commands: list[str]
) -> None:
    """The node has none of the cluster's files, and its nodelist entry has cost a single-node cluster its quorum.

    The QDevice stays if it suits the remaining node count. It could not be removed while the node is in the nodelist.
    """
    stage, node = make_removal_stage(tmp_path / "stage", count, device=device), f"pve{count:02d}"
    stage.world[node].corosync = "absent"

    report = run_removal(stage.process("one"), RemoveNode((node,)))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == expected_commands


def test_remove_cleans_up_the_directory_left_by_a_manual_delnode(tmp_path: Path) -> None:
    """An operator ran ``pvecm delnode`` long ago."""
    stage = make_removal_stage(tmp_path / "stage", 3, dead=("pve03",))
    stage.run("pve01", "pvecm delnode pve03")
    stage.advance_time(5.0)
    stage.commands_run.clear()

    report = run_removal(stage.process("one"), RemoveNode(("pve03",), dead=True))

    assert report.state is RunState.DONE, report.steps
    assert native_commands(stage) == []
    assert stage.world.removed_nodes == []
    assert plan_removal(stage.process("two"), RemoveNode(("pve03",), dead=True)).report.refusals == (
        "REM-E-0001:pve03",
    )


@pytest.mark.slow
def test_undo_after_delnode_reports_that_the_node_stays_removed_and_suggests_a_join(tmp_path: Path) -> None:
    stage = make_removal_stage(tmp_path / "stage")
    process = stage.process("one")

    def kill_after_delnode(_kill_point: int) -> None:
        if any((event.step, event.phase) == ("delnode/pve04", "done") for event in process.events):
            raise Killed

    process.on_kill_point = kill_after_delnode
    with pytest.raises(Killed):
        run_removal(process)
    report = resume_open_run(stage.process("two"), RemoveNode, runs.undo, sweep="undone")

    assert report is not None
    assert (
        "these steps cannot be undone: shut down pve04 and verify that it is powered off; remove pve04 from"
        in report.notes[-1]
    )
    assert [step.task for step in report.advice] == ["", "cluster.reset", "cluster.join"]


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [REMOVE_RUNNING_NODE, REMOVE_TWO_DEAD_NODES], ids=["alive", "rescue"])
def test_resumed_node_removal_matches_an_uninterrupted_run_at_every_kill_point(
    tmp_path: Path, procedure: RemoveNode
) -> None:
    def make_stage(name: str) -> Stage:
        return make_removal_stage(
            tmp_path / name,
            4 if procedure is REMOVE_RUNNING_NODE else 3,
            dead=() if procedure is REMOVE_RUNNING_NODE else REMOVE_TWO_DEAD_NODES.nodes,
        )

    uninterrupted = make_stage("calm")
    points = KillPoints(uninterrupted)
    run_removal(points.process, procedure)

    for kill_point in points.each():
        stage = make_stage(f"killed-{kill_point}")
        with pytest.raises(Killed):
            run_removal(stage.process("one", kill_at=kill_point), procedure)
        report = resume_open_run(stage.process("two"), RemoveNode)
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert native_commands(stage) == native_commands(uninterrupted), kill_point
            assert stage.world.shared_conf("pve01") == uninterrupted.world.shared_conf("pve01"), kill_point
            assert stage.world.shared.files[AUTHORIZED_KEYS] == uninterrupted.world.shared.files[AUTHORIZED_KEYS], (
                kill_point
            )
            assert not (stage.root / "locks" / "file-corosync_conf").exists(), kill_point
            assert not journal_copies.read_runs(stage.process("three").run_context()).leases, kill_point


def test_node_directory_cleanup_keeps_a_guest_configuration_that_appears_after_the_check(tmp_path: Path) -> None:
    """A guest is moved to the node after the check for guests and before the directory is deleted."""
    plan = plan_removal(make_removal_stage(tmp_path / "stage").process("one"), REMOVE_RUNNING_NODE)
    (script,) = [command.argv for step in plan.lanes[0].steps if step.id == "tidy" for command in step.act]
    conf = tmp_path / "nodes/pve04/lxc/200.conf"
    conf.parent.mkdir(parents=True)
    conf.write_text("memory: 64\n")
    shim = tmp_path / "bin/find"
    shim.parent.mkdir()
    shim.write_text("#!/bin/sh\n")
    shim.chmod(0o755)

    local = [argument.replace("/etc/pve/nodes", str(conf.parents[2])) for argument in script]
    result = subprocess.run(local, env={"PATH": f"{shim.parent}:/usr/bin:/bin"}, capture_output=True, check=False)

    assert result.returncode == 1
    assert conf.exists()


PVE01_ENTRIES, PVE04_ADDRESS_ENTRIES = (
    "pve01 ssh-rsa AAA1\n10.77.0.1 ssh-rsa AAA1\n",
    "10.77.0.4 ssh-rsa AAA4\nfd00::4 ssh-rsa AAA4\n",
)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (f"{PVE01_ENTRIES}PVE04 ssh-rsa AAA4\n{PVE04_ADDRESS_ENTRIES}", PVE01_ENTRIES),
        (
            f"{PVE04_ADDRESS_ENTRIES}cafe ssh-rsa AAA4\npve04,x ssh-rsa AAA4\n",
            f"{PVE04_ADDRESS_ENTRIES}cafe ssh-rsa AAA4\n",
        ),
        (f"pve04 ssh-rsa AAA4\n{PVE04_ADDRESS_ENTRIES}", "\n"),
    ],
    ids=["entries of the node only", "host key shared with a clone", "no entry remains"],
)
def test_remove_deletes_the_known_hosts_entries_of_the_removed_node(tmp_path: Path, before: str, after: str) -> None:
    plan = plan_removal(make_removal_stage(tmp_path / "stage").process("one"), REMOVE_RUNNING_NODE)
    (script,) = [command.argv for step in plan.lanes[0].steps if step.id == "tidy" for command in step.act]
    known_hosts = tmp_path / "priv/known_hosts"
    known_hosts.parent.mkdir()
    known_hosts.write_text(before)

    local = [argument.replace("/etc/pve/", f"{tmp_path}/").replace("iflag=direct ", "") for argument in script]
    subprocess.run(local, env={"PATH": "/usr/bin:/bin"}, capture_output=True, check=True)

    assert known_hosts.read_text() == after


def test_remove_impact_names_the_removed_nodes_and_the_guests_left_on_them(tmp_path: Path) -> None:
    alive = plan_removal(make_removal_stage(tmp_path / "alive").process("one")).report
    stage = make_removal_stage(tmp_path / "dead", 3, dead=("pve02", "pve03"))
    stage.world.vm(103, "pve03", status="running")

    assert alive.impact == ("powered off and permanently removed from the cluster: pve04",)
    assert plan_removal(stage.process("one"), REMOVE_TWO_DEAD_NODES).report.impact == (
        "no guest will start by itself when quorum is restored",
        "permanently removed from the cluster: pve02, pve03",
        "guests that stay down until they are recovered: 103",
    )
