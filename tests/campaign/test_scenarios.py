"""Fixed scenarios with guests that write records. Each runs on the emulation and on real ZFS."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

import fabfile
from lab.scenes import shell
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.features.runbooks.lab_command import open_lab
from pvefleet.transport.environment import Environment
from tests.campaign.cluster import RECEIVERS, Cluster, log, new_cluster
from tests.campaign.history import HOME, PARTNER, THIRD, Guest, History
from tests.campaign.play import Play
from tests.campaign.recovery import REFUSED, Recovery
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal
from tests.support.variants import Variant
from tests.support.waiting import wait_for_script, wait_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]

VM = Guest(200, container=False, disks=1, thick=True, ha=False, replicas=(PARTNER,))
CT = Guest(201, container=True, disks=2, thick=False, ha=False, replicas=(PARTNER,))
HA_RECOVERY_SECONDS = 50
"""The time from the watchdog reset of an isolated node until HA may recover its guests."""
SUSPEND = "dmsetup wipe_table disk0; zfs set lab:write=1 rpool >/dev/null 2>&1 &"
REPAIR = "dmsetup load disk0 /run/disk0.table && dmsetup resume disk0"


@pytest.fixture(params=["emulated", pytest.param("real", marks=pytest.mark.zfs)])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with new_cluster(tmp_path, zfs=request.param == "real", ha=True) as started:
        yield started


def recovery_of(cluster: Cluster, *guests: Guest) -> Recovery:
    cluster.create(guests)
    cluster.wait_for_writes(guests)
    return Recovery(cluster, guests)


def test_following_the_advice_keeps_a_pending_zfs_receive_from_rolling_back_guests_that_ha_recovered(
    cluster: Cluster,
) -> None:
    protected = (replace(VM, ha=True), replace(CT, ha=True))
    control = replace(VM, vmid=202, ha=True, replicas=(THIRD,))
    second_control = replace(VM, vmid=203, ha=True)
    recovery = recovery_of(cluster, *protected, control, second_control)
    cluster.stall_replication(recovery.guests)
    cluster.cut_power(HOME)
    recovery.wait_for_ha(HOME)
    cluster.wait_for_writes(recovery.guests)
    written = cluster.writes()
    snapshots = " ".join(f"{guest.datasets[0]}@recovered" for guest in (*protected, second_control))
    shell(cluster.lab, PARTNER, f"zfs snapshot {snapshots}")

    shell(cluster.lab, THIRD, "pkill -KILL -f '/[z]fs recv'")
    wait_for_script(cluster.lab, THIRD, "! pgrep -x pvesm")
    shell(cluster.lab, PARTNER, "pkill -KILL -f '/[p]vesm import .*vm-203-'")
    wait_for_script(cluster.lab, PARTNER, f"! {RECEIVERS} | grep vm-203-")
    recovery.follow_status()
    cluster.expire_dead_connections()

    lost = written.difference(*map(cluster.live_records, recovery.guests))
    assert {record.vmid for record in lost} == {control.vmid}, "ending only the receiver rolls the guest back"
    kept = shell(cluster.lab, PARTNER, "zfs list -H -o name -t snapshot | grep @recovered").split()
    assert set(kept) == set(snapshots.split()[:2]), "ending the import first destroys newer snapshots"


def test_arming_ha_with_a_rule_that_prefers_the_returned_node_keeps_its_unreplicated_data(cluster: Cluster) -> None:
    guest = replace(VM, ha=True)
    recovery = recovery_of(cluster, guest)
    recovery.require("ha.set-rule", "replicas-200", "--prefer", f"{HOME},{PARTNER}", "--yes")
    recovery.require("ha.disarm", "--ignore", "--yes")
    cluster.wait_for_writes((guest,))
    cluster.cut_power(HOME)
    recovery.require(*recovery.plan_failover(HOME))
    recovery.start_guests()
    cluster.lab.start(HOME)
    cluster.lab.settle(seconds=300)
    assert cluster.writes() - cluster.live_records(guest), "no record exists only on the returned node"

    recovery.require("ha.arm", "--yes")

    wait_for_script(cluster.lab, PARTNER, f"ha-manager status | grep -F 'vm:200 ({PARTNER}, started)'", 120)
    recovery.require_refusal("FOV-W-0020", "ha.set", "200", "--failback", "yes", "--plan")
    (data,) = (found for found in recovery.attempt("cluster.status")[1]["findings"] if found["code"] == "FOV-W-0020")
    assert cluster.owner(guest) == PARTNER
    recovery.require(*data["commands"][-1].split()[1:], "--yes")
    recovery.require("ha.set", "200", "--failback", "yes", "--yes")
    wait_for_script(cluster.lab, HOME, f"ha-manager status | grep -F 'vm:200 ({HOME}, started)'", 600)
    cluster.wait_for_writes((guest,))
    assert list(recovery.violations()) == []


def test_crash_test_counts_writes_lost_after_ha_recovery_separately_if_pvefleet_had_not_yet_run(
    cluster: Cluster,
) -> None:
    guest = replace(VM, ha=True)
    play = Play(History(0, (guest,), "replication", HOME, guest, 0.5, "before the operator"), cluster)

    play.run()

    assert play.destroyed_by_ha
    assert list(play.recovery.violations(play.destroyed_by_ha)) == []
    assert [violation.split()[:2] for violation in play.recovery.violations()] == [["vm-200-disk-0", "lost"]]


def test_sshd_client_alive_setting_ends_the_import_from_a_dead_node_before_ha_could_recover_the_guest(
    cluster: Cluster,
) -> None:
    settings = "ClientAliveInterval 5\nClientAliveCountMax 2\n"
    shell(cluster.lab, PARTNER, "cat >/etc/ssh/sshd_config.d/alive.conf && systemctl reload ssh", stdin=settings)
    recovery = recovery_of(cluster, VM, replace(VM, vmid=202, replicas=(THIRD,)))
    cluster.stall_replication(recovery.guests)
    time.sleep(50)
    assert shell(cluster.lab, PARTNER, RECEIVERS), "a sender that is only slow keeps its connection"

    cluster.cut_power(HOME)

    wait_for_script(cluster.lab, PARTNER, "! pgrep -x pvesm", HA_RECOVERY_SECONDS)
    log(f"the import ended after {time.time() - cluster.failed_at[HOME]:.0f} s")
    assert shell(cluster.lab, THIRD, RECEIVERS), "without the setting, the import is still pending"


@pytest.mark.parametrize("way", RECOVERY_METHODS)
def test_lost_node_runbook_preserves_all_acknowledged_writes_despite_pending_zfs_receives(
    cluster: Cluster, way: str
) -> None:
    recovery = recovery_of(cluster, VM, replace(CT, ha=True))

    def expire_when_the_node_returns() -> None:
        wait_until(lambda: HOME in cluster.running, 600)
        cluster.expire_dead_connections()

    class DuringReplication(Rehearsal):
        def inject_runbook_fault(self):
            cluster.stall_replication(recovery.guests)
            fault = super().inject_runbook_fault()
            cluster.note_power_loss(HOME)
            expiries.append(pool.submit(expire_when_the_node_returns))
            return fault

    expiries, pool = [], ThreadPoolExecutor()
    with open_lab(cluster.lab.state.path, Environment(dict(os.environ), False), ChildCommands(fabfile.ns)) as tool:
        DuringReplication("lost-node", cluster.lab, tool, Variant(settings=(f"node={HOME}", "start=onboot"))).run(way)
    expiries[0].result()
    cluster.wait_for_writes(recovery.guests)
    recovery.replicate()

    assert [cluster.owner(guest) for guest in recovery.guests] == [HOME, HOME]
    assert list(recovery.violations()) == []


def test_snapshot_rollback_restores_the_guest_data_and_is_refused_while_a_newer_zfs_bookmark_exists(
    cluster: Cluster,
) -> None:
    recovery = recovery_of(cluster, VM, CT)
    before = cluster.writes()
    recovery.require("snapshot.create", "200,201", "good", "--yes")
    taken = time.time()
    cluster.wait_for_writes(recovery.guests)
    recovery.replicate()
    after = {record for record in cluster.writes() if record.time > taken}
    newest = shell(cluster.lab, HOME, f"zfs list -H -o name -t snapshot {CT.datasets[0]}").split()[-1]
    shell(cluster.lab, HOME, f"zfs bookmark {newest} {CT.datasets[0]}#mark")
    assert recovery.attempt("snapshot.rollback", "201", "good", "--plan")[0] == REFUSED
    shell(cluster.lab, HOME, f"zfs destroy {CT.datasets[0]}#mark")

    for guest in recovery.guests:
        rollback = ("snapshot.rollback", str(guest.vmid), "good")
        recovery.require(*rollback, "--confirm", recovery.require(*rollback, "--plan")["confirmation"])
    recovery.start_guests()
    recovery.replicate()

    live = cluster.live_records(VM) | cluster.live_records(CT)
    assert (before - live, after & live) == (set(), set())


def test_salvage_replication_enable_and_failback_are_refused_while_the_zfs_pool_is_suspended(cluster: Cluster) -> None:
    lab, recovery = cluster.lab, recovery_of(cluster, VM)
    cluster.cut_power(HOME)
    recovery.wait_for_ha(HOME)
    recovery.fail_over(HOME)
    recovery.bring_back(HOME)
    shell(lab, HOME, f"storage-vm sh -c '{SUSPEND}'" if lab.spec.zfs else "touch /var/lib/pvelab/zfs/suspended")
    wait_for_script(lab, HOME, 'names=$(timeout 10 zfs list -H -o name) && [ -z "$names" ]')

    for argv in (("guest.salvage", HOME), ("replication.enable", "200-0"), ("guest.failback", HOME)):
        assert recovery.attempt(*argv, "--yes")[0] == REFUSED

    shell(lab, HOME, f"storage-vm sh -c '{REPAIR}'; zpool clear rpool" if lab.spec.zfs else "zpool clear rpool")
    recovery.require("guest.salvage", HOME, "--yes")
    recovery.fail_back()
    assert list(recovery.violations()) == []


@pytest.mark.parametrize("cluster", ["emulated"], indirect=True)
def test_following_the_advice_unblocks_ha_after_a_node_fails_at_the_end_of_a_migration(cluster: Cluster) -> None:
    recovery = recovery_of(cluster, replace(VM, ha=True), replace(CT, ha=True))
    cluster.cut_power(HOME)
    # The migration has moved the configuration, but has neither removed its lock nor reported its result.
    wait_for_script(cluster.lab, PARTNER, f"mv /etc/pve/nodes/{HOME}/lxc/{CT.vmid}.conf /etc/pve/lxc/")
    shell(cluster.lab, PARTNER, f"echo 'lock: migrate' >>/etc/pve/lxc/{CT.vmid}.conf")

    recovery.wait_for_ha(HOME)

    cluster.wait_for_writes(recovery.guests)
    assert [cluster.owner(guest) for guest in recovery.guests] == [PARTNER, PARTNER]
