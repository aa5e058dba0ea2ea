"""Test how an emergency shutdown stops each guest."""

from __future__ import annotations

import signal
from math import inf
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.features.cluster_power.emergency.record import GuestOutcome
from pvefleet.features.cluster_power.emergency.restore import as_shutdown_premise
from tests.support.emergency_nodes import FakeGuest, Site


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


@pytest.mark.parametrize(
    ("kind", "lock", "method"),
    [("qemu", "", "qm"), ("qemu", "backup", "qm"), ("lxc", "", "pct"), ("lxc", "backup", "lxc-stop")],
)
def test_emergency_job_sends_one_shutdown_request_with_the_native_tool_for_the_guest(
    site: Site, kind: str, lock: str, method: str
) -> None:
    guest = FakeGuest(6, kind, config={"lock": lock} if lock else {})
    node = site.add("pve01", {100: guest})
    site.shut_down(60)

    assert (guest.requests, node.signals) == ([method], [])


def test_emergency_job_limits_concurrent_qm_commands_to_16_to_save_memory(site: Site) -> None:
    node = site.add("pve01", {vmid: FakeGuest() for vmid in range(100, 118)})
    node.latency = 1
    site.shut_down(60)

    assert [guest.requests for guest in node.guests.values()] == [["qm"]] * 16 + [["ACPI"]] * 2


@pytest.mark.parametrize(
    ("enabled", "responds", "method"), [("1", True, "agent"), ("1", False, "ACPI"), ("0", True, "ACPI")]
)
def test_emergency_job_falls_back_to_the_guest_agent_or_acpi_when_qm_fails(
    site: Site, enabled: str, responds: bool, method: str
) -> None:
    guest = FakeGuest(6, config={"agent": enabled}, has_agent=responds, is_frozen=True)
    node = site.add("pve01", {100: guest})
    node.failing, node.latency = ("qm shutdown",), 3
    site.shut_down(60)

    assert (guest.requests, node.signals) == ([method], [])


def test_emergency_job_falls_back_to_acpi_when_pmxcfs_hangs_while_qm_runs(site: Site) -> None:
    guest = FakeGuest()
    node = site.add("pve01", {100: guest})
    node.hanging = ("qm shutdown",)
    site.hand_over(60)
    site.run_jobs(until=5)
    assert guest.requests == []

    node.is_hung = True
    site.run_jobs()

    assert (guest.requests, node.signals) == (["ACPI"], [])


@pytest.mark.parametrize("state", ["inmigrate", "paused"])
def test_emergency_job_shuts_down_an_incoming_vm_and_records_it_as_running(site: Site, state: str) -> None:
    guest = FakeGuest(state=state, is_owned=False)
    site.add("pve01", {100: guest})
    site.hand_over(60)
    site.run_jobs(until=5)
    guest.state, guest.is_owned = "paused", True
    site.run_jobs()

    (record,) = site.records()["pve01"].guests
    assert (record.was_running, record.outcome) == (True, GuestOutcome.SHUT_DOWN)


def test_emergency_job_lets_a_vm_flush_its_disks_between_sigterm_and_sigkill(site: Site) -> None:
    guest = FakeGuest(inf, config={"startup": "down=5"}, fatal_signals=(signal.SIGKILL,))
    node = site.add("pve01", {100: guest})
    site.shut_down(60)

    assert node.signals == [(100, signal.SIGTERM), (100, signal.SIGKILL)]
    assert guest.stops_at == guest.asked_at + 5 + 2


def test_emergency_job_never_forces_a_container_off_with_a_signal(site: Site) -> None:
    """A container's PID is recorded as 0, so the signal would kill the job itself."""
    node = site.add("pve01", {200: FakeGuest(inf, "lxc", config={"startup": "down=5"})})
    node.delays = {"--kill": 4}
    site.shut_down(60)

    assert (node.signals, site.records()["pve01"].notes) == ([], ("forced off: CT 200",))


def test_emergency_job_reports_an_unkillable_vm_and_leaves_it_locked(site: Site) -> None:
    site.add("pve01", {100: FakeGuest(inf, config={"lock": "backup"}, fatal_signals=())})
    site.shut_down(20)

    assert site.records()["pve01"].notes == (
        "still running at the power-off: VM 100",
        "still locked: VM 100 (backup)",
        "powered off without stopping its services, because a guest could not be stopped",
    )


def test_emergency_job_waits_for_qm_unlock_and_keeps_the_lock_of_a_hibernating_vm(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(config={"lock": "backup"}), 101: FakeGuest(config={"lock": "suspending"})})
    node.delays = {"qm unlock": 5}
    site.shut_down(60)

    assert site.records()["pve01"].notes == ("unlocked: VM 100 (backup)", "still locked: VM 101 (suspending)")


def test_emergency_job_clears_onboot_only_for_stopped_ha_guests_that_would_start(site: Site) -> None:
    node = site.add("pve01", {vmid: FakeGuest(config={"onboot": "1"}, stops_at=0) for vmid in range(100, 106)})
    site.resources = dict.fromkeys(range(100, 104), "stopped") | {104: "started"}
    node.guests[100].type = "lxc"
    for vmid, option in {101: {"onboot": "0"}, 102: {"lock": "backup"}, 103: {"template": "1"}}.items():
        node.guests[vmid].config |= option
    site.shut_down(300)

    assert [command for command in node.commands if "--onboot" in command] == ["pct set 100 --onboot 0"]


def test_emergency_job_aborts_a_task_that_has_no_process_group(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    node = site.add("pve01")
    node.tasks, kill = [("qmigrate", 4000)], node.kill
    monkeypatch.setattr(node, "kill", lambda pid, number: pid > 0 and kill(pid, number))
    site.shut_down(60)

    assert (node.signals, site.records()["pve01"].notes) == ([(4000, signal.SIGTERM)], ("aborted a migration",))


@pytest.mark.parametrize("pmxcfs_hangs", [False, True])
def test_emergency_job_never_resumes_a_paused_vm_that_another_node_owns(site: Site, pmxcfs_hangs: bool) -> None:
    """The target of a live migration is paused from the end of the transfer until it owns the configuration."""
    target = FakeGuest(state="paused", is_owned=False)
    node = site.add("pve01", {100: target})
    site.hand_over(20)
    site.run_jobs(until=2)
    node.is_hung = pmxcfs_hangs
    site.run_jobs()

    assert (target.state, node.signals) == ("paused", [(100, signal.SIGTERM)])
    assert pmxcfs_hangs or not site.records()["pve01"].guests[0].was_running


@pytest.mark.parametrize(
    ("options", "state", "is_resumed"),
    [("-incoming\0defer\0-S", "paused", False), ("-incoming\0defer\0-S", "suspended", True), ("-S", "paused", True)],
)
def test_emergency_job_without_pmxcfs_resumes_a_vm_unless_it_may_be_a_migration_target(
    site: Site, options: str, state: str, is_resumed: bool
) -> None:
    guest = FakeGuest(state=state)
    node = site.add("pve01", {100: guest})
    node.write("/proc/100/cmdline", f"/usr/bin/kvm\0{options}\0")
    node.is_hung = True
    site.shut_down(20)

    assert (guest.state == "running", node.signals) == (is_resumed, [] if is_resumed else [(100, signal.SIGTERM)])


def test_emergency_job_terminates_a_vm_even_if_the_deadline_has_passed(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(inf)})
    site.shut_down(0)

    assert node.signals == [(100, signal.SIGTERM)]
    assert node.guests[100].stops_at < node.off_at


@pytest.mark.parametrize("broken", ["running_tasks", "is_upgrading", "remove"])
def test_emergency_job_logs_an_internal_error_and_still_shuts_down_the_guests(
    site: Site, monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    node, log = site.add("pve01", {100: FakeGuest()}), []
    site.add("pve02")
    site.hand_over(60)
    monkeypatch.setattr(node, broken, Mock(side_effect=ValueError))
    monkeypatch.setattr(node, "log", log.append)
    site.run_jobs()

    assert (node.guests[100].requests, node.signals) == (["qm"], [])
    assert "internal error: ValueError()" in log


@pytest.mark.slow
def test_emergency_job_gives_a_guest_without_a_timeout_the_time_later_guests_do_not_need(site: Site) -> None:
    storage, database = FakeGuest(30, config={"startup": "order=1,down=60"}), FakeGuest(400)
    node = site.add("pve01", {100: storage, 101: database})
    site.hand_over(600)
    site.run_jobs(until=390)
    assert storage.requests == []

    site.run_jobs()

    assert [guest.outcome for guest in site.records()["pve01"].guests] == [GuestOutcome.SHUT_DOWN] * 2
    assert node.signals == []


def test_emergency_job_uses_acpi_for_a_vm_whose_guest_agent_is_not_running(site: Site) -> None:
    guest = FakeGuest(6, config={"agent": "1"}, has_agent=False)
    site.add("pve01", {100: guest})
    site.shut_down(60)

    assert guest.requests == ["ACPI"]


@pytest.mark.parametrize("client_seconds", [8, inf])
def test_emergency_job_shuts_a_provider_down_after_the_guests_of_all_nodes(site: Site, client_seconds: float) -> None:
    server, client = FakeGuest(3), FakeGuest(client_seconds, config={"startup": "order=0"})
    site.add("pve01", {150: server})
    site.add("pve02", {100: client})
    site.providers = {"150": (1, ("nas",))}
    site.shut_down(120)

    assert server.asked_at >= client.asked_at + 8
    guests = as_shutdown_premise("lab", list(site.records().values())).guests
    assert [(guest.vmid, guest.provider_level, guest.serves) for guest in guests] == [(100, 0, ()), (150, 1, ("nas",))]
    assert site.records()["pve01"].guests[0].outcome == GuestOutcome.SHUT_DOWN
