"""Test the job that an emergency shutdown runs on each node."""

from __future__ import annotations

import json
import shutil
import signal
from math import inf
from pathlib import Path

import pytest

from pvefleet.engine import guard
from pvefleet.engine.journal import read_entries, run_state
from pvefleet.facts.storage.ceph import NOOUT_KEY
from pvefleet.features.cluster_power.emergency import guest_stopper, job, job_state
from pvefleet.features.cluster_power.emergency.order import WATCHDOG_SECONDS
from pvefleet.features.cluster_power.emergency.record import FORMAT, GuestOutcome, NewerFormat, NodeRecord, read_records
from pvefleet.features.cluster_power.emergency.restore import as_shutdown_premise
from pvefleet.features.guests.startup import DEFAULT_SHUTDOWN_TIMEOUT
from tests.support.emergency_nodes import RUN, FakeGuest, Site


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def test_emergency_job_stops_guests_in_reverse_startup_order_across_nodes(site: Site) -> None:
    database, web = FakeGuest(config={"startup": "order=1"}), FakeGuest(20, config={"startup": "order=2"})
    site.add("pve01", {100: database})
    site.add("pve02", {101: web})
    site.shut_down(300)

    assert web.stops_at <= database.asked_at < web.stops_at + 5
    assert [guest.vmid for guest in as_shutdown_premise("lab", [*site.records().values()]).guests] == [100, 101]
    assert run_state(read_entries("\n".join(site.records()["pve01"].entries))) == "done"


def test_emergency_job_forces_off_an_unresponsive_guest_in_time_for_the_next_guest(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(config={"startup": "order=1"}), 101: FakeGuest(inf)})
    site.shut_down(60)

    record = site.records()["pve01"]
    assert [guest.outcome for guest in record.guests] == [GuestOutcome.SHUT_DOWN, GuestOutcome.FORCED]
    assert "forced off: VM 101" in record.notes
    assert node.off_at <= 60


def test_emergency_job_aborts_a_backup_and_does_not_record_its_vm_as_running(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(state="prelaunch")})
    node.write("/proc/100/cmdline", "/usr/bin/kvm\0-id\000100\0-S\0")
    node.tasks = [("vzdump", 4000), ("vncproxy", 4001)]
    site.shut_down(60)

    assert [pid for pid, _ in node.signals if pid < 0] == [-4000]
    assert as_shutdown_premise("lab", [*site.records().values()]).guests == ()


def test_emergency_job_shuts_down_locked_and_paused_guests_cleanly(site: Site) -> None:
    locked = FakeGuest(type="lxc", config={"lock": "backup"})
    site.add("pve01", {100: FakeGuest(state="paused"), 200: locked})
    site.shut_down(60)

    assert {guest.outcome for guest in site.records()["pve01"].guests} == {GuestOutcome.SHUT_DOWN}
    assert "lock" not in locked.config


def test_emergency_job_disarms_ha_before_it_shuts_down_guests(site: Site) -> None:
    guest, site.resources = FakeGuest(), {100: "started"}
    site.add("pve01", {100: guest}).is_armed = True
    site.shut_down(300)

    assert site.disarmed_at <= guest.asked_at
    assert as_shutdown_premise("lab", [*site.records().values()]).through == "pve01"


def test_emergency_job_stops_the_lrm_if_disarming_ha_does_not_finish(site: Site) -> None:
    site.resources, site.disarm_seconds = {100: "started"}, inf
    node = site.add("pve01", {100: FakeGuest()})
    node.is_armed = True
    site.shut_down(60)

    assert "systemctl stop pve-ha-lrm" in node.commands
    # qm would pass the request to HA, which would store it as the resource's state.
    assert not any(command.startswith("qm shutdown") for command in node.commands)
    assert site.records()["pve01"].guests[0].outcome == GuestOutcome.SHUT_DOWN


@pytest.mark.parametrize("fault", ["no quorum", "hung pmxcfs"])
def test_emergency_job_powers_off_before_the_watchdog_fires_when_pmxcfs_is_unusable(site: Site, fault: str) -> None:
    site.resources, site.quorate = {100: "started"}, fault != "no quorum"
    node = site.add("pve01", {100: FakeGuest(inf)})
    node.is_armed, node.is_hung = True, fault == "hung pmxcfs"
    site.shut_down(600)

    assert node.off_at < WATCHDOG_SECONDS
    assert [command for command in node.commands if not command.startswith(("systemd-run", "mark", "sync"))] == [
        "systemctl poweroff --force --force"
    ]
    assert f"resets it within {WATCHDOG_SECONDS} s" in site.records()["pve01"].notes[0]


@pytest.mark.slow
def test_emergency_job_uses_the_full_deadline_without_quorum_if_no_watchdog_is_armed(site: Site) -> None:
    site.quorate = False
    node = site.add("pve01", {100: FakeGuest(100, config={"lock": "snapshot"})})
    site.shut_down(300)

    assert site.records()["pve01"].guests[0].outcome == GuestOutcome.SHUT_DOWN
    assert site.records()["pve01"].notes == ("still locked: VM 100 (snapshot)",)
    assert "systemctl poweroff" in node.commands


@pytest.mark.parametrize(("enabled", "to_restart"), [("enabled", ("pve01",)), ("disabled", ())])
def test_emergency_job_stops_and_disables_the_lrm_before_pve_9_2(
    site: Site, enabled: str, to_restart: tuple[str, ...]
) -> None:
    guest, site.resources = FakeGuest(), {100: "started"}
    node = site.add("pve01", {100: guest})
    node.is_armed, node.lrm_enabled = True, enabled
    site.shut_down(300, supports_disarm=False)

    assert node.lrm_stopped_at <= guest.asked_at < inf
    assert "systemctl disable pve-ha-lrm pve-ha-crm" in node.commands
    assert not any(command.startswith(("ha-manager", "qm shutdown")) for command in node.commands)
    assert as_shutdown_premise("lab", [*site.records().values()]).services == to_restart


@pytest.mark.parametrize("onboot", ["1", "yes"])
def test_emergency_job_clears_onboot_of_a_stopped_ha_guest_and_records_it(site: Site, onboot: str) -> None:
    guest, site.resources = FakeGuest(config={"onboot": onboot}, stops_at=0), {100: "stopped"}
    site.add("pve01", {100: guest})
    site.shut_down(300)

    assert guest.config["onboot"] == "0"
    assert [kept.vmid for kept in as_shutdown_premise("lab", [*site.records().values()]).kept_off] == [100]


@pytest.mark.slow
def test_emergency_job_keeps_an_idle_node_on_for_quorum_but_does_not_wait_for_a_dead_node(site: Site) -> None:
    idle, guest = site.add("pve01"), FakeGuest(40)
    site.add("pve02", {100: guest})
    site.add("pve03").off_at = 0
    site.hand_over(300, to=("pve01", "pve02"))
    site.run_jobs()

    assert guest.stops_at <= idle.off_at < 60


def test_emergency_job_is_forwarded_to_members_but_not_to_a_node_of_another_cluster(site: Site) -> None:
    member, stranger = site.add("pve02", {100: FakeGuest()}), site.add("pve03", {101: FakeGuest()})
    stranger.write("/etc/corosync/authkey", "another key")
    site.add("pve01")
    site.hand_over(60, to=("pve01",))
    site.run_jobs()

    assert member.off_at <= 60
    assert (stranger.commands, stranger.guests[101].asked_at) == ([], inf)


@pytest.mark.parametrize("file", ["hostname", "random/boot_id"])
def test_node_with_a_different_host_name_or_boot_id_refuses_the_emergency_job(site: Site, file: str) -> None:
    node = site.add("pve01")
    node.write(f"/proc/sys/kernel/{file}", "other")

    assert list(site.hand_over(60)["pve01"]) == ["mismatch"]
    assert (node.commands, node.read(f"{guard.BASE}/lease")) == ([], "")


def test_emergency_job_still_starts_when_systemd_run_fails(site: Site) -> None:
    node = site.add("pve01")
    node.failing = ("systemd-run",)
    site.shut_down(60)

    assert not node.is_on


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), [(600, 50), (60, 600)])
def test_second_emergency_shutdown_joins_the_first_and_the_earlier_deadline_applies(
    site: Site, first: int, second: int
) -> None:
    node = site.add("pve01", {100: FakeGuest(inf)})
    site.add("pve02")
    site.hand_over(first)
    site.run_jobs(until=10)
    replies = site.hand_over(second, to=("pve02",), run="second")
    site.run_jobs()

    assert replies["pve02"]["run"] == RUN
    assert 45 <= node.off_at <= 60
    assert site.records()["pve01"].overridden_run == ""


def test_each_of_two_simultaneous_emergency_shutdowns_records_all_guests(site: Site) -> None:
    site.add("pve01", {100: FakeGuest()})
    site.add("pve02", {101: FakeGuest()})
    site.hand_over(300, to=("pve01",))
    site.hand_over(300, to=("pve02",), run="second")
    site.run_jobs()

    assert site.now < 30
    for run in (RUN, "second"):
        assert [guest.vmid for guest in as_shutdown_premise("lab", [*site.records(run).values()]).guests] == [100, 101]


def test_emergency_job_overrides_the_lease_of_another_run_until_the_next_boot(site: Site) -> None:
    node, lease = site.add("pve01"), f"{guard.BASE}/lease"
    node.write(lease, "other\t3\tops@desk\n")
    site.shut_down(60)

    record = site.records()["pve01"]
    assert (record.overridden_run, record.overridden_epoch) == ("other", "3")
    assert node.read(lease).startswith(f"{RUN}\t1\t")
    assert node.path(f"{guard.BASE}/runs/other/pause").exists()
    shutil.rmtree(node.path("/run"))
    assert node.read(lease) == ""


def test_emergency_job_aborts_a_backup_that_starts_during_the_shutdown_once(site: Site) -> None:
    node = site.add("pve01", {100: FakeGuest(30)})
    site.hand_over(300)
    site.run_jobs(until=10)
    node.tasks = [("vzdump", 4000)]
    site.run_jobs()

    assert node.signals == [(-4000, signal.SIGTERM)]


def test_emergency_job_reports_a_failure_to_set_noout_and_still_powers_off(site: Site) -> None:
    node = site.add("pve01")
    node.write("/var/lib/ceph/osd/ceph-0/whoami", "0")
    node.failing = ("osd set noout",)
    site.shut_down(300)

    assert site.records()["pve01"].notes == ("could not set noout",)
    assert node.off_at < 30


@pytest.mark.slow
@pytest.mark.parametrize(("reaches_peers", "earliest", "latest"), [(True, 40, 60), (False, 95, 100)])
def test_emergency_job_keeps_a_ceph_node_on_until_all_guests_stop_or_the_deadline(
    site: Site, reaches_peers: bool, earliest: float, latest: float
) -> None:
    storage, compute = site.add("pve01"), site.add("pve02", {100: FakeGuest(40)})
    storage.write("/var/lib/ceph/osd/ceph-0/whoami", "0")
    storage.reaches_peers = compute.reaches_peers = reaches_peers
    site.shut_down(100)

    assert earliest <= storage.off_at <= latest
    assert site.records()["pve01"].set_noout


def test_peer_stores_the_emergency_record_of_a_node_with_a_read_only_disk(site: Site) -> None:
    site.add("pve01", {100: FakeGuest()}).is_read_only = True
    site.add("pve02")
    site.shut_down(60)

    assert [guest.vmid for guest in site.records()["pve01"].guests] == [100]


def test_emergency_record_reader_skips_damaged_records_and_refuses_a_newer_format() -> None:
    old, new = NodeRecord("run", "pve01", "boot", 1), NodeRecord("run", "pve01", "boot", 2)
    assert read_records([new.line, old.line, new.line[:20], ""]) == (new,)
    with pytest.raises(NewerFormat):
        read_records([json.dumps({"format": FORMAT + 1})])


def test_emergency_job_uses_the_same_constants_as_the_engine() -> None:
    assert (job_state.BASE, job.CLUSTER_LOCK, job.NOOUT_KEY) == (guard.BASE, guard.CLUSTER_LOCK, NOOUT_KEY)
    assert guest_stopper.DEFAULT_SHUTDOWN_TIMEOUT == DEFAULT_SHUTDOWN_TIMEOUT
