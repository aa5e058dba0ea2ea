"""The printed advice repairs common faults on a lab: three nodes, HA, two nodes, a QDevice and a standalone host."""

from __future__ import annotations

import pytest

from lab import scenes
from tests.advice.lab_cluster import STANDALONE, THREE_NODES, TWO_NODES, WITH_HA, WITH_QDEVICE, Labs

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

DESTROY_REPLICATION_SNAPSHOTS = "zfs list -H -o name -t snapshot rpool/data/subvol-105-disk-0 | xargs -n1 zfs destroy"


@pytest.fixture
def labs(tmp_path_factory: pytest.TempPathFactory) -> Labs:
    return Labs(tmp_path_factory)


def test_following_the_advice_restores_a_corosync_link_whose_cable_was_unplugged(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    cluster.lab.cut("pve02", link=1)
    cluster.wait_for("pve01", "corosync-cfgtool -s | grep disconnected")

    cluster.follow_advice(manual_actions={"cable": lambda: cluster.lab.heal("pve02", link=1)})


def test_following_the_advice_recovers_a_node_with_a_hung_pmxcfs(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    cluster.shell("pve02", "kill -STOP $(cat /run/pve-cluster.pid)")

    cluster.follow_advice(conditions=["CPUs are idle"])


def test_following_the_advice_recreates_a_replica_that_has_no_common_snapshot_with_its_source(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    cluster.shell("pve01", DESTROY_REPLICATION_SNAPSHOTS)
    cluster.shell("pve03", "! pvesr run --id 105-0")

    cluster.follow_advice()

    assert cluster.shell("pve01", "cat /rpool/data/subvol-105-disk-0/marker").strip() == cluster.markers[105, "rootfs"]


def test_following_the_advice_recovers_an_ha_guest_from_the_error_state_caused_by_a_stale_lock(labs: Labs) -> None:
    cluster = labs.healthy(WITH_HA)
    cluster.shell("pve01", "ha-manager set vm:100 --max_relocate 0 && qm set 100 --lock backup")
    cluster.shell("pve01", "kill $(cat /run/qemu-server/100.pid)")
    cluster.wait_for("pve01", "ha-manager status | grep 'vm:100 .*error'")

    cluster.follow_advice(conditions=["start the guest through HA"])


def test_following_the_advice_recovers_a_two_node_cluster_after_one_node_lost_power(labs: Labs) -> None:
    cluster = labs.healthy(TWO_NODES)
    scenes.power_off(cluster.lab, "pve02")

    def power_on() -> None:
        cluster.lab.start("pve02")
        cluster.wait_for_startall("pve02")

    cluster.follow_advice(manual_actions={r"power(ed)? on|bring .* back": power_on})


def test_following_the_advice_reconnects_a_node_whose_qdevice_daemon_was_stopped(labs: Labs) -> None:
    cluster = labs.healthy(WITH_QDEVICE)
    cluster.shell("pve02", "systemctl stop corosync-qdevice")

    cluster.follow_advice()

    cluster.wait_for("pve02", "corosync-qdevice-tool -s | grep 'State:.*Connected'")


def test_following_the_advice_starts_the_guest_of_a_standalone_host_after_a_power_cut_during_a_snapshot(
    labs: Labs,
) -> None:
    cluster = labs.healthy(STANDALONE)
    cluster.write("pve01", "/etc/pvelab/durations.json", '{"vzsnapshot": 60}')
    cluster.shell("pve01", "systemd-run --collect pct snapshot 100 nightly")
    cluster.wait_for("pve01", "pct config 100 | grep 'lock: snapshot' && rm /etc/pvelab/durations.json")
    cluster.power_cycle("pve01")
    cluster.wait_for_startall("pve01")

    cluster.follow_advice(accepted_risks=["SNT-W-0006"])
