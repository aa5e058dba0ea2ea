"""No report treats the return of a dead node as harmless, or its HA guests as unmanaged, because it has read less."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fabfile import ns
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.model.advice.last_line import last_line
from pvefleet.model.membership import membership
from pvefleet.model.nodes.unreachable import unreachable_node_findings
from tests.support.failover_world import make_failover_world
from tests.support.fleets import WorldEnvironment, fleet_of
from tests.support.in_memory.world import World
from tests.support.outages import OutageWorld
from tests.support.runbooks import with_a_recovered_guest

STATUS = f"{PROGRAM} cluster.status"
OPTIONS: dict[str, dict[str, Any]] = {"ha.what-if": {"lost": "pve01"}, "snapshot.config": {"guest": "130", "name": "a"}}
NOT_FROM_FACTS = {"cluster.logs", "runbook.show", "runbook.print"}
REPORTS = sorted(name for name in ns.task_names if ns[name].reads and name not in NOT_FROM_FACTS)
CAUTION = re.compile(r"[Kk]eep pve02 powered off|Before you power pve02 on")
INVITATION = re.compile(r"power it on|power supply of pve02|[Bb]ring pve02 back")


def run_report(task: str, world: World, state: Path) -> Any:
    fleet = replace(fleet_of(world), environment=WorldEnvironment({"PVEFLEET_STATE": str(state)}, False))
    return ns[task].body(
        SimpleNamespace(fleet=replace(fleet, is_for_report=True), as_json=False), **OPTIONS.get(task, {})
    )


def node_down(task: str, world: World, state: Path) -> Finding:
    (finding,) = (finding for finding in run_report(task, world, state).findings if finding.code == "NOD-E-0001")
    return finding


def recovered(*, job_disabled: bool, keeps_guests: bool) -> World:
    """Return a cluster in which the return of pve02 overwrites data, by replication or else by an HA failback."""
    world = with_a_recovered_guest(prefers_dead_node=job_disabled, job_disabled=job_disabled)
    world.vm(130, "pve01", "memory: 128\nparent: a\n\n[a]\nmemory: 64\nsnaptime: 1700000000\n")
    if keeps_guests:
        world.vm(140, "pve02", "memory: 128\n")
    else:
        world["pve02"].vms.clear()
        world["pve02"].containers.clear()
    return world


@pytest.mark.parametrize("keeps_guests", [False, True], ids=["empty node", "guests left"])
@pytest.mark.parametrize("job_disabled", [False, True], ids=["replication", "failback"])
@pytest.mark.parametrize("task", REPORTS)
@pytest.mark.slow
def test_every_report_cautions_against_powering_on_a_node_after_an_ha_recovery(
    task: str, tmp_path: Path, *, job_disabled: bool, keeps_guests: bool
) -> None:
    report = run_report(task, recovered(job_disabled=job_disabled, keeps_guests=keeps_guests), tmp_path)

    findings = getattr(report, "findings", ())
    assert [finding.fix for finding in findings if INVITATION.search(finding.fix)] == []
    assert all(CAUTION.search(finding.fix) for finding in findings if finding.code == "NOD-E-0001")


@pytest.mark.parametrize("task", ["ha.status", "guest.list"])
def test_a_report_that_does_not_show_the_jobs_reads_them_when_a_node_is_down(task: str, tmp_path: Path) -> None:
    world = recovered(job_disabled=False, keeps_guests=False)

    assert node_down(task, world, tmp_path).commands[0] == f"{PROGRAM} replication.disable 300-0"


@pytest.mark.parametrize("job_disabled", [False, True])
def test_a_disabled_job_does_not_count_as_sufficient_if_ha_was_not_read(*, job_disabled: bool) -> None:
    facts = with_a_recovered_guest(job_disabled=job_disabled).facts(REPLICATION)

    (finding,) = unreachable_node_findings(facts, membership(facts))

    assert STATUS in finding.commands
    assert not INVITATION.search(finding.fix)


def test_node_why_says_that_the_risk_of_powering_on_was_not_checked() -> None:
    world = OutageWorld()
    world.kill("pve02")
    world.override("replication-cfg", (124, "", ""))

    report = world.why()

    assert [step.command for step in report.next if CAUTION.search(step.text)] == [STATUS]


@pytest.mark.parametrize("task", ["cluster.status", "ha.status", "replication.status"])
def test_a_report_that_finds_no_job_to_the_dead_node_advises_powering_it_on(task: str, tmp_path: Path) -> None:
    world = make_failover_world()
    world["pve02"].vms.clear()
    world["pve02"].containers.clear()

    fix = node_down(task, world, tmp_path).fix

    assert "power it on" in fix
    assert not CAUTION.search(fix)


def awaiting_recovery() -> World:
    """Return a cluster in which the only guest of the dead pve02 is an HA resource."""
    world = recovered(job_disabled=False, keeps_guests=False)
    world.vm(140, "pve02", "memory: 128\n")
    world.add("vm:140", "pve02")
    return world


@pytest.mark.slow
@pytest.mark.parametrize("task", REPORTS)
def test_no_report_advises_failing_over_ha_resources(task: str, tmp_path: Path) -> None:
    findings = getattr(run_report(task, awaiting_recovery(), tmp_path), "findings", ())

    steps = [step for finding in findings if finding.code == "NOD-E-0001" for step in finding.advice]
    assert all("not HA resources" in step.text for step in steps if step.task == "guest.failover")


def test_guest_list_leaves_a_node_with_only_ha_resources_to_ha(tmp_path: Path) -> None:
    tasks = [step.task for step in node_down("guest.list", awaiting_recovery(), tmp_path).advice]

    assert "ha.status" in tasks
    assert "guest.failover" not in tasks


@pytest.mark.parametrize("mode", ["ignore", "freeze"])
def test_the_status_advises_a_failover_of_ha_resources_while_ha_is_disarmed(mode: str, tmp_path: Path) -> None:
    world = awaiting_recovery()
    world.ha.manager["disarm"] = {"state": "disarmed", "mode": mode}

    tasks = [step.task for step in node_down("cluster.status", world, tmp_path).advice if step.command]
    assert tasks[0] == "replication.disable"
    assert "guest.failover" in tasks


@pytest.mark.parametrize(("state", "wanted"), [("stopped", "disabled"), ("freeze", "started")])
def test_the_status_advises_a_failover_of_a_disabled_or_frozen_resource(
    state: str, wanted: str, tmp_path: Path
) -> None:
    world = recovered(job_disabled=False, keeps_guests=False)
    world.vm(140, "pve02", "memory: 128\n")
    world.add("vm:140", "pve02", state=state, wanted=wanted, running=False)

    tasks = [step.task for step in node_down("cluster.status", world, tmp_path).advice if step.command]
    assert tasks[0] == "replication.disable"
    assert "guest.failover" in tasks


def left_to_ha(*, state: str = "started", seconds: int = 600) -> World:
    """Return a cluster in which pve02 died *seconds* ago, and its only guest is an HA resource in *state*."""
    world = make_failover_world()
    world["pve02"].vms.clear()
    world["pve02"].containers.clear()
    world.vm(300, "pve02", "memory: 128\nscsi0: local-zfs:vm-300-disk-0,size=4G\n")
    world.job("300-0", "pve03", on="pve02")
    world.replicated(300, 0, 700, "pve02", "pve03")
    world.add("vm:300", "pve02", state=state)
    world.die("pve02", seconds=seconds)
    return world


def last_command(task: str, world: World, state: Path) -> str:
    return last_line(run_report(task, world, state).findings)[-1].command


@pytest.mark.parametrize("task", ["cluster.status", "ha.status"])
@pytest.mark.parametrize(("state", "command"), [("recovery", "ha.recover 300"), ("fence", "node.evidence pve02")])
def test_a_report_ends_with_the_fix_of_a_stuck_recovery(task: str, state: str, command: str, tmp_path: Path) -> None:
    assert last_command(task, left_to_ha(state=state), tmp_path) == f"{PROGRAM} {command}"


@pytest.mark.parametrize("task", ["cluster.status", "ha.status"])
def test_a_report_ends_with_starting_the_crm_if_no_crm_can_recover_the_guests(task: str, tmp_path: Path) -> None:
    world = left_to_ha()
    world.stop_crms(seconds=900)

    assert last_command(task, world, tmp_path) == "systemctl start pve-ha-crm"


@pytest.mark.parametrize(("seconds", "command"), [(60, "cluster.status --watch"), (900, "cluster.logs")])
def test_the_status_waits_for_a_new_crm_master_only_for_a_limited_time(
    seconds: int, command: str, tmp_path: Path
) -> None:
    world = left_to_ha(seconds=seconds)
    world.ha.manager["master_node"], world.ha.manager_age = "pve02", seconds

    assert last_command("cluster.status", world, tmp_path).startswith(f"{PROGRAM} {command}")


def test_a_stuck_recovery_does_not_delay_the_failover_of_a_non_ha_guest(tmp_path: Path) -> None:
    world = left_to_ha(state="recovery")
    world.vm(140, "pve02", "memory: 128\n")

    assert last_command("cluster.status", world, tmp_path).startswith(f"{PROGRAM} guest.failover")
