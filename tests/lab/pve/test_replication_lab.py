"""Test replication and snapshots on lab nodes, with real data that is copied between nodes and can be lost."""

from __future__ import annotations

import re

import pytest

from lab.client import Lab
from tests.lab.pve.captures import Shell
from tests.support.scenarios.lab_pve_replication import (
    DURATIONS,
    SET_TIME_SCALE,
    STATE,
    assert_matches_replication_capture,
    create_vm_on_zfs,
    nodes_without_scheduler,
    read_job_state,
    snapshots,
)

__all__ = ["nodes_without_scheduler"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

TIME_SCALE = 0.05


class TestReplication:
    def test_replication_run_copies_disk_contents_and_snapshots_to_the_target(
        self, nodes_without_scheduler: Shell
    ) -> None:
        disk = create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", f"echo first > {disk} && qm snapshot 103 one")
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", "pvesr run --id 103-0")
        nodes_without_scheduler.out("pve01", f"echo second > {disk} && pvesr run --id 103-0")

        assert nodes_without_scheduler.out("pve02", f"cat {disk}") == "second\n"
        fields = read_job_state(nodes_without_scheduler, "pve01", 103, "pve02")
        own = f"__replicate_103-0_{fields['last_sync']}__"
        assert (
            snapshots(nodes_without_scheduler, "pve02", 103)
            == snapshots(nodes_without_scheduler, "pve01", 103)
            == ["one", own]
        )
        guid = "zfs get -Hp -o value guid rpool/data/vm-103-disk-0@one"
        assert nodes_without_scheduler.out("pve01", guid) == nodes_without_scheduler.out("pve02", guid)
        assert fields["fail_count"] == 0
        log = nodes_without_scheduler.out("pve01", "cat /var/log/pve/replicate/103-0").splitlines()
        assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d 103-0: start replication job", log[0])
        assert log[-1].endswith("end replication job")

    def test_replication_run_succeeds_directly_after_the_previous_run(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 103-0 pve02")

        runs = "for run in $(seq 6); do pvesr run --id 103-0 || exit; done"

        assert nodes_without_scheduler.run("pve01", runs) == (0, "", "")

    def test_pvescheduler_runs_a_replication_job_that_is_due(self, nodes_without_scheduler: Shell) -> None:
        disk = create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", f"echo scheduled > {disk}; pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", "systemctl start pvescheduler")
        nodes_without_scheduler.until("pve02", f"grep scheduled {disk}", seconds=60)

    def test_emulated_pvesr_subcommands_match_their_captures(self, nodes_without_scheduler: Shell) -> None:
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/list-empty")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/status-empty")
        nodes_without_scheduler.out(
            "pve01", "qm create 100 --memory 64 --scsi0 local:1,format=qcow2; qm create 102 --memory 64"
        )
        create_vm_on_zfs(nodes_without_scheduler, 103)
        for case in ("missing-guest", "dirstorage", "nodisk", "bad-id", "zfs", "zfs-second-target"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"pvesr/create-{case}")
        for case in ("create-self", "create-unknown-target", "delete-missing", "disable-missing", "read-missing"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"pvesr/{case}")
        for case in ("read", "status-new", "schedule-now", "schedule-now-other-node", "disable"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"pvesr/{case}")
        assert_matches_replication_capture(nodes_without_scheduler, "pve02", "pvesr/status-from-pve2")
        nodes_without_scheduler.out("pve01", "pvesr update 103-0 --schedule '*/5' --rate 50 --comment neu")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/list-after-disable")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/enable")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/config-file")

    def test_moving_a_guest_config_reverses_replication_and_overwrites_the_old_source(
        self, nodes_without_scheduler: Shell
    ) -> None:
        disk = create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", "pvesr run --id 103-0")
        nodes_without_scheduler.out("pve01", f"echo lost > {disk}")
        move = "mv -n /etc/pve/nodes/pve01/qemu-server/103.conf /etc/pve/nodes/pve02/qemu-server/103.conf"
        nodes_without_scheduler.out("pve02", f"pvesr disable 103-0 && {move}")
        assert "target pve02" in nodes_without_scheduler.out("pve02", "cat /etc/pve/replication.cfg")

        shown = nodes_without_scheduler.out("pve02", "pvesr status").splitlines()[1].split()

        assert shown == ["103-0", "No", "local/pve01", "-", "pending", "-", "0", "OK"]
        assert nodes_without_scheduler.out("pve02", f"cat {STATE}") == "{}"
        nodes_without_scheduler.out("pve02", f"echo survivor > {disk} && pvesr enable 103-0 && pvesr run --id 103-0")
        assert nodes_without_scheduler.out("pve01", f"cat {disk}") == "survivor\n"
        nodes_without_scheduler.out("pve01", "pvesr status")
        assert nodes_without_scheduler.out("pve01", f"cat {STATE}") == "{}"

    def test_replication_target_killed_while_receiving_keeps_its_previous_replica(
        self, nodes_without_scheduler: Shell
    ) -> None:
        disk = create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", f"echo before > {disk}; pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", "pvesr run --id 103-0")
        before = snapshots(nodes_without_scheduler, "pve02", 103)
        nodes_without_scheduler.out("pve01", SET_TIME_SCALE.format(TIME_SCALE))
        nodes_without_scheduler.out("pve01", f"echo after > {disk}; echo '{{\"zfs-send\": 5}}' > {DURATIONS}")
        nodes_without_scheduler.out("pve01", "setsid -f pvesr run --id 103-0 >/dev/null 2>&1 </dev/null")
        nodes_without_scheduler.until("pve01", "grep -q 'incremental sync' /var/log/pve/replicate/103-0")
        nodes_without_scheduler.lab.kill("pve02")

        nodes_without_scheduler.until(
            "pve01", "grep -q 'end replication job with error' /var/log/pve/replicate/103-0", seconds=150
        )

        assert read_job_state(nodes_without_scheduler, "pve01", 103, "pve02")["fail_count"] == 1
        assert snapshots(nodes_without_scheduler, "pve01", 103) == before
        nodes_without_scheduler.lab.start("pve02")
        nodes_without_scheduler.lab.settle()
        assert nodes_without_scheduler.out("pve02", f"cat {disk}") == "before\n"
        assert snapshots(nodes_without_scheduler, "pve02", 103) == before

    def test_replication_to_a_dead_node_times_out_and_logs_the_ssh_error(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", SET_TIME_SCALE.format(TIME_SCALE))
        nodes_without_scheduler.lab.kill("pve02")
        nodes_without_scheduler.until("pve01", '! grep -q \'"pve02".*"online": 1\' /etc/pve/.members')

        code, _, err = nodes_without_scheduler.run("pve01", "pvesr run --id 103-0", timeout=120)

        assert code == 255
        assert "-- pvesr prepare-local-job 103-0 local-zfs:vm-103-disk-0 --last_sync 0' failed: exit code 255" in err
        log_line = nodes_without_scheduler.out("pve01", "grep remote_prepare /var/log/pve/replicate/103-0")
        assert re.search(
            r"\(remote_prepare_local_job\) ssh: connect to host .* port 22: Connection timed out", log_line
        )
        assert (
            float(str(read_job_state(nodes_without_scheduler, "pve01", 103, "pve02")["duration"]))
            > 133 * TIME_SCALE - 1
        )
        # Together with fail_count, the empty NextSync column shows that the target is offline.
        assert nodes_without_scheduler.out("pve01", "pvesr status").splitlines()[1].split()[4] == "-"

    def test_pvesr_delete_removes_the_job_replica_and_snapshots_on_the_next_run(
        self, nodes_without_scheduler: Shell
    ) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 103)
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 103-0 pve02")
        nodes_without_scheduler.out("pve01", "pvesr run --id 103-0")
        assert nodes_without_scheduler.run("pve01", "pvesr delete 103-0 --keep 1 --force 1")[0] == 2
        assert "background task" in nodes_without_scheduler.run("pve01", "pvesr delete 103-0")[2]
        assert "remove_job full" in nodes_without_scheduler.out("pve01", "cat /etc/pve/replication.cfg")
        nodes_without_scheduler.out("pve01", "pvesr run")
        assert nodes_without_scheduler.out("pve01", "cat /etc/pve/replication.cfg") == ""
        assert nodes_without_scheduler.run("pve02", "zfs list rpool/data/vm-103-disk-0")[0] == 1
        assert snapshots(nodes_without_scheduler, "pve01", 103) == []


class TestSnapshots:
    def test_emulated_qm_snapshot_commands_match_their_captures(self, nodes_without_scheduler: Shell) -> None:
        nodes_without_scheduler.out("pve01", "qm create 100 --name web1 --memory 64 --scsi0 local:1,format=qcow2")
        for case in ("listsnapshot-empty", "listsnapshot-novm", "snapshot-1", "listsnapshot-one", "rollback-missing"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"qm/{case}")
        for case in ("badname-digit", "current", "long41", "onechar"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"qm/snapshot-{case}")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/delsnapshot-badname")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/rollback-ok")
        nodes_without_scheduler.out("pve01", "qm snapshot 100 s1 && qm start 100")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/rollback-running")
        assert_matches_replication_capture(nodes_without_scheduler, "pve02", "qm/other-node-snapshot")

    def test_emulated_pct_snapshot_commands_on_zfs_match_their_captures(self, nodes_without_scheduler: Shell) -> None:
        nodes_without_scheduler.out("pve01", "pct create 120 local:vztmpl/x.tar.gz --rootfs local-zfs:1 --hostname c")
        for case in ("snapshot-ok", "snapshot-ok2", "listsnapshot-120", "rollback-not-latest", "rollback-ok"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"pct/{case}")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pct/delsnapshot-ok")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pct/listsnapshot-120-after")
        nodes_without_scheduler.out(
            "pve01", "pct create 111 local:vztmpl/x.tar.gz --rootfs local-zfs:1 && pct snapshot 111 after"
        )
        for case in ("snapshot-dup", "rollback-missing"):
            assert_matches_replication_capture(nodes_without_scheduler, "pve01", f"pct/{case}")

    def test_rollback_restores_data_stops_the_vm_and_keeps_the_snapshot_as_replication_base(
        self, nodes_without_scheduler: Shell
    ) -> None:
        disk = create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", f"echo good > {disk} && qm start 100 && qm snapshot 100 safe")
        nodes_without_scheduler.out("pve01", "pvesr create-local-job 100-0 pve02")
        nodes_without_scheduler.out("pve01", "pvesr run --id 100-0")
        nodes_without_scheduler.out("pve01", f"echo bad > {disk}")

        code, out, err = nodes_without_scheduler.run("pve01", "qm rollback 100 safe")

        assert code == 0
        assert "WARN: removing replication snapshot 'local-zfs:vm-100-disk-0@__replicate_100-0_" in out
        assert "Task finished with 2 warning(s)!" in err
        assert nodes_without_scheduler.out("pve01", f"cat {disk}") == "good\n"
        assert nodes_without_scheduler.out("pve01", "qm status 100") == "status: stopped\n"
        needed = "snapshot 'safe' needed by replication job '100-0' - run replication first\n"
        assert nodes_without_scheduler.run("pve01", "qm delsnapshot 100 safe") == (255, "", needed)
        nodes_without_scheduler.out("pve01", "pvesr run --id 100-0 && qm delsnapshot 100 safe")

    def test_snapshot_that_fails_on_the_second_disk_is_removed_from_the_first_disk(
        self, nodes_without_scheduler: Shell
    ) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out(
            "pve01", "qm set 100 --scsi1 local-zfs:1 && zfs snapshot rpool/data/vm-100-disk-1@torn"
        )
        before = nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf")

        code, out, err = nodes_without_scheduler.run("pve01", "qm snapshot 100 torn")

        why = "zfs error: cannot create snapshot 'rpool/data/vm-100-disk-1@torn': dataset already exists\n"
        assert (code, err) == (255, why)
        assert "snapshotting 'drive-scsi0' (local-zfs:vm-100-disk-0)\n" in out
        assert "snapshot create failed: starting cleanup\n" in out
        assert snapshots(nodes_without_scheduler, "pve01", 100) == []
        assert nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf") == before

    def test_vm_on_qcow2_rolls_back_to_any_snapshot_and_keeps_the_newer_snapshots(
        self, nodes_without_scheduler: Shell
    ) -> None:
        nodes_without_scheduler.out("pve01", "qm create 100 --memory 64 --scsi0 local:1,format=qcow2")
        disk = "/var/lib/vz/images/100/vm-100-disk-0.qcow2"
        for name in ("one", "two"):
            nodes_without_scheduler.out("pve01", f"echo {name} > {disk} && qm snapshot 100 {name}")

        for name in ("one", "two"):
            nodes_without_scheduler.out("pve01", f"qm rollback 100 {name}")
            assert nodes_without_scheduler.out("pve01", f"cat {disk}") == f"{name}\n"
            tree = nodes_without_scheduler.out("pve01", "qm listsnapshot 100")
            assert re.findall(r"`-> (\w+)", tree) == ["one", "two", "current"]

    def test_rollback_marks_a_disk_added_after_the_snapshot_as_unused(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", "qm snapshot 100 bare && qm set 100 --scsi1 local-zfs:1")

        nodes_without_scheduler.out("pve01", "qm rollback 100 bare")

        config = nodes_without_scheduler.out("pve01", "qm config 100")
        assert "unused0: local-zfs:vm-100-disk-1\n" in config
        assert "scsi1:" not in config
        assert nodes_without_scheduler.run("pve01", "zfs list rpool/data/vm-100-disk-1")[0] == 0

    def test_rollback_to_a_snapshot_with_vmstate_leaves_the_vm_running(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", "qm start 100 && qm snapshot 100 live --vmstate 1")
        assert "vmstate: local-zfs:vm-100-state-live" in nodes_without_scheduler.out(
            "pve01", "qm config 100 --snapshot live"
        )
        # The option is empty because the VM has no VirtIO network device.
        assert "running-nets-host-mtu: \n" in nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf")
        nodes_without_scheduler.out("pve01", "qm rollback 100 live")
        assert nodes_without_scheduler.out("pve01", "qm status 100") == "status: running\n"
        nodes_without_scheduler.out("pve01", "qm delsnapshot 100 live")
        assert nodes_without_scheduler.run("pve01", "zfs list rpool/data/vm-100-state-live")[0] == 1

    def test_qm_snapshot_on_a_broken_pipe_leaves_an_incomplete_snapshot_and_a_lock(
        self, nodes_without_scheduler: Shell
    ) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", f"echo '{{\"qmsnapshot\": 0.5}}' > {DURATIONS}")
        nodes_without_scheduler.run("pve01", "qm snapshot 100 half | true")
        nodes_without_scheduler.until(
            "pve01", "tail -1 /var/log/pve/tasks/index | grep 'qmsnapshot:100:root@pam: .* broken pipe $'"
        )
        assert "lock: snapshot\n" in nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf")
        assert "snapstate: prepare\n" in nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf")
        assert snapshots(nodes_without_scheduler, "pve01", 100) == []
        locked = (255, "", "VM is locked (snapshot)\n")
        assert nodes_without_scheduler.run("pve01", "qm delsnapshot 100 half --force 1") == locked
        missing_snapshot_error = "zfs error: could not find any snapshots to destroy; check snapshot names.\n"
        assert nodes_without_scheduler.run("pve01", "qm unlock 100 && qm delsnapshot 100 half") == (
            255,
            "",
            missing_snapshot_error,
        )
        assert "lock: snapshot-delete\n" in nodes_without_scheduler.out("pve01", "cat /etc/pve/qemu-server/100.conf")
        assert nodes_without_scheduler.run("pve01", "qm unlock 100 && qm delsnapshot 100 half --force 1") == (
            0,
            missing_snapshot_error,
            "",
        )
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/listsnapshot-empty")

    def test_qm_snapshot_in_a_transient_systemd_unit_finishes_with_task_ok(
        self, nodes_without_scheduler: Shell
    ) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", f"echo '{{\"qmsnapshot\": 0.5}}' > {DURATIONS}")
        script = "exec >/root/snap.log 2>&1 </dev/null; qm snapshot 100 whole"
        nodes_without_scheduler.out("pve01", f'systemd-run -q --unit=pveop-1 --wait --collect bash -c "{script}"')
        assert (
            nodes_without_scheduler.out("pve01", "cat /root/snap.log")
            == "snapshotting 'drive-scsi0' (local-zfs:vm-100-disk-0)\n"
        )
        upid = nodes_without_scheduler.until(
            "pve01", "journalctl -u pveop-1 -o cat | grep -o 'end task UPID:.* OK$'"
        ).split()[2]
        log = f"/var/log/pve/tasks/{upid.split(':')[4][-1]}/{upid}"
        assert nodes_without_scheduler.out("pve01", f"tail -1 {log}") == "TASK OK\n"

    def test_rollback_without_quorum_stops_the_vm_and_then_fails(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", "qm start 100 && qm snapshot 100 safe")
        nodes_without_scheduler.lab.partition(["pve01"], ["pve02", "pve03"])
        nodes_without_scheduler.until("pve01", "! corosync-quorumtool -s >/dev/null")
        nodes_without_scheduler.until("pve01", "! touch /etc/pve/nodes/pve01/qemu-server/100.conf")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "qm/noquorum-snapshot")
        assert_matches_replication_capture(nodes_without_scheduler, "pve01", "pvesr/noquorum-status")
        assert nodes_without_scheduler.run("pve01", "qm rollback 100 safe")[0] == 255
        assert nodes_without_scheduler.out("pve01", "qm status 100") == "status: stopped\n"

    def test_qm_start_times_out_when_the_zvol_of_a_disk_is_missing(self, nodes_without_scheduler: Shell) -> None:
        create_vm_on_zfs(nodes_without_scheduler, 100)
        nodes_without_scheduler.out("pve01", SET_TIME_SCALE.format(TIME_SCALE / 5))
        nodes_without_scheduler.out("pve01", "zfs destroy rpool/data/vm-100-disk-0")
        code, _, err = nodes_without_scheduler.run("pve01", "qm start 100", timeout=120)
        assert (code, err) == (
            255,
            "timeout: no zvol device link for 'vm-100-disk-0' found after 300 sec.\n",
        )


def test_qm_destroy_frees_both_attached_and_unused_volumes(nodes_without_scheduler: Shell) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 100)
    nodes_without_scheduler.out(
        "pve01", "qm set 100 --scsi1 local-zfs:1 && qm set 100 --delete scsi1 && qm snapshot 100 one"
    )
    assert "unused0: local-zfs:vm-100-disk-1" in nodes_without_scheduler.out("pve01", "qm config 100")
    nodes_without_scheduler.out("pve01", "qm destroy 100")
    assert nodes_without_scheduler.out("pve01", "zfs list -Ho name") == "rpool\nrpool/data\n"


def test_zvol_contents_survive_a_power_loss_of_the_lab_node(nodes_without_scheduler: Shell, lab: Lab) -> None:
    disk = create_vm_on_zfs(nodes_without_scheduler, 300, "pve03")
    nodes_without_scheduler.out("pve03", f"echo kept > {disk}")
    lab.kill("pve03")
    lab.start("pve03")
    lab.settle()
    assert nodes_without_scheduler.until("pve03", f"cat {disk}") == "kept\n"
