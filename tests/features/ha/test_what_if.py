"""Tests for ha.what-if: the predicted outcome for HA guests, non-HA guests and the target nodes."""

from __future__ import annotations

import io
from dataclasses import replace
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.features.failover.forecast import forecast_failover
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.ha.what_if_report import WhatIfReport
from tests.support.in_memory.world import World, make_storage_world
from tests.support.operation_count import count_operations
from tests.support.report_output import present
from tests.support.scenarios.ha_what_if import SHARED_DISK, make_what_if_world, predicted_outcomes, what_if_facts


def what_if(world: World, lost: str = "", drained: str = "", **rule_options: Any) -> WhatIfReport:
    request = rules_command.parse_rule_options(**rule_options)
    return simulate_scenario(
        what_if_facts(world),
        Scenario(tuple(lost.split()), tuple(drained.split()), "new" if rule_options else "", request),
        forecast_failover,
    )


def test_what_if_a_node_is_lost_recovers_ha_guests_but_not_non_ha_guests() -> None:
    report = what_if(make_what_if_world(), lost="pve01")

    assert predicted_outcomes(report) == {
        100: (OutcomeKind.RECOVERED, "pve03"),
        101: (OutcomeKind.RECOVERED, "pve02"),
        102: (OutcomeKind.LEFT, None),
        103: (OutcomeKind.STAYS, "pve02"),
    }
    assert report.guests[2].why == "fail over to pve02 with fab guest.failover pve01"
    assert report.exit_code is ExitCode.OK
    assert "ignores memory" in report.estimate[1]


def test_a_manual_failover_does_not_choose_another_node_of_the_scenario() -> None:
    report = what_if(make_what_if_world(5), lost="pve01 pve02", drained="pve03 pve04")

    assert report.guests[2].why.startswith("fail over to pve05 ")


@pytest.mark.parametrize(
    ("option", "task"), [("lost", "runbook.drill --lost pve01"), ("drained", "node.drain pve01 --plan")]
)
def test_a_non_ha_guest_that_cannot_leave_its_node_is_a_warning(option: str, task: str) -> None:
    world = make_what_if_world()
    world.shared.confs[world.place(102)] += "hostpci0: 0000:01:00.0\n"

    report = what_if(world, **{option: "pve01"})

    assert "hostpci0" in report.guests[2].why
    assert [(finding.code, *finding.commands) for finding in report.findings] == [("HAV-W-0038", f"fab {task}")]


def test_what_if_a_node_is_drained_moves_ha_guests_and_leaves_non_ha_guests() -> None:
    report = what_if(make_what_if_world(), drained="pve01")

    assert predicted_outcomes(report)[100] == (OutcomeKind.MOVES, "pve03")
    assert predicted_outcomes(report)[102] == (OutcomeKind.LEFT, "pve01")


def test_what_if_with_a_new_rule_moves_only_the_guests_of_that_rule() -> None:
    report = what_if(make_what_if_world(), guests="100", prefer="pve02")

    assert report.rule == "run vm:100 preferably on pve02"
    assert {vmid for vmid, (outcome, _) in predicted_outcomes(report).items() if outcome is OutcomeKind.MOVES} == {100}


def test_what_if_reports_a_conflicting_new_rule_as_critical() -> None:
    world = make_what_if_world()
    world.node_affinity("pin", "vm:100", "pve01:2,pve02:1")

    report = what_if(world, guests="100,101", together=True)

    assert ([finding.code for finding in report.findings], report.exit_code) == (["HAV-E-0036"], ExitCode.CRITICAL)


@pytest.mark.parametrize(
    ("disk", "why"),
    [
        ("hostpci0: 0000:01:00.0\n", "hostpci0 is a passed-through host device"),
        ("scsi1: local-zfs:vm-100-disk-1,size=4G\n", "pve03 has no replica of the guest's disks"),
    ],
)
def test_what_if_predicts_that_a_guest_with_a_host_device_or_unreplicated_disk_stays_down(disk: str, why: str) -> None:
    world = make_what_if_world()
    world.vm(100, "pve01", SHARED_DISK.format(100) + disk, status="running")

    report = what_if(world, lost="pve01")

    (stuck,) = [guest for guest in report.guests if guest.fate is OutcomeKind.STUCK]
    assert (stuck.vmid, stuck.target, stuck.why) == (100, None, why)
    assert [finding.message for finding in report.findings] == ["HA would find no suitable node for vm:100"]


def test_what_if_predicts_recovery_when_the_node_that_ha_chooses_has_a_replica() -> None:
    world = make_what_if_world()
    world.vm(100, "pve01", "scsi1: local-zfs:vm-100-disk-1,size=4G\n", status="running")
    world.job("100-0", "pve03")

    assert predicted_outcomes(what_if(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve03")


def test_what_if_reports_a_node_whose_memory_would_be_overcommitted() -> None:
    world = make_what_if_world()
    world.vm(100, "pve01", f"memory: {60 * 1024}\n", status="running")

    report = what_if(world, lost="pve01")

    (row,) = [node for node in report.nodes if not node.fits]
    assert (row.name, row.guests_before, row.guests_after) == ("pve03", 0, 1)
    assert [finding.code for finding in report.findings] == ["HAV-W-0039"]


def test_what_if_predicts_no_recovery_when_the_node_loss_breaks_quorum() -> None:
    report = what_if(make_what_if_world(), lost="pve01 pve02")

    assert {guest.fate for guest in report.guests if guest.under_ha} == {OutcomeKind.STUCK}
    assert ([finding.code for finding in report.findings], report.exit_code) == (["HAV-E-0040"], ExitCode.CRITICAL)


def test_what_if_for_a_drain_reports_that_the_cluster_is_not_quorate() -> None:
    world = make_what_if_world()
    world.kill("pve02")
    world.kill("pve03")

    assert "the cluster is not quorate" in [finding.message for finding in what_if(world, drained="pve01").findings]


def test_what_if_is_refused_when_the_ha_files_cannot_be_read() -> None:
    world = make_what_if_world()
    for node in world.nodes.values():
        node.overrides["ha-files"] = (3, "", "cannot be read")

    with pytest.raises(Refused, match="could not be read"):
        what_if(world, lost="pve01")


@pytest.mark.parametrize(
    ("scheduling", "explanation"),
    [("static", "compares the configured memory and CPUs"), ("dynamic", "which cannot be predicted")],
)
def test_what_if_explains_how_the_static_and_dynamic_schedulers_compare_nodes(
    scheduling: str, explanation: str
) -> None:
    world = make_what_if_world()
    world.ha.datacenter = f"crs: ha={scheduling}\n"

    assert explanation in what_if(world, lost="pve01").estimate[1]


def test_what_if_with_the_static_scheduler_picks_the_node_with_less_allocated_memory() -> None:
    world = make_what_if_world()
    for vmid in (200, 201, 202):
        world.vm(vmid, "pve02", "memory: 512\n", status="running")
    world.vm(203, "pve03", "memory: 32768\n", status="running")

    assert predicted_outcomes(what_if(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve03")
    world.ha.datacenter = "crs: ha=static\n"
    assert predicted_outcomes(what_if(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve02")


def test_what_if_rejects_a_node_that_is_not_in_the_cluster() -> None:
    with pytest.raises(UsageError, match="the cluster has no node pve09"):
        what_if(make_what_if_world(), lost="pve09")


def test_what_if_output_fits_80_columns_and_summarizes_unmoved_resources_in_one_line() -> None:
    out = io.StringIO()

    present(what_if(make_what_if_world(), lost="pve01"), out=out, width=80)

    lines = out.getvalue().splitlines()
    assert max(map(len, lines)) <= 80
    assert "1 other HA resource would not move." in lines
    assert any(line.split() == ["vm:100", "vm100", "pve01", "pve03", "recovered", "by", "HA"] for line in lines)
    assert "fab guest.failover pve01" in " ".join(out.getvalue().split()), "a long outcome is wrapped, not cut"


@pytest.mark.slow
def test_the_cost_of_what_if_grows_linearly_with_the_number_of_guests() -> None:
    def operations(guests: int) -> int:
        world = make_storage_world(4)
        names = list(world.nodes)
        for vmid in range(1000, 1000 + guests):
            world.vm(vmid, names[vmid % 4], SHARED_DISK.format(vmid), status="running")
            world.add(f"vm:{vmid}", names[vmid % 4])
            if vmid % 10 == 0:
                world.resource_affinity(f"apart{vmid}", "negative", f"vm:{vmid},vm:{vmid + 1}")
        cluster_facts, scenario = what_if_facts(world), Scenario(lost=("pve02",))
        assert (
            sum(guest.fate is OutcomeKind.RECOVERED for guest in simulate_scenario(cluster_facts, scenario).guests)
            == guests // 4
        )
        return count_operations(lambda: simulate_scenario(replace(cluster_facts), scenario))

    assert operations(400) <= 12 * operations(40)


@pytest.mark.parametrize(("other_runs", "outcome"), [(False, OutcomeKind.LEFT), (True, OutcomeKind.RECOVERED)])
def test_a_stopped_guest_stays_on_a_lost_node_in_maintenance_unless_it_is_fenced(
    other_runs: bool, outcome: OutcomeKind
) -> None:
    world = make_storage_world(3)
    world.vm(100, "pve01", SHARED_DISK.format(100))
    world.add("vm:100", "pve01", state="stopped", wanted="stopped", running=False)
    if other_runs:
        world.vm(101, "pve01", SHARED_DISK.format(101), status="running")
        world.add("vm:101", "pve01")
        world.node_affinity("home", "vm:101", "pve01", strict=1)
    world.maintenance("pve01")

    assert predicted_outcomes(what_if(world, lost="pve01"))[100][0] is outcome
