"""``cluster.status`` reports the onboot guests that nothing has tried to start."""

from __future__ import annotations

import json

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine import planning
from pvefleet.engine.planning import plan_reads
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.section import OtherCluster
from pvefleet.features.guest_power.procedures import StartGuests
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.drain_stage import make_empty_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World, make_storage_world


def rejoined(*vmids: int) -> World:
    world = make_empty_world()
    for vmid in vmids:
        world.vm(vmid, "pve02", "onboot: 1\nmemory: 64\n")
    world["pve02"].overrides["machine-states"] = machine_states_answer({}, missed_after_join=vmids)
    return world


def onboot_findings(world: World) -> list[Finding]:
    findings = status_report(world.facts(*STATUS_SECTIONS)).findings
    return [finding for finding in findings if finding.code == "GST-W-0025"]


def test_status_advises_one_working_command_to_start_a_rejoined_nodes_onboot_guests() -> None:
    world = rejoined(101, 104)

    (finding,) = onboot_findings(world)

    assert finding.message == (
        "onboot guests 101, 104 on pve02 were not started: pve02 joined the cluster after it had booted"
    )
    assert (finding.commands, fix_problem(finding)) == (("fab guest.start 101,104",), "")
    facts = world.facts(*plan_reads(StartGuests) - {OtherCluster()})
    assert not planning.plan(StartGuests("101,104"), facts, ()).report.refusals
    assert check_report(world.facts(*checked_sections()), only=("GST",)).findings == (finding,)


@pytest.mark.parametrize(
    "case", ["HA", "ignored by HA", "held", "running", "running elsewhere", "no quorum", "cluster.start is pending"]
)
def test_an_onboot_guest_that_must_not_be_started_now_is_not_reported_as_missed(case: str) -> None:
    world = rejoined(104)
    if "HA" in case:
        world.add("vm:104", "pve02", wanted="ignored" if "ignored" in case else "stopped", running=False)
    elif case == "held":
        guest = {"by": "node.restore", "since": 0, "complete": False, "ha_state": "", "onboot": True}
        record = {"format": 1, "guests": {104: guest | {"replication_jobs": [], "backup_jobs": {}}}}
        for node in world.nodes.values():
            node.overrides["held-guests"] = (0, json.dumps(record), "")
    elif "running" in case:
        world["pve01" if "elsewhere" in case else "pve02"].vms[104] = "running"
    elif case == "no quorum":
        world.kill("pve01")
        world.kill("pve03")
    else:
        world["pve01"].overrides["last-shutdown"] = (0, f"20261121-032104-0001 manual old-boot {NOW:.0f}\n", "")

    assert onboot_findings(world) == []


def test_no_start_is_advised_for_a_guest_of_which_only_a_replica_remains() -> None:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.add_replicas(100, "pve01", "pve02")
    del world.pools.volumes["pve01"][f"{DATA}/vm-100-disk-0"]
    world["pve01"].vms[100] = "stopped"
    world["pve01"].overrides["machine-states"] = machine_states_answer({}, missed_after_join=[100])

    report = status_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS))

    assert [finding.code for finding in report.findings] == ["REP-E-0026"]


def test_an_onboot_guest_with_a_failed_start_is_reported_once() -> None:
    world = rejoined(104)
    answer = machine_states_answer({}, failed_starts=[failed_start(104, "no quorum")], missed_after_join=[104])
    world["pve02"].overrides["machine-states"] = answer

    assert [finding.message for finding in onboot_findings(world)] == [
        "onboot VM 104 on pve02 failed to start: no quorum"
    ]
