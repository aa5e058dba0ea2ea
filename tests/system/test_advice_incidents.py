"""Faults that operators meet in practice, created on the lab. The printed advice must repair each of them."""

from __future__ import annotations

import pytest

from lab.spec import QNETD
from tests.advice.lab_cluster import STANDALONE, THREE_NODES, WITH_HA, WITH_QDEVICE, Labs
from tests.support.labs import mark_lab_for_replacement

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

UNITS = "/etc/systemd/system"
# The lab's pmxcfs uses libfuse 3. The real one uses libfuse 2, which refuses a mount point that is not empty.
REFUSE_USED_MOUNT_POINT = """\
#!/bin/sh
[ -n "$(ls -A /etc/pve)" ] || exit 0
echo "fuse: mountpoint is not empty" >&2
echo "[main] crit: fuse_mount error: File exists" >&2
exit 255
"""
RESTORE_ETC = """\
cp -a /etc/pve /root/backup && systemctl stop pve-cluster && cp -a /root/backup/. /etc/pve && rm -r /root/backup
"""
REPLICATED_VM = """\
set -e
zfs create -V 30G rpool/data/vm-120-disk-0
qm create 120 --scsi0 local-zfs:vm-120-disk-0,size=30G
pvesr create-local-job 120-0 pve01
pvesr create-local-job 120-1 pve03
"""
LARGE_VM = "zfs create -V 68G rpool/data/vm-130-disk-0 && qm create 130 --scsi0 local-zfs:vm-130-disk-0,size=68G"


def run_before_start(command: str) -> str:
    """Return a drop-in for a systemd service."""
    return f"[Service]\nExecStartPre={command}\n"


@pytest.fixture
def labs(tmp_path_factory: pytest.TempPathFactory) -> Labs:
    return Labs(tmp_path_factory)


def test_following_the_advice_restores_quorum_on_a_node_where_corosync_was_disabled(labs: Labs) -> None:
    """A setup script for standalone hosts has disabled the cluster services."""
    cluster = labs.healthy(THREE_NODES)
    cluster.shell("pve02", "systemctl disable --now pve-ha-lrm pve-ha-crm corosync")

    cluster.follow_advice()

    cluster.lab.wait_quorate()
    cluster.shell("pve02", "systemctl enable --now pve-ha-lrm pve-ha-crm corosync")


def test_following_the_advice_restores_quorum_on_a_node_where_corosync_failed_to_start_at_boot(labs: Labs) -> None:
    """A failing start stands in for a network that comes up too late."""
    cluster = labs.healthy(THREE_NODES)
    drop_in = f"{UNITS}/corosync.service.d/late-network.conf"
    cluster.write("pve03", drop_in, run_before_start("/bin/false"))
    cluster.power_cycle("pve03")
    cluster.wait_for("pve03", "systemctl is-failed corosync && systemctl is-active pve-guests")
    cluster.shell("pve03", f"rm {drop_in} && systemctl daemon-reload")

    cluster.follow_advice()

    cluster.lab.wait_quorate()


def test_following_the_advice_cleans_up_a_snapshot_deletion_that_failed_with_a_storage_error(labs: Labs) -> None:
    """A ZFS hold stands in for the storage error."""
    cluster = labs.healthy(THREE_NODES)
    snapshot = "rpool/data/vm-103-disk-0@transfer"
    cluster.shell("pve01", f"qm snapshot 103 transfer && zfs hold fault {snapshot}")
    cluster.shell("pve01", f"! qm delsnapshot 103 transfer && zfs release fault {snapshot}")

    cluster.follow_advice()


def test_following_the_advice_restarts_a_vm_whose_node_lost_power_during_a_live_migration(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    mark_lab_for_replacement()
    cluster.write("pve01", "/etc/pvelab/durations.json", '{"zfs-send": 60}')
    cluster.shell("pve01", "systemd-run --collect qm migrate 103 pve02 --online --with-local-disks")
    cluster.wait_for("pve01", "qm config 103 | grep 'lock: migrate' && pgrep -f 'zfs.*[s]end'")
    cluster.shell("pve01", "rm /etc/pvelab/durations.json")
    cluster.power_cycle("pve01")
    cluster.wait_for_startall("pve01")

    cluster.follow_advice()


def test_following_the_advice_frees_a_full_zfs_pool_by_deleting_one_of_a_guests_two_replicas(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    mark_lab_for_replacement()
    cluster.shell("pve02", REPLICATED_VM)
    cluster.record_healthy_state()
    cluster.shell("pve03", LARGE_VM)

    def remove_replica() -> None:
        deletion = cluster.operator.fab(
            "replication.delete", "120-1", "--yes", "--confirm", "delete the replica of 120-1"
        )
        assert deletion.exit == 0, deletion.out
        cluster.wait_for("pve03", "! zfs list rpool/data/vm-120-disk-0")

    cluster.follow_advice(prose_actions={"keep a replica on pve03:[^.]*120-1": remove_replica})

    cluster.shell("pve01", "zfs list rpool/data/vm-120-disk-0")


def test_following_the_advice_starts_a_container_whose_hookscript_failed_at_boot(labs: Labs) -> None:
    cluster = labs.healthy(THREE_NODES)
    script = "/var/lib/vz/snippets/check-mounts"
    cluster.write("pve03", script, "#!/bin/sh\necho 'the share is not mounted'\nexit 1\n", "755")
    cluster.shell("pve03", "pct set 102 --hookscript local:snippets/check-mounts")
    cluster.power_cycle("pve03")
    cluster.wait_for_startall("pve03")

    def repair_script() -> None:
        cluster.write("pve03", script, "#!/bin/sh\n", "755")

    cluster.follow_advice(manual_actions={"that the error names": repair_script})

    cluster.shell("pve03", "pct set 102 --delete hookscript")


def test_following_the_advice_ends_ha_maintenance_mode_when_all_nodes_were_left_in_it(labs: Labs) -> None:
    cluster = labs.healthy(WITH_HA)
    mark_lab_for_replacement()
    for node in cluster.lab.names:
        cluster.shell(node, f"ha-manager crm-command node-maintenance enable {node}")
        cluster.wait_for(node, f"ha-manager status | grep 'lrm {node} (maintenance mode'")

    cluster.follow_advice(conditions=["maintenance is finished"])

    cluster.wait_for("pve01", "! ha-manager status | grep 'maintenance mode'")


def test_following_the_advice_restores_the_qdevice_vote_after_qnetd_lost_its_certificate_database(labs: Labs) -> None:
    """The QDevice was in use before it lost the database."""
    cluster = labs.healthy(WITH_QDEVICE)
    mark_lab_for_replacement()
    cluster.shell(QNETD, "rm -r /etc/corosync/qnetd/nssdb; systemctl restart corosync-qnetd; true")
    cluster.wait_for("pve01", "corosync-qdevice-tool -s | grep 'State:.*Connect failed'")

    cluster.follow_advice(
        conditions=["service does not start", "NSS database", "you removed the QDevice"],
        placeholders={"IP": cluster.lab.spec.qnetd.address(0)},
    )

    cluster.wait_for("pve01", "corosync-quorumtool -s | grep 'Total votes: *3'")


def test_following_the_advice_starts_the_guests_whose_zfs_pool_was_unavailable_at_boot(labs: Labs) -> None:
    cluster = labs.healthy(STANDALONE)
    drop_in = f"{UNITS}/pve-guests.service.d/late-pool.conf"
    cluster.write("pve01", drop_in, run_before_start("/usr/sbin/zpool export rpool"))
    cluster.power_cycle("pve01")
    cluster.wait_for_startall("pve01")
    cluster.shell("pve01", f"rm {drop_in} && zpool import rpool")

    cluster.follow_advice()


def test_following_the_advice_starts_pmxcfs_after_a_restore_left_files_in_its_mount_point(labs: Labs) -> None:
    """A backup of /etc/pve was copied back while pmxcfs was stopped."""
    cluster = labs.healthy(STANDALONE)
    mark_lab_for_replacement()
    cluster.write("pve01", "/root/libfuse2", REFUSE_USED_MOUNT_POINT, "755")
    cluster.write("pve01", f"{UNITS}/pve-cluster.service.d/libfuse2.conf", run_before_start("/root/libfuse2"))
    cluster.shell("pve01", RESTORE_ETC)
    cluster.power_cycle("pve01")
    cluster.wait_for("pve01", "systemctl is-failed pve-cluster")

    cluster.follow_advice()
