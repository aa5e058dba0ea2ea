"""Test how a member that was separated by hand is reported, and the advice to join it again or to remove it."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from pvefleet.features.membership.preflight_report import preflight_report
from pvefleet.features.membership.remove import RemoveNode
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.command import cluster_status
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.reinstalled_node import separate, with_guests_on_pve02
from tests.support.stage_operator import StageOperator

BOTH_ENDS = ("fab -H pve02 cluster.preflight", "fab -H pve02 cluster.reset")


def separated_world(nodes: int = 3) -> World:
    world = with_guests_on_pve02(nodes)
    world.vm(100, "pve01", "scsi0: nas:100/vm-100-disk-0.raw\n")
    separate(world)
    return world


def preflight(world: World) -> dict[str, Finding]:
    joiner = Candidate("pve02", ((0, "10.77.0.2"), (1, "10.78.0.2")))
    report = preflight_report(world.facts(*plan_reads(JoinCluster)), [joiner], Pairs(()))
    return {finding.code: finding for finding in report.findings}


@pytest.mark.parametrize("nodes", [2, 3])
def test_status_offers_the_join_and_the_removal_of_a_separated_member(nodes: int) -> None:
    findings = cluster_status(fleet_of(separated_world(nodes))).findings

    assert "CLU-E-0003" in [finding.code for finding in findings]
    assert {finding.commands for finding in findings if "-E-" in finding.code} == {BOTH_ENDS}


@pytest.mark.parametrize("has_stale_copies", [True, False])
def test_no_report_calls_a_separated_member_reinstalled(has_stale_copies: bool) -> None:
    world = separated_world()
    if not has_stale_copies:
        del world.own["pve02"].confs["pve01", "qemu", 100]

    findings = (*check_report(world.facts(*checked_sections())).findings, *preflight(world).values())

    assert [finding for finding in findings if "install" in finding.message and finding.subject == "pve02"] == []


@pytest.mark.parametrize("is_listed", [True, False])
def test_preflight_of_a_separated_node_advises_moving_only_configuration_files(is_listed: bool) -> None:
    world = separated_world()
    if not is_listed:
        world.standalone_nodes.add("pve02")

    finding = preflight(world)["PFL-E-0009"]

    assert finding.fix.startswith("Do not destroy any guest on pve02")
    assert finding.commands[0].startswith("test ! -e /etc/pve/corosync.conf && cp -r")
    assert fix_problem(finding) == ""


def test_preflight_names_the_guests_that_were_created_or_changed_since_the_separation() -> None:
    world = separated_world()
    for copy in (world.shared, world.own["pve02"]):
        copy.confs["pve02", "qemu", 104] += "net0: virtio=BC:24:11:00:00:04\n"
    world.own["pve02"].confs["pve02", "qemu", 104] += "cores: 8\n"
    world.own["pve02"].confs["pve02", "qemu", 300] = "memory: 128\n"

    fix = preflight(world)["PFL-E-0006"].fix

    assert "does not have them on that node: 300." in fix
    assert "differs or could not be compared: 104." in fix


def test_removal_of_a_separated_member_does_not_advise_a_migration() -> None:
    findings = RemoveNode(("pve02",)).findings(facts_for(RemoveNode(("pve02",)), separated_world()))

    assert [finding.commands for finding in findings if finding.code == "REM-E-0002"] == [BOTH_ENDS]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [2, 3])
def test_advised_reset_removes_a_separated_member_that_keeps_its_guests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, nodes: int
) -> None:
    world = separated_world(nodes)
    operator = StageOperator(Stage(tmp_path, world, logins=(("pve02", ""),)), monkeypatch)

    advised = operator.type(BOTH_ENDS[1])
    operator.type(advised)

    assert advised == f"{BOTH_ENDS[1]} --accept SEP-W-0005=REASON"
    assert getattr(operator.last, "state", None) is RunState.DONE, "\n".join(operator.transcript)
    assert "name: pve02" not in world.shared_conf("pve01")
    assert sorted(vmid for _, _, vmid in world.own["pve02"].confs) == [101, 104]


@pytest.mark.slow
def test_reset_of_an_offline_member_with_guests_completes_its_plan(tmp_path: Path, monkeypatch) -> None:
    world = with_guests_on_pve02(3)
    world["pve02"].vms = dict.fromkeys(world["pve02"].vms, "stopped")
    stage = Stage(tmp_path, world, logins=(("pve02", ""),))
    stage.run("pve02", "systemctl stop corosync")
    operator = StageOperator(stage, monkeypatch)

    operator.type(operator.type(BOTH_ENDS[1]))

    assert getattr(operator.last, "state", None) is RunState.DONE, "\n".join(operator.transcript)
    assert "name: pve02" not in world.shared_conf("pve01")
    assert any("Do not start or destroy" in line for line in operator.last.next)
