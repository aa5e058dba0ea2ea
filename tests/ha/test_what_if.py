"""What would become of guests: those under HA, those beside it, and the nodes that would take them."""

from __future__ import annotations

import io
from dataclasses import replace
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.ha import rules_command
from pvefleet.ha.forecast import OutcomeKind
from pvefleet.ha.what_if import Scenario, simulate_scenario
from pvefleet.ha.what_if_report import WhatIfReport
from tests.support.operations import count_operations
from tests.support.presented import present
from tests.support.scenarios.ha_what_if import SHARED, Cluster, cluster, facts, fates


def asked(world: Cluster, lost: str = "", drained: str = "", **words: Any) -> WhatIfReport:
    wish = rules_command.parse_rule_options(**words)
    return simulate_scenario(
        facts(world), Scenario(tuple(lost.split()), tuple(drained.split()), "new" if words else "", wish)
    )


def test_a_lost_nodes_guests_are_started_again_and_those_beside_ha_are_not() -> None:
    report = asked(cluster(), lost="pve01")

    assert fates(report) == {
        100: (OutcomeKind.RECOVERED, "pve03"),
        101: (OutcomeKind.RECOVERED, "pve02"),
        102: (OutcomeKind.LEFT, None),
        103: (OutcomeKind.STAYS, "pve02"),
    }
    assert next(one.why for one in report.guests if one.vmid == 102) == "fail over with fab guest.failover pve01"
    assert report.exit_code is ExitCode.OK
    assert "ignores memory" in report.estimate[1]


def test_from_a_drained_node_they_move_and_those_beside_ha_stay() -> None:
    report = asked(cluster(), drained="pve01")

    assert fates(report)[100] == (OutcomeKind.MOVES, "pve03")
    assert fates(report)[102] == (OutcomeKind.LEFT, "pve01")


def test_a_rule_moves_those_that_it_is_about() -> None:
    report = asked(cluster(), guests="100", prefer="pve02")

    assert report.rule == "run vm:100 preferably on pve02"
    assert {vmid for vmid, (fate, _) in fates(report).items() if fate is OutcomeKind.MOVES} == {100}


def test_a_rule_that_would_not_be_followed_is_critical() -> None:
    world = cluster()
    world.node_affinity("pin", "vm:100", "pve01:2,pve02:1")

    report = asked(world, guests="100,101", together=True)

    assert ([one.code for one in report.findings], report.exit_code) == (["HAV-E-0036"], ExitCode.CRITICAL)


@pytest.mark.parametrize(
    ("disk", "why"),
    [
        ("hostpci0: 0000:01:00.0\n", "hostpci0 is a passed-through host device"),
        ("scsi1: local-zfs:vm-100-disk-1,size=4G\n", "pve03 has no replica of the guest's disks"),
    ],
)
def test_what_a_guest_needs_of_its_own_node_keeps_it_down(disk: str, why: str) -> None:
    world = cluster()
    world.vm(100, "pve01", SHARED.format(100) + disk, status="running")

    report = asked(world, lost="pve01")

    (stuck,) = [one for one in report.guests if one.fate is OutcomeKind.STUCK]
    assert (stuck.vmid, stuck.target, stuck.why) == (100, None, why)
    assert [one.message for one in report.findings] == ["HA would find no suitable node for vm:100"]


def test_a_copy_on_the_node_that_ha_chooses_will_do() -> None:
    world = cluster()
    world.vm(100, "pve01", "scsi1: local-zfs:vm-100-disk-1,size=4G\n", status="running")
    world.job("100-0", "pve03")

    assert fates(asked(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve03")


def test_a_node_that_would_get_more_than_it_has_is_named() -> None:
    world = cluster()
    world.vm(100, "pve01", f"memory: {60 * 1024}\n", status="running")

    report = asked(world, lost="pve01")

    (row,) = [one for one in report.nodes if not one.fits]
    assert (row.name, row.guests_before, row.guests_after) == ("pve03", 0, 1)
    assert [one.code for one in report.findings] == ["HAV-W-0039"]


def test_without_quorum_nothing_is_started() -> None:
    report = asked(cluster(), lost="pve01 pve02")

    assert {one.fate for one in report.guests if one.under_ha} == {OutcomeKind.STUCK}
    assert ([one.code for one in report.findings], report.exit_code) == (["HAV-E-0040"], ExitCode.CRITICAL)


def test_without_quorum_now_no_node_is_drained() -> None:
    world = cluster()
    world.kill("pve02")
    world.kill("pve03")

    assert "the cluster is not quorate" in [one.message for one in asked(world, drained="pve01").findings]


def test_where_ha_was_not_read_nothing_is_foretold() -> None:
    world = cluster()
    for node in world.nodes.values():
        node.overrides["ha-files"] = (3, "", "cannot be read")

    with pytest.raises(Refused, match="could not be read"):
        asked(world, lost="pve01")


@pytest.mark.parametrize(
    ("scheduling", "said"),
    [("static", "compares the configured memory and CPUs"), ("dynamic", "which cannot be predicted")],
)
def test_how_nodes_are_compared_is_said(scheduling: str, said: str) -> None:
    world = cluster()
    world.ha.datacenter = f"crs: ha={scheduling}\n"

    assert said in asked(world, lost="pve01").estimate[1]


def test_by_memory_a_guest_goes_where_there_is_more_of_it() -> None:
    world = cluster()
    for vmid in (200, 201, 202):
        world.vm(vmid, "pve02", "memory: 512\n", status="running")
    world.vm(203, "pve03", "memory: 32768\n", status="running")

    assert fates(asked(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve03")
    world.ha.datacenter = "crs: ha=static\n"
    assert fates(asked(world, lost="pve01"))[100] == (OutcomeKind.RECOVERED, "pve02")


def test_a_node_that_there_is_not() -> None:
    with pytest.raises(UsageError, match="the cluster has no node pve09"):
        asked(cluster(), lost="pve09")


def test_its_text_fits_and_tells_the_others_in_a_line() -> None:
    out = io.StringIO()

    present(asked(cluster(), lost="pve01"), out=out, width=80)

    lines = out.getvalue().splitlines()
    assert max(map(len, lines)) <= 80
    assert "1 other HA resource would not move." in lines
    assert any(line.split() == ["vm:100", "vm100", "pve01", "pve03", "recovered", "by", "HA"] for line in lines)
    assert "fab guest.failover pve01" in " ".join(out.getvalue().split()), "a long outcome is wrapped, not cut"


def test_the_forecast_grows_linearly_with_the_guests() -> None:
    def operations(guests: int) -> int:
        world = Cluster(4)
        names = list(world.nodes)
        for vmid in range(1000, 1000 + guests):
            world.vm(vmid, names[vmid % 4], SHARED.format(vmid), status="running")
            world.add(f"vm:{vmid}", names[vmid % 4])
            if vmid % 10 == 0:
                world.resource_affinity(f"apart{vmid}", "negative", f"vm:{vmid},vm:{vmid + 1}")
        seen, supposed = facts(world), Scenario(lost=("pve02",))
        assert (
            sum(guest.fate is OutcomeKind.RECOVERED for guest in simulate_scenario(seen, supposed).guests)
            == guests // 4
        )
        return count_operations(lambda: simulate_scenario(replace(seen), supposed))

    assert operations(400) <= 12 * operations(40)


@pytest.mark.parametrize(("other_runs", "fate"), [(False, OutcomeKind.LEFT), (True, OutcomeKind.RECOVERED)])
def test_a_stopped_guest_stays_on_a_lost_node_in_maintenance_unless_it_is_fenced(
    other_runs: bool, fate: OutcomeKind
) -> None:
    world = Cluster(3)
    world.vm(100, "pve01", SHARED.format(100))
    world.add("vm:100", "pve01", state="stopped", wanted="stopped", running=False)
    if other_runs:
        world.vm(101, "pve01", SHARED.format(101), status="running")
        world.add("vm:101", "pve01")
        world.node_affinity("home", "vm:101", "pve01", strict=1)
    world.maintenance("pve01")

    assert fates(asked(world, lost="pve01"))[100][0] is fate
