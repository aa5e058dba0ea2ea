"""Test how a member that was reinstalled under its old name is reported, and that the advice recovers its guests."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunEvent, RunState
from pvefleet.features.membership.former_guests import InheritedGuests
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from pvefleet.features.membership.preflight_report import preflight_report
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.command import cluster_status
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World, make_storage_world
from tests.support.join_stage import make_join_stage
from tests.support.joining import RUN, WORKSTATION_KEY, make_manual_join_stage, plan_join
from tests.support.outcomes import advice_after_success
from tests.support.plans import facts_for
from tests.support.reinstalled_node import reinstall, with_guests_on_pve02

PVE02 = Candidate("pve02", ((0, "10.77.0.2"), (1, "10.78.0.2")))
PREFLIGHT = f"{PROGRAM} -H pve02 cluster.preflight"


@pytest.fixture
def world() -> World:
    world = with_guests_on_pve02()
    reinstall(world)
    return world


def preflight(world: World) -> dict[str, Finding]:
    report = preflight_report(world.facts(*plan_reads(JoinCluster)), [PVE02], Pairs(()))
    return {finding.code: finding for finding in report.findings}


def plan_advised_join(world: World) -> planning.Planned:
    """Plan the last command of the preflight's first finding."""
    arguments = shlex.split(next(iter(preflight(world).values())).commands[-1])
    assert arguments[1:4] == ["-H", "pve02", "cluster.join"]
    key, _, reason = arguments[arguments.index("--accept") + 1].partition("=")
    code, _, subject = key.partition(":")
    join = JoinCluster((PVE02,), login=WORKSTATION_KEY, redo_qdevice="--redo-qdevice" in arguments)
    return planning.plan(join, facts_for(join, world, [Accept(code, subject, reason)]), [Accept(code, subject, reason)])


def test_status_lists_the_guests_and_disks_of_a_reinstalled_member_in_one_finding(world: World) -> None:
    world.vm(106, "pve02", "scsi0: local-lvm:vm-106-disk-0,size=4G\n")

    (finding,) = cluster_status(fleet_of(world)).findings

    assert (finding.code, finding.subject, finding.commands[0]) == ("CLU-E-0002", "pve02", PREFLIGHT)
    assert finding.evidence[1:] == (
        "guests of pve02: 101, 104, 106",
        "ZFS disks exist on pve02 for: 101, 104",
        "no ZFS disk on pve02 for: 106 (imported pools: rpool)",
    )


def test_a_replication_job_identifies_a_reinstalled_member_without_guests() -> None:
    world = make_storage_world(3)
    reinstall(world)
    before = [finding.code for finding in cluster_status(fleet_of(world)).findings]
    world.job("100-0", "pve02")

    assert before == ["CLU-W-0001"]
    assert [finding.code for finding in cluster_status(fleet_of(world)).findings] == ["CLU-E-0002"]


def test_check_advises_preflight_instead_of_removal_for_a_reinstalled_member(world: World) -> None:
    findings = check_report(world.facts(*checked_sections())).findings

    assert [finding.commands[0] for finding in findings if finding.code == "GST-W-0010"] == [PREFLIGHT]


def test_status_advises_a_rejoin_when_a_reinstalled_member_has_cost_the_quorum() -> None:
    world = with_guests_on_pve02(2)
    reinstall(world)

    findings = cluster_status(fleet_of(world)).findings

    assert {finding.code: finding.commands[0] for finding in findings} == dict.fromkeys(
        ("QUO-E-0001", "CLU-E-0002"), PREFLIGHT
    )
    assert plan_advised_join(world).report.refusals == ()


@pytest.mark.slow
def test_runbook_list_offers_only_restore_node_for_a_reinstalled_member(world: World) -> None:
    offered = {row.name: row.command for row in list_runbooks(fleet_of(world), "en").runbooks if row.command}

    assert offered == {"restore-node": f"{PROGRAM} runbook.run restore-node --set node=pve02"}


def test_preflight_of_a_reinstalled_member_confirms_its_disks_and_advises_a_valid_join(world: World) -> None:
    findings = preflight(world)

    assert "was reinstalled" in findings["PFL-E-0006"].message
    assert findings["PFL-W-0012"].message.endswith("all their disks exist")
    assert plan_advised_join(world).report.refusals == ()


def test_join_advised_for_a_reinstalled_member_is_not_blocked_by_a_qdevice() -> None:
    world = with_guests_on_pve02(2)
    world.device = QDeviceModel()
    reinstall(world)

    assert plan_advised_join(world).report.refusals == ()


def test_preflight_of_a_reinstalled_member_reports_one_missing_disk_of_several(world: World) -> None:
    world.vm(106, "pve02", "scsi0: local-zfs:vm-106-disk-0\nscsi1: local-zfs:vm-106-disk-1\nonboot: 1\n")
    world.pools.volume("pve02", "vm-106-disk-0")

    finding = preflight(world)["PFL-W-0012"]

    assert finding.message.endswith("disks are missing for guest 106")
    assert finding.evidence[0] == "guest 106: rpool/data/vm-106-disk-1 not found on pve02"


def test_preflight_advises_importing_a_pool_before_the_join(world: World) -> None:
    world.pools.unavailable["pve02", "rpool"] = ""

    assert preflight(world)["PFL-E-0006"].commands[:2] == ("zpool import rpool", PREFLIGHT)


def test_the_join_warns_before_replication_overwrites_the_volume_of_a_recovered_guest(world: World) -> None:
    before = preflight(world)
    world.job("105-0", "pve02", synced=None)
    world.add_replicas(105, "pve01", "pve02")

    report = plan_advised_join(world).report

    assert "JOI-W-0004" not in before
    assert [finding.commands for finding in report.findings if finding.code == "JOI-W-0004"] == [
        ("zfs rename rpool/data/vm-105-disk-0 rpool/data/old-vm-105-disk-0",)
    ]


def test_rejoin_offers_to_start_only_non_ha_guests_with_verified_disks(world: World) -> None:
    world.vm(106, "pve02", "scsi0: local-lvm:vm-106-disk-0\nonboot: 1\n")
    world.vm(107, "pve02", "scsi0: local-zfs:vm-107-disk-0\nonboot: 1\n")
    world.vm(108, "pve02", "scsi0: ceph:vm-108-disk-0\nonboot: 1\n")
    world.vm(109, "pve02", "scsi0: ceph:vm-109-disk-0\nonboot: 1\ntemplate: 1\n")
    world.vm(110, "pve02", "scsi0: ceph:vm-110-disk-0\nonboot: 1\n")
    world.add("vm:110", "pve02")

    (newcomer,) = plan_advised_join(world).premise.newcomers

    assert newcomer.guests == InheritedGuests(onboot=(104, 108), others=(101,), unverified=(106, 107))


@pytest.mark.slow
def test_the_join_ends_with_the_command_that_starts_the_onboot_guests(tmp_path: Path) -> None:
    process = make_join_stage(tmp_path / "stage", 2, "pve03").process("one")
    plan = plan_join(process, "pve03")
    newcomer = replace(plan.premise.newcomers[0], guests=InheritedGuests(onboot=(104, 108), others=(101,)))
    report = runs.start(plan, process.run_context(), RUN)

    advice = advice_after_success(plan.procedure, replace(plan.premise, newcomers=(newcomer,)))

    assert report.next_command == f"{PROGRAM} cluster.status"
    assert [step.command for step in advice if step.is_suggestion] == [f"{PROGRAM} guest.start 104,108"]
    assert advice[0].command == f"{PROGRAM} guest.start 101"


@pytest.mark.slow
def test_join_progress_counts_the_cleanup_step_that_the_plan_shows(tmp_path: Path) -> None:
    stage = make_manual_join_stage(tmp_path / "stage", "request")
    process = stage.process("one")
    join = replace(plan_join(process, "pve03").procedure, redo_qdevice=True)  # type: ignore[type-var]
    plan = planning.plan(join, facts_for(join, process.run_context()), ())
    events: list[RunEvent] = []

    report = runs.start(plan, replace(process.run_context(), on_event=events.append), RUN)

    finished = [event for event in events if event.event == "step" and event.phase in ("done", "already")]
    total = len(plan.report.steps)
    assert report.state is RunState.DONE
    assert events[0].count == total
    assert [(event.number, event.count) for event in finished] == [(number, total) for number in range(1, total + 1)]
