"""Test how an emergency shutdown waits on slow nodes for HA, the watchdog, the disk and the other nodes."""

from __future__ import annotations

from math import inf
from pathlib import Path
from types import SimpleNamespace

import pytest

from pvefleet.engine.journal import read_entries, run_state
from pvefleet.features.cluster_power.emergency.job import CLUSTER_LOCK
from pvefleet.features.cluster_power.emergency.job_state import BASE
from pvefleet.features.cluster_power.emergency.order import BOOTSTRAP, STATE_DIRECTORY
from pvefleet.features.cluster_power.emergency.record import DisarmMethod, Stage
from tests.support.emergency_nodes import RUN, FakeGuest, FakeHost, Site

DISARM, ARM = "ha-manager crm-command disarm-ha ignore", "ha-manager crm-command arm-ha"
STOP_LRM, KILL_LRM = "systemctl stop pve-ha-lrm", "systemctl kill --signal=KILL pve-ha-lrm"
POWER_OFF, FORCE_OFF = "systemctl poweroff", "systemctl poweroff --force --force"


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path, disarm_seconds=5)


def add_ha_node(site: Site, name: str = "pve01", vmid: int = 100) -> FakeHost:
    site.resources[vmid] = "started"
    node = site.add(name, {vmid: FakeGuest()})
    node.is_armed = True
    return node


def test_emergency_job_keeps_all_nodes_on_until_the_last_watchdog_is_released(site: Site) -> None:
    node, peer = add_ha_node(site), site.add("pve02")
    node.release_lag = 10
    site.shut_down(300)

    assert node.guests[100].stops_at < site.disarmed_at + 10 <= min(node.off_at, peer.off_at)
    assert node.commands[-1] == POWER_OFF


@pytest.mark.parametrize("is_master", [False, True])
def test_emergency_job_kills_a_disarmed_lrm_before_the_power_off_can_rearm_it(site: Site, is_master: bool) -> None:
    node = add_ha_node(site)
    node.delays, node.is_master = {KILL_LRM: 2}, is_master
    site.shut_down(300)

    assert [command for command in node.commands if command.startswith("systemctl")] == [KILL_LRM, POWER_OFF]


def test_emergency_job_does_not_kill_an_lrm_that_holds_the_watchdog(site: Site) -> None:
    node = add_ha_node(site)
    node.release_lag = inf
    site.shut_down(30)

    assert [command for command in node.commands if command.startswith("systemctl")] == [FORCE_OFF]


def test_emergency_job_stops_guests_only_after_the_local_lrm_is_disarmed(site: Site) -> None:
    node = add_ha_node(site)
    node.lrm_lag = 5
    site.shut_down(300)

    assert node.guests[100].asked_at == pytest.approx(site.disarmed_at + 5, abs=1)


def test_emergency_job_stops_waiting_for_the_ha_disarm_when_quorum_is_lost(site: Site) -> None:
    node, site.disarm_seconds = add_ha_node(site), inf
    site.hand_over(300)
    site.run_jobs(until=3)
    site.quorate = False
    site.run_jobs()

    assert node.guests[100].asked_at < 5
    assert not {STOP_LRM, ARM} & set(node.commands)


def test_emergency_job_requests_the_ha_disarm_only_on_the_first_node(site: Site) -> None:
    nodes = add_ha_node(site), add_ha_node(site, "pve02", 101)
    site.shut_down(300)

    assert [[command for command in node.commands if "ha-manager" in command] for node in nodes] == [[DISARM], []]


def test_emergency_job_withdraws_an_unprocessed_ha_disarm_request(site: Site) -> None:
    node, site.disarm_seconds = add_ha_node(site), inf
    node.delays = {ARM: 1.5}
    site.shut_down(30)

    assert [command for command in node.commands if "ha-manager" in command] == [DISARM, ARM]


@pytest.mark.parametrize(("mode", "method"), [("ignore", DisarmMethod.NONE), ("freeze", DisarmMethod.COMMAND)])
def test_emergency_job_records_an_earlier_ha_disarm_for_reversal_only_in_freeze_mode(
    site: Site, mode: str, method: str
) -> None:
    site.disarmed_at, site.disarm_mode, site.resources = 0, mode, {100: "stopped"}
    site.add("pve01", {100: FakeGuest(config={"onboot": "1"}, stops_at=0)})
    site.shut_down(60)

    record = site.records()["pve01"]
    assert (record.disarmed_by, record.kept_off) == (method, ())


def test_emergency_job_does_not_wait_for_an_lrm_that_can_never_stop(site: Site) -> None:
    node = add_ha_node(site)
    node.lrm_lag, node.hanging = inf, (STOP_LRM,)
    site.shut_down(60)

    assert node.ran_at[FORCE_OFF] < node.guests[100].stops_at + 2


def test_emergency_job_before_pve_9_2_waits_for_the_lrm_to_enter_restart_mode_and_to_stop(site: Site) -> None:
    node = add_ha_node(site)
    node.delays, node.is_master = {STOP_LRM: 15}, True
    site.hand_over(300, supports_disarm=False)
    site.run_jobs(until=5)
    node.lrm_mode = "restart"
    site.run_jobs()

    assert 5 <= node.guests[100].asked_at < 7
    assert node.lrm_stopped_at <= node.ran_at[POWER_OFF] < 18
    assert (KILL_LRM in node.commands, site.records()["pve01"].notes) == (False, ())


def test_emergency_job_on_a_slow_node_detects_that_the_lrm_was_already_disabled(site: Site) -> None:
    node = add_ha_node(site)
    node.lrm_enabled, node.latency = "disabled", 1
    site.shut_down(300, supports_disarm=False)

    assert site.records()["pve01"].disarmed_by == DisarmMethod.NONE


@pytest.mark.parametrize("command", [DISARM, STOP_LRM])
def test_emergency_job_records_the_ha_disarm_on_disk_before_it_disarms(site: Site, command: str) -> None:
    node = add_ha_node(site)
    node.latency, node.delays = 0.5, {command: 0}
    site.hand_over(300, supports_disarm=command == DISARM)
    while node.is_on and command not in node.commands:
        site.run_jobs(until=site.now + 0.1)

    assert site.records()["pve01"].disarmed_by


def test_emergency_job_reads_a_slow_etc_pve_before_it_stops_any_guest(site: Site) -> None:
    node = add_ha_node(site)
    node.delays = {"manager_status": 3}
    site.shut_down(300)

    assert site.disarmed_at <= node.guests[100].asked_at < inf


def test_armed_watchdog_does_not_shorten_the_emergency_deadline_of_a_quorate_node(site: Site) -> None:
    add_ha_node(site)
    site.shut_down(300)

    assert site.records()["pve01"].notes == ()


def test_emergency_job_on_a_slow_node_stores_everything_that_cluster_start_needs(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest()})
    node.latency, site.header = 1, "header"
    node.write("/var/lib/ceph/osd/ceph-0/whoami", "0")
    site.shut_down(60)

    record, journal = site.records()["pve01"], node.read(f"{BASE}/runs/{RUN}/journal")
    assert (record.stage, record.osds) == (Stage.POWERING_OFF, (0,))
    assert tuple(filter(None, journal.splitlines())) == record.entries
    assert run_state(read_entries(journal)) == "done"
    assert node.read(f"{BASE}/runs/{RUN}/header") == "header\n"
    assert {"mark", "sync"} <= set(node.commands)
    assert any(f"rmdir {CLUSTER_LOCK}" in command for command in node.commands)


def test_emergency_job_waits_for_a_running_dpkg_before_it_powers_off(site: Site) -> None:
    node = site.add("pve01")
    node.write("/proc/50/comm", "dpkg\n")
    site.hand_over(60)
    site.run_jobs(until=5)
    node.write("/proc/50/comm", "bash\n")
    site.run_jobs()

    assert node.off_at == 5


def test_emergency_job_keeps_a_ceph_node_on_for_a_member_that_never_got_the_job(site: Site) -> None:
    node = site.add("pve01")
    node.write("/var/lib/ceph/osd/ceph-0/whoami", "0")
    node.reaches_peers = False
    site.add("pve02", {100: FakeGuest()})
    site.hand_over(20, to=("pve01",))
    site.run_jobs()

    assert 17 <= node.off_at <= 20
    assert "guests may have been running on pve02" in site.records()["pve01"].notes[0]


def test_emergency_job_keeps_a_ceph_node_on_until_the_deadline_for_an_unkillable_local_vm(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(inf, fatal_signals=())})
    node.write("/var/lib/ceph/osd/ceph-0/whoami", "0")
    site.shut_down(40)

    assert 37 <= node.off_at <= 40


def test_emergency_job_honours_the_startup_order_if_ssh_works_in_one_direction_only(site: Site) -> None:
    database, web = FakeGuest(config={"startup": "1"}), FakeGuest(8, config={"startup": "2"})
    site.add("pve01", {101: web}).reaches_peers = False
    site.add("pve02", {100: database})
    site.shut_down(40)

    assert web.stops_at <= database.asked_at < inf


@pytest.mark.parametrize(("fault", "forced_at"), [("failing", 0), ("ineffective", 18)])
def test_emergency_job_forces_the_power_off_only_if_the_orderly_one_fails_or_times_out(
    site: Site, fault: str, forced_at: int
) -> None:
    node = site.add("pve01")
    setattr(node, fault, (POWER_OFF,))
    site.shut_down(20)

    assert node.ran_at[FORCE_OFF] == forced_at
    assert node.ran_at["poweroff --force --no-sync"] == forced_at + 4


def test_dead_emergency_job_is_replaced_although_its_pid_has_been_reused(site: Site) -> None:
    node = site.add("pve01")
    site.hand_over(60)
    node.write("/proc/7/cmdline", "bash")
    for name in ("records", "inbox/pve02"):
        node.write(f"{STATE_DIRECTORY}/{name}", "stale")

    assert site.hand_over(60, run="second")["pve01"]["run"] == "second"
    assert (node.read(f"{STATE_DIRECTORY}/records"), list(node.path(f"{STATE_DIRECTORY}/inbox").iterdir())) == ("", [])
    assert node.read(f"{STATE_DIRECTORY}/bootstrap.py") == BOOTSTRAP


def test_emergency_job_that_fails_to_start_is_reported_and_releases_the_lease(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = site.add("pve01")
    node.ineffective = ("systemd-run",)
    clock = SimpleNamespace(sleep=lambda _seconds: setattr(site, "now", site.now + 1))
    monkeypatch.setattr("pvefleet.features.cluster_power.emergency.receive_program.time", clock)

    assert list(site.hand_over(60)["pve01"]) == ["error"]
    assert (site.now, node.read(f"{BASE}/lease"), node.read(f"{STATE_DIRECTORY}/bundle")) == (10, "", "")


@pytest.mark.parametrize("failing", [("receive",), ("receive", "inbox")], ids=["hand-over", "all SSH"])
def test_earlier_emergency_deadline_reaches_a_peer_after_a_failed_ssh_attempt(
    site: Site, failing: tuple[str, ...]
) -> None:
    peer, node = site.add("pve01", {100: FakeGuest(inf)}), site.add("pve02")
    site.hand_over(600)
    site.run_jobs(until=2)
    site.hand_over(28, to=("pve02",), run="second")
    node.failing = failing
    site.run_jobs(until=5)
    node.failing = ()
    site.run_jobs()

    assert peer.off_at <= 30


def test_emergency_deadline_that_is_shortened_twice_reaches_a_peer(site: Site) -> None:
    peer = site.add("pve01", {100: FakeGuest(inf)})
    site.add("pve02", {101: FakeGuest(inf)})
    for seconds in (600, 300, 26):
        site.hand_over(seconds, to=("pve02",))
        site.run_jobs(until=site.now + 2)

    assert float(peer.read(f"{STATE_DIRECTORY}/deadline")) <= 30


def test_emergency_job_honours_the_startup_order_of_a_member_that_gets_the_job_late(site: Site) -> None:
    database, web = FakeGuest(config={"startup": "1"}), FakeGuest(config={"startup": "2"})
    site.add("pve01", {100: database})
    site.add("pve02", {101: web})
    site.hand_over(60, to=("pve01",))
    site.run_jobs()

    assert web.stops_at <= database.asked_at < inf


def test_final_emergency_record_reaches_a_peer_over_a_slow_link(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    node, peer = site.add("pve01", {100: FakeGuest()}), site.add("pve02")
    peer.reaches_peers, peer.ineffective = False, (POWER_OFF,)
    # Only SSH is slow, so the node's own disk does not delay the power-off.
    monkeypatch.setattr(node, "background", lambda work: node.schedule(work, 1 if work.__name__ == "send" else 0))
    node.is_read_only = True
    site.shut_down(30)

    assert site.records()["pve01"].stage == Stage.POWERING_OFF
