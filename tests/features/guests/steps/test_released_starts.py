"""Changes that give a node quorum: the starts that follow pass their checks, or are prevented."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.findings.quorum import END_STARTALL
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.poller import Poller
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.section import STANDBYS
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.features.corosync.refresh_node import RefreshNode
from pvefleet.features.guests.steps.released_starts import READS, ReleasedStarts
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.features.membership.reset import ResetNode
from tests.support.conf_stage import AUTHORIZED_KEYS
from tests.support.failover_stage import make_proof
from tests.support.fixes import fix_problem
from tests.support.in_memory.call import Violation
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.world import World
from tests.support.join_stage import make_join_stage
from tests.support.joining import WORKSTATION_KEY
from tests.support.returned_node import LEFT, NODE, RECOVERED, make_returned_stage, onboot_config, reach_old_server
from tests.support.stage_operator import StageOperator
from tests.support.standby import two_clusters

pytestmark = pytest.mark.slow

RUN = "20261121-032104-0001"
END_TASK = f"on {NODE}: {END_STARTALL}"
FORCE = SetExpectedVotes(1, (("pve02", "unplugged"), ("pve03", "unplugged")))


def plan(stage: Stage, procedure, *accepted: str) -> planning.Planned:
    poller = Poller(stage.process("operator").run_context())
    accepts = [Accept(code, "", "checked") for code in accepted]
    planned = planning.plan_with_retry(procedure, poller.poll(planning.plan_reads(procedure)), accepts, poller)
    assert not any(map(fix_problem, planned.report.findings))
    return planned


def run(stage: Stage, planned: planning.Planned):
    assert planned.report.refusals == (), planned.report.reasons
    return runs.start(planned, stage.process("operator").run_context(), RUN, confirmed=planned.report.confirmation)


def booted_alone(directory: Path, world: World) -> Stage:
    """Return a cluster that has lost power, and of which only pve01 has booted."""
    stage = Stage(directory, world, proofs=(make_proof("pve02"), make_proof("pve03")))
    for name in world.nodes:
        stage.power_off(name)
    stage.power_on("pve01")
    stage.advance_time(60)
    return stage


def test_the_model_starts_the_outdated_guest_when_the_node_gets_quorum_by_hand(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path)
    stage.world[NODE].local_conf = stage.world.local_conf("pve01")

    stage.run(NODE, "systemctl restart corosync")

    with pytest.raises(Violation, match=f"guest {RECOVERED} was started on {NODE} while it was running on pve01"):
        stage.advance_time(60)


def test_reset_of_a_removed_node_starts_only_the_guest_that_exists_nowhere_else(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path, is_removed=True)
    (kept,) = (finding for finding in plan(stage, ResetNode(NODE)).report.findings if finding.code == "SEP-W-0005")

    planned = plan(stage, ResetNode(NODE), "SEP-W-0005")
    report = run(stage, planned)
    stage.advance_time(60)

    assert kept.evidence == (f"guest {RECOVERED}: the cluster's guest {RECOVERED} is running on pve01",)
    assert planned.report.impact[0] == f"onboot guests that will start on {NODE} as soon as it has quorum: {LEFT}"
    assert f"onboot is cleared for guests that may run elsewhere: {RECOVERED}" in planned.report.impact
    assert report.state is RunState.DONE
    assert (stage.world.nodes_running(RECOVERED), stage.world.nodes_running(LEFT)) == (["pve01"], [NODE])


@pytest.mark.parametrize("cause", ["member is unreachable", "guest was deleted", "copy under another VMID"])
def test_reset_clears_onboot_of_a_guest_that_is_not_proven_to_exist_only_on_the_node(tmp_path: Path, cause) -> None:
    stage = make_returned_stage(tmp_path, is_removed=True)
    if cause == "member is unreachable":
        stage.run("pve02", "systemctl stop ssh")
    elif cause == "guest was deleted":
        del stage.world.shared.confs[NODE, "qemu", LEFT]
    else:
        stage.world.vm(211, "pve02", onboot_config(LEFT))

    assert plan(stage, ResetNode(NODE)).premise.onboot_off == (RECOVERED, LEFT)


def test_reset_that_an_earlier_release_has_planned_is_refused_instead_of_starting_a_guest_twice(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path, is_removed=True)
    planned = plan(stage, ResetNode(NODE), "SEP-W-0005")
    ((step,),) = (lane.steps for lane in planned.procedure.lanes(replace(planned.premise, onboot_off=())))

    assert [finding.code for finding in step.gives_quorum.findings(planned.facts)] == ["QUO-E-0007"]


def test_rejoin_after_a_failover_completes_without_starting_the_recovered_guest(tmp_path: Path, monkeypatch) -> None:
    operator = StageOperator(stage := make_returned_stage(tmp_path), monkeypatch)

    advised = operator.type(f"fab cluster.refresh-node {NODE}")
    assert (advised, stage.commands()) == (END_TASK, [])
    operator.type(advised)
    operator.type(f"fab cluster.refresh-node {NODE}")
    assert getattr(operator.last, "state", None) is RunState.DONE, "\n".join(operator.transcript)
    del stage.world.own[NODE]  # pmxcfs has synchronized.
    stage.world.update_guest_lists(RECOVERED)
    operator.type(operator.type("fab cluster.status"))

    assert stage.world.running_on == {RECOVERED: "pve01", LEFT: NODE}, "\n".join(operator.transcript)


def test_rejoin_is_refused_for_a_guest_that_is_stopped_on_its_new_owner(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path)
    stage.run("pve01", f"qm stop {RECOVERED}")

    (finding,) = plan(stage, RefreshNode(NODE)).report.blocking_findings

    assert (finding.code, finding.evidence) == ("QUO-E-0007", (f"guest {RECOVERED} now belongs to pve01",))


def test_rejoin_is_refused_for_a_guest_that_became_an_ha_resource_after_its_recovery(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path)
    stage.world.copy(NODE)
    stage.run("pve01", f"ha-manager add vm:{RECOVERED}")

    assert plan(stage, RefreshNode(NODE)).report.refusals == (f"QUO-E-0007:{NODE}",)


def test_step_is_refused_if_a_guest_is_recovered_elsewhere_during_the_run(tmp_path: Path) -> None:
    stage = make_returned_stage(tmp_path)
    outdated = stage.world.own.pop(NODE)
    planned = plan(stage, RefreshNode(NODE))
    stage.after("^corosync -t", lambda _call: stage.world.own.update({NODE: outdated}))

    report = run(stage, planned)

    assert (report.state, stage.commands("restart corosync")) == (RunState.STOPPED, [])
    assert "QUO-E-0007" in report.steps[-1].why
    assert any("pkill" in line for line in report.next)


def test_old_server_at_the_address_of_its_replacement_is_not_brought_back(tmp_path: Path) -> None:
    """The replacement is a member and runs guest 111, but the login reaches the old server."""
    stage = make_returned_stage(tmp_path)
    del stage.world.own[NODE]
    reach_old_server(stage.world)

    report = plan(stage, RefreshNode(NODE)).report

    assert report.refusals == (f"QUO-E-0009:{NODE}",)
    assert plan(stage, ResetNode(NODE)).report.refusals[0] == f"SEP-E-0001:{NODE}"


def test_forced_quorum_first_prevents_the_starts_of_guests_that_the_standby_has_taken_over(tmp_path: Path) -> None:
    standby = two_clusters()
    stage = booted_alone(tmp_path, standby.other)
    standby.take_over(100)
    standby.take_over(101)

    findings = plan(stage, FORCE).report.blocking_findings
    for finding in findings:
        stage.run("pve01", finding.commands[-1])
    stage.advance_time(60)
    report = run(stage, plan(stage, FORCE))
    stage.advance_time(600)

    assert {finding.code: finding.affected for finding in findings} == {"QUO-E-0007": ("100",), "QUO-E-0008": ("101",)}
    assert (report.state, stage.world.running) == (RunState.DONE, set())


def test_resume_can_accept_a_standby_that_has_become_unreachable(tmp_path: Path, monkeypatch) -> None:
    standby = two_clusters()
    stage = booted_alone(tmp_path, standby.other)
    operator, planned = StageOperator(stage, monkeypatch), plan(stage, FORCE)
    stage.fail("^corosync-quorumtool -e", times=1)
    run(stage, planned)
    standby.lose()
    operator.type(f"fab run.resume --run {RUN}")
    assert ("SBY-W-0014" in operator.last.steps[0].why, stage.world.is_quorate("pve01")) == (True, False)

    operator.type(f"fab run.resume --run {RUN} --accept SBY-W-0014=checked")

    assert stage.world.is_quorate("pve01"), "\n".join(operator.transcript)


def test_forced_quorum_starts_the_guests_if_the_operator_accepts_an_unreachable_standby(tmp_path: Path) -> None:
    standby = two_clusters()
    stage = booted_alone(tmp_path, standby.other)
    standby.lose()
    assert plan(stage, FORCE).report.refusals == ("SBY-W-0014:dr",)

    report = run(stage, plan(stage, FORCE, "SBY-W-0014"))
    stage.advance_time(60)

    assert report.state is RunState.DONE, report.steps
    assert {100, 102} <= stage.world.running


def test_forced_quorum_is_refused_while_an_import_endangers_a_guest_that_would_start(tmp_path: Path) -> None:
    world = World(3)
    world.vm(100, "pve01", onboot_config(100))
    stage = booted_alone(tmp_path, world)
    world["pve01"].processes[900] = (1, "/usr/bin/perl /usr/sbin/pvesm import local-zfs:vm-100-disk-0 zfs -")

    assert [finding.message for finding in plan(stage, FORCE).report.blocking_findings] == [
        "an import into local-zfs:vm-100-disk-0 is pending on pve01, and can roll back or destroy the data of "
        "guest 100 at any time"
    ]


def test_nothing_is_polled_for_a_node_with_quorum_and_no_standby_unless_a_guest_starts(tmp_path: Path) -> None:
    starts, world = ReleasedStarts(("pve01",)), World(3)
    assert starts.reads(world.facts()) == frozenset()

    booted_alone(tmp_path, world)
    assert starts.reads(world.facts(*READS)) == READS

    world.vm(100, "pve01", onboot_config(100))
    assert STANDBYS in starts.reads(world.facts(*READS))


@pytest.mark.parametrize("was_recovered", [False, True])
def test_rejoin_of_a_separated_member_completes_and_no_guest_runs_twice(tmp_path: Path, monkeypatch, was_recovered):
    """pve01 has rebooted without quorum. pve02 has moved its configurations away, and still runs VM 104."""
    stage = make_join_stage(tmp_path, 2)
    world, operator = stage.world, StageOperator(stage, monkeypatch)
    world.vm(100, "pve01", onboot_config(100))
    world.vm(104, "pve01" if was_recovered else "pve02", onboot_config(104))
    world["pve02"].corosync, world["pve02"].vms[104] = "absent", "running"
    world.own["pve02"] = Copy(files={AUTHORIZED_KEYS: f"{WORKSTATION_KEY}\n"})
    stage.power_off("pve01")
    stage.power_on("pve01")
    stage.advance_time(60)
    join = JoinCluster((Candidate("pve02", ((0, "10.77.0.2"), (1, "10.78.0.2"))),), login=WORKSTATION_KEY)
    risks = tuple(f"{finding.code}=checked" for finding in plan(stage, join).report.findings if finding.acceptable)

    advised = operator.change(join, risks)
    if was_recovered:
        assert advised == END_TASK.replace(NODE, "pve01"), "\n".join(operator.transcript)
        operator.type(advised)
        operator.change(join, risks)
    stage.advance_time(60)

    assert getattr(operator.last, "state", None) is RunState.DONE, "\n".join(operator.transcript)
    assert world.running_on == ({104: "pve02"} if was_recovered else {100: "pve01", 104: "pve02"})
