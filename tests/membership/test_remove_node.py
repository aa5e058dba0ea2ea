"""cluster.remove in memory: alive, dead, half joined; without quorum; killed at any moment; each gate left out."""

from __future__ import annotations

import subprocess
from functools import partial
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.membership.remove import RemoveNode
from tests.support.kill_points import KillPoints
from tests.support.member_stage import MemberStage
from tests.support.scenarios.joining_remove_node import ALIVE, RESCUE, RUN, planned, powers_off, proof, staged, start
from tests.support.stage import Killed
from tests.support.takeover import take_up
from tests.support.world import World


def native(stage: MemberStage) -> list[str]:
    """What was run of corosync's and Proxmox VE's own commands, and over SSH."""
    lines = [line for _, line in stage.asked if line.startswith(("ssh", "pvecm", "corosync-quorumtool"))]
    return [" ".join(line.split()[-2:]) if line.startswith("ssh") else line for line in lines]


def test_a_node_that_lives_is_shut_down_proven_off_and_removed(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["off/pve04", "delnode/pve04", "tidy"]
    assert native(stage) == ["systemctl poweroff", "pvecm delnode pve04"]
    assert "pve04" not in stage.record.read_text()
    assert not stage.folder("pve04").exists()
    assert "root@pve04" not in stage.keys.read_text()
    assert stage.keys.read_text().count("\n") == 4, "the other nodes' keys and the operator's stay"
    assert any("cluster.reset" in line for line in report.next)
    assert not any("lease" in line for line in report.notes), "the node that is gone keeps none"


def test_the_removal_waits_until_the_remaining_nodes_have_formed_their_membership(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    survivor = stage.world["pve02"]
    stage.later(3.0, partial(setattr, survivor, "corosync", "stopped"))
    stage.later(12.0, partial(setattr, survivor, "corosync", "running"))

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps


def test_the_plan_says_what_the_votes_come_to(tmp_path: Path) -> None:
    alive = planned(staged(tmp_path / "alive").process("one")).report.steps
    rescue = planned(staged(tmp_path / "dead", 3, dead=("pve02", "pve03")).process("one"), RESCUE).report.steps

    assert [step.title for step in (*alive, *rescue) if step.id.startswith("delnode")] == [
        "remove pve04 from the corosync nodelist (new total: 3 votes instead of 4, quorum: 2)",
        "remove pve02 from the corosync nodelist (new total: 2 votes instead of 3, quorum: 2)",
        "remove pve03 from the corosync nodelist (new total: 1 vote instead of 2, quorum: 1)",
    ]


def test_the_last_of_three_takes_both_others_out_in_one_plan(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 3, dead=("pve02", "pve03"))
    plan = planned(stage.process("one"), RESCUE)
    assert plan.report.confirmation == "pve02 is off, pve03 is off"

    report = start(stage.process("one"), RESCUE)

    assert report.state is RunState.DONE, report.steps
    expect = "corosync-quorumtool -e 1"
    assert native(stage) == [expect, "pvecm delnode pve02", expect, "pvecm delnode pve03"]
    assert stage.world.expected == 1
    assert sorted(path.name for path in stage.folder("").iterdir()) == ["pve01"]
    assert not stage.lock


def test_a_starved_command_does_not_time_out_on_a_stage(tmp_path: Path) -> None:
    """The script allows the command five seconds, which a busy test host can exceed."""
    stage = staged(tmp_path / "stage", 3, dead=("pve02", "pve03"))
    shim, marker = stage.root / "shims" / "corosync-quorumtool", tmp_path / "delayed"
    shim.write_text(shim.read_text().replace("-e)\n", f"-e)\n[ -e {marker} ] || {{ : >{marker}; sleep 5.5; }}\n"))

    report = start(stage.process("one"), RESCUE)

    assert marker.exists()
    assert report.state is RunState.DONE, report.steps


def test_guests_of_a_dead_node_keep_their_configuration(tmp_path: Path) -> None:
    world = World(3)
    world["pve03"].vms, world["pve03"].containers = {103: "running"}, {203: "stopped"}
    stage = MemberStage(tmp_path / "stage", world, powers_off)
    world.kill("pve03")
    stage.proofs = (proof("pve03"),)

    report = start(stage.process("one"), RemoveNode(("pve03",), dead=True))

    assert report.state is RunState.DONE, report.steps
    assert [path.name for path in stage.folder("pve03").rglob("*.conf")] == ["203.conf", "103.conf"]
    assert "root@pve03" not in stage.keys.read_text()


def test_of_two_the_one_that_stays_keeps_quorum(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2)

    report = start(stage.process("one"), RemoveNode(("pve02",), provable=True))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemctl poweroff", "corosync-quorumtool -e 1", "pvecm delnode pve02"]


@pytest.mark.slow
@pytest.mark.parametrize("dead", [False, True])
def test_a_qdevice_goes_first_while_all_are_online_and_last_where_one_is_dead(tmp_path: Path, dead: bool) -> None:
    stage = staged(tmp_path / "stage", 4, dead=("pve04",) if dead else (), device=True)

    report = start(stage.process("one"), RemoveNode(("pve04",), dead=dead, provable=True))

    assert report.state is RunState.DONE, report.steps
    asked = [line for line in native(stage) if line.startswith("pvecm")]
    in_order = ["pvecm qdevice remove", "pvecm delnode pve04"]
    assert asked == (in_order[::-1] if dead else in_order)


def test_while_somebody_else_is_away_the_qdevice_is_left_for_later(tmp_path: Path) -> None:
    """``pvecm qdevice remove`` wants the whole nodelist online; the run need not stay open for that."""
    process = staged(tmp_path / "stage", 6, dead=("pve05", "pve06"), device=True).process("one")
    procedure = RemoveNode(("pve06",), dead=True, provable=True)
    accepts = (Accept("REM-W-0012", "pve05", "it is repaired"),)

    plan = planning.plan(procedure, process.site().observe(procedure.reads), accepts)
    report = runs.start(plan, process.site(), RUN)

    assert "the QDevice on 192.0.2.100 must be removed after pve05 is back online" in [
        one.message for one in plan.report.findings
    ]
    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["delnode/pve06", "tidy"]
    assert "Bring pve05 back online. Then remove the QDevice: fab cluster.qdevice-remove" in report.next[-2]


@pytest.mark.parametrize(("count", "ends"), [(4, "tidy"), (3, "qdevice/setup")])
def test_an_even_number_of_nodes_gets_the_qdevice_back(tmp_path: Path, count: int, ends: str) -> None:
    stage = staged(tmp_path / "stage", count, device=True)

    (lane,) = planned(stage.process("one"), RemoveNode((f"pve0{count}",), provable=True)).lanes

    assert (lane.steps[0].id, lane.steps[-1].id) == ("qdevice/remove", ends)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "device", "asked"),
    [
        (2, False, ["corosync-quorumtool -e 1", "pvecm delnode pve02"]),
        (3, True, ["pvecm delnode pve03"]),
        (4, True, ["pvecm delnode pve04", "pvecm qdevice remove"]),
    ],
)
def test_a_node_whose_join_broke_off_is_taken_out_as_it_runs(
    tmp_path: Path, count: int, device: bool, asked: list[str]
) -> None:
    """The node has none of the cluster's files. A cluster of one has lost its quorum to it, and a QDevice stays if it
    is for as many nodes as there are then: with the node in the nodelist it could not even be removed."""
    stage, node = staged(tmp_path / "stage", count, device=device), f"pve{count:02d}"
    stage.world[node].corosync = "absent"
    stage.mirror()

    report = start(stage.process("one"), RemoveNode((node,)))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == asked


def test_what_somebody_has_left_of_a_node_is_cleaned_up(tmp_path: Path) -> None:
    """``pvecm delnode`` was typed by hand, long ago."""
    stage = staged(tmp_path / "stage", 3, dead=("pve03",))
    stage.run_script("pve01", ["/bin/sh", "-s"], "PATH=/usr/local/sbin:$PATH; pvecm delnode pve03")
    stage.pass_time(5.0)
    stage.asked.clear()

    report = start(stage.process("one"), RemoveNode(("pve03",), dead=True))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == []
    assert not stage.folder("pve03").exists()
    assert planned(stage.process("two"), RemoveNode(("pve03",), dead=True)).report.refusals == ("REM-E-0001:pve03",)


def test_taking_it_back_halfway_says_that_the_node_stays_out_and_how_it_returns(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")

    def out(_moment: int) -> None:
        if any((one.step, one.phase) == ("delnode/pve04", "done") for one in process.events):
            raise Killed

    process.at_moment = out
    with pytest.raises(Killed):
        start(process)
    report = take_up(stage.process("two"), RemoveNode, runs.undo, sweep="undone")

    assert report is not None
    assert (
        "these steps cannot be undone: shut down pve04 and verify that it is powered off; remove pve04 from"
        in report.notes[-1]
    )
    assert ["cluster.join" in line for line in report.next] == [True]


@pytest.mark.sweep
@pytest.mark.parametrize("procedure", [ALIVE, RESCUE], ids=["alive", "rescue"])
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path, procedure: RemoveNode) -> None:
    def fresh(name: str) -> MemberStage:
        return staged(tmp_path / name, 4 if procedure is ALIVE else 3, dead=() if procedure is ALIVE else RESCUE.nodes)

    calm = fresh("calm")
    points = KillPoints(calm)
    start(points.process, procedure)

    for moment in points.each():
        stage = fresh(f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment), procedure)
        report = take_up(stage.process("two"), RemoveNode)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert native(stage) == native(calm), moment
            assert stage.record.read_text() == calm.record.read_text(), moment
            assert stage.keys.read_text() == calm.keys.read_text(), moment
            assert not stage.lock, moment
            assert not journal_copies.read_runs(stage.process("three").site()).leases, moment


def test_a_guest_that_comes_while_the_directory_goes_keeps_its_configuration(tmp_path: Path) -> None:
    """Between the look for guests and the removal somebody moves one there."""
    plan = planned(staged(tmp_path / "stage").process("one"), ALIVE)
    (script,) = [command.argv for step in plan.lanes[0].steps if step.id == "tidy" for command in step.act]
    conf = tmp_path / "nodes/pve04/lxc/200.conf"
    conf.parent.mkdir(parents=True)
    conf.write_text("memory: 64\n")
    shim = tmp_path / "bin/find"
    shim.parent.mkdir()
    shim.write_text("#!/bin/sh\n")
    shim.chmod(0o755)

    local = [word.replace("/etc/pve/nodes", str(conf.parents[2])) for word in script]
    done = subprocess.run(local, env={"PATH": f"{shim.parent}:/usr/bin:/bin"}, capture_output=True, check=False)

    assert done.returncode == 1
    assert conf.exists()


FIRST, OURS = "pve01 ssh-rsa AAA1\n10.77.0.1 ssh-rsa AAA1\n", "10.77.0.4 ssh-rsa AAA4\nfd00::4 ssh-rsa AAA4\n"


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (f"{FIRST}PVE04 ssh-rsa AAA4\n{OURS}", FIRST),
        (f"{OURS}cafe ssh-rsa AAA4\npve04,x ssh-rsa AAA4\n", f"{OURS}cafe ssh-rsa AAA4\n"),
        (f"pve04 ssh-rsa AAA4\n{OURS}", "\n"),
    ],
    ids=["its own", "shared with a clone", "nothing is left"],
)
def test_the_address_of_a_node_that_left_is_no_known_host_any_more(tmp_path: Path, before: str, after: str) -> None:
    plan = planned(staged(tmp_path / "stage").process("one"), ALIVE)
    (script,) = [command.argv for step in plan.lanes[0].steps if step.id == "tidy" for command in step.act]
    known = tmp_path / "priv/known_hosts"
    known.parent.mkdir()
    known.write_text(before)

    local = [word.replace("/etc/pve/", f"{tmp_path}/").replace("iflag=direct ", "") for word in script]
    subprocess.run(local, env={"PATH": "/usr/bin:/bin"}, capture_output=True, check=True)

    assert known.read_text() == after


def test_the_impact_names_the_removed_nodes_and_the_guests_left_on_them(tmp_path: Path) -> None:
    alive = planned(staged(tmp_path / "alive").process("one")).report
    stage = staged(tmp_path / "dead", 3, dead=("pve02", "pve03"))
    stage.world["pve03"].vms = {103: "running"}

    assert alive.impact == ("powered off and permanently removed from the cluster: pve04",)
    assert planned(stage.process("one"), RESCUE).report.impact == (
        "permanently removed from the cluster: pve02, pve03",
        "guests that stay down until they are recovered: 103",
    )
