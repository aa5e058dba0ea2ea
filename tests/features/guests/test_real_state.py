"""``guest.list`` and ``cluster.status`` show QEMU's state, and report guests that do not work."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.guests.guest import GuestState
from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.in_memory.world import World

CAPTURES = Path(__file__).parents[2] / "fixtures/qemu-10.0/qmp"


def captured(name: str) -> World:
    world = World(3)
    for vmid in (100, 101, 110, 111, 112):
        world.vm(vmid, "pve01", "memory: 64\n", status="running")
    world.vm(113, "pve01", "onboot: 1\n", status="stopped")
    world["pve01"].overrides["machine-states"] = (0, (CAPTURES / name).read_text(), "")
    return world


def test_status_names_the_storage_of_a_paused_or_frozen_vm_and_quotes_a_failed_start() -> None:
    report = status_report(captured("faults.json").facts(*STATUS_SECTIONS))

    assert report.exit_code is ExitCode.CRITICAL
    assert [finding.message for finding in report.findings if finding.code.startswith("GST")] == [
        "VM 110 on pve01 is paused by an I/O error on storage small",
        "the file systems of VM 111 on pve01 were left frozen (disks on storage shared)",
        "onboot VM 113 on pve01 failed to start: bridge 'vmbr9' does not exist",
    ]
    assert {row.vmid: row.detail for row in report.guests if row.state is GuestState.OTHER} == {
        110: "io-error",
        111: "frozen",
    }
    assert report.nodes[0].vms_running == 3


def test_guest_list_reports_only_selected_guests_and_a_paused_vm_still_matches_running() -> None:
    facts = captured("faults.json").guest_facts(MACHINE_STATES)

    report = guest_list(facts, parse("@running,-111"))

    assert [guest.detail for guest in report.guests] == ["running", "running", "io-error", "running"]
    assert [finding.code for finding in report.findings] == ["GST-E-0020"]


def test_an_unresponsive_qemu_is_a_warning_but_a_busy_qmp_socket_is_not() -> None:
    facts = captured("busy-and-wedged.json").guest_facts(MACHINE_STATES)

    wedged, busy = guest_list(facts, parse("100,101")), guest_list(facts, parse("112"))

    assert [(finding.code, finding.affected) for finding in wedged.findings] == [("GST-W-0023", ("100", "101"))]
    assert (busy.exit_code, busy.guests[0].state) == (ExitCode.OK, GuestState.RUNNING)


@pytest.mark.parametrize("case", ["failed", "ignored by HA", "HA", "not onboot", "running", "waiting"])
def test_a_failed_start_is_reported_only_if_nothing_will_start_the_onboot_guest(case: str) -> None:
    world = World(3)
    if "HA" in case:
        world.add("vm:100", "pve01", wanted="ignored" if "ignored" in case else "started")
    world.vm(100, "pve01", status="running" if case == "running" else "stopped")
    start = failed_start(100, "no such volume", onboot="0" if case == "not onboot" else "1")
    startall = "waiting" if case == "waiting" else ""
    world["pve01"].overrides["machine-states"] = machine_states_answer({}, failed_starts=[start], startall=startall)

    codes = [finding.code for finding in status_report(world.facts(*STATUS_SECTIONS)).findings]

    assert ("GST-W-0025" in codes) is (case in ("failed", "ignored by HA"))


@pytest.mark.parametrize("case", ["crashed", "running", "starting", "stopping", "disarmed", "node dead"])
def test_status_warns_about_a_stopped_guest_that_ha_reports_as_started(case: str) -> None:
    world = World(3)
    world.add("vm:100", "pve02", wanted="stopped" if case == "stopping" else "started", running=case != "starting")
    world["pve02"].vms[100] = "running" if case == "running" else "stopped"
    if case == "disarmed":
        world.ha.manager["disarm"] = {"mode": "ignore", "state": "disarmed"}
    if case == "node dead":
        world.kill("pve02")

    report = status_report(world.facts(*STATUS_SECTIONS))

    assert ("GST-W-0026" in [finding.code for finding in report.findings]) is (case == "crashed")
