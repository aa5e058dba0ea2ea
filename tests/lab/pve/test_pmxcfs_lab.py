"""Test the emulated pmxcfs on lab nodes with real corosync: partitions, crashes, restarts and corosync.conf updates."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator

import pytest

from pvefleet.facts.sources import read_once
from tests.lab.pve.captures import Shell
from tests.support.corosync_lab import reload_outdated_nodes

pytestmark = pytest.mark.lab

WRITABLE = "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ] && touch /etc/pve/probe-$(uname -n)"
READ_ONLY = "[ $(stat -c %A /etc/pve/local) = lr-xr-xr-x ]"
ALL = ("pve01", "pve02", "pve03")


def version(shell: Shell, node: str, path: str = "/etc/corosync/corosync.conf") -> int:
    return int(shell.out(node, f"sed -n 's/.*config_version: //p' {path}"))


def write_bumped_conf(shell: Shell, by: int, *, extra: str = "") -> int:
    """Write corosync.conf with its version changed by *by* to /root/new on pve01, and return the new version."""
    wanted = version(shell, "pve01") + by
    shell.out(
        "pve01", f"sed 's/config_version: .*/config_version: {wanted}/{extra}' /etc/pve/corosync.conf > /root/new"
    )
    return wanted


APPLY = "cp /root/new /etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"


class TestReplication:
    def test_write_to_etc_pve_is_replicated_to_every_node(self, shell: Shell) -> None:
        shell.out("pve02", "echo text > /etc/pve/f")
        for node in ALL:
            assert shell.until(node, "grep text /etc/pve/f") == "text\n"

    def test_kernel_size_cache_truncates_reads_of_a_file_that_another_node_extended(self, shell: Shell) -> None:
        """Real nodes do the same: a reader that uses a single read must first make the kernel refresh the file size."""
        restart = "systemctl restart pve-cluster && until [ -e /etc/pve/f ]; do sleep 0.1; done"
        shell.out("pve02", "echo short > /etc/pve/f")
        shell.out("pve01", f"touch /etc/pvelab/kernel-remembers; {restart}")
        try:
            shell.out("pve01", "cat /etc/pve/f")
            shell.out("pve02", "echo much longer than it was > /etc/pve/f")
            assert shell.out("pve01", "dd bs=16M count=1 status=none if=/etc/pve/f") == "much l"
            assert shell.out("pve01", read_once("/etc/pve/f")) == "much longer than it was\n"
        finally:
            shell.out("pve01", f"rm /etc/pvelab/kernel-remembers; {restart}")

    def test_pmxcfs_lock_cannot_be_acquired_or_refreshed_by_a_second_node(self, shell: Shell) -> None:
        shell.out("pve01", "mkdir /etc/pve/priv/lock/test")
        code, _, err = shell.run("pve02", "mkdir /etc/pve/priv/lock/test")
        assert code == 1
        assert "File exists" in err
        assert not shell.ok("pve02", "touch /etc/pve/priv/lock/test")
        shell.out("pve01", "touch /etc/pve/priv/lock/test && rmdir /etc/pve/priv/lock/test")

    def test_pmxcfs_unlock_request_does_not_remove_an_unexpired_lock(self, shell: Shell) -> None:
        shell.out("pve01", "mkdir /etc/pve/priv/lock/test")
        shell.out("pve02", "touch -d @0 /etc/pve/priv/lock/test")
        assert shell.ok("pve03", "test -d /etc/pve/priv/lock/test")
        shell.out("pve01", "rmdir /etc/pve/priv/lock/test")

    def test_pmxcfs_files_can_be_overwritten_appended_to_and_truncated(self, shell: Shell) -> None:
        shell.out("pve01", "echo long-text > /etc/pve/f; echo x > /etc/pve/f; echo y >> /etc/pve/f")
        assert shell.out("pve01", "cat /etc/pve/f") == "x\ny\n"
        shell.out("pve01", "truncate -s 1 /etc/pve/f")
        assert shell.out("pve01", "cat /etc/pve/f") == "x"

    @pytest.mark.parametrize(
        ("command", "error"),
        [
            ("chmod 0644 /etc/pve/storage.cfg", "Operation not permitted"),
            ("chown www-data /etc/pve/storage.cfg", "Operation not permitted"),
            ("ln -s x /etc/pve/y", "Function not implemented"),
            ("echo x > /etc/pve/.members", "Permission denied"),
            ("rmdir /etc/pve/nodes", "Directory not empty"),
            ("mv /etc/pve/nodes/pve01 /etc/pve/nodes/other", "Directory not empty"),
            ("head -c 1048577 /dev/zero > /etc/pve/big", "File too large"),
        ],
    )
    def test_pmxcfs_rejects_unsupported_file_operations_with_the_expected_error(
        self, shell: Shell, command: str, error: str
    ) -> None:
        code, _, err = shell.run("pve01", command)
        assert code != 0
        assert error in err
        shell.run("pve01", "rm -f /etc/pve/big")

    def test_pmxcfs_file_modes_are_determined_by_the_path(self, shell: Shell) -> None:
        shell.out(
            "pve01", "echo x > /etc/pve/priv/f; echo x > /etc/pve/f; chmod 0600 /etc/pve/priv/f; chmod 0640 /etc/pve/f"
        )
        shown = shell.out(
            "pve01", "cd /etc/pve; stat -c '%A %U:%G' priv priv/f f nodes .members local/priv; rm priv/f f"
        )
        assert shown.splitlines() == [
            "drwx------ root:www-data",
            "-rw------- root:www-data",
            "-rw-r----- root:www-data",
            "drwxr-xr-x root:www-data",
            "-r--r----- root:www-data",
            "drwx------ root:www-data",
        ]

    def test_pmxcfs_holds_the_directories_and_ssh_keys_of_every_node(self, shell: Shell) -> None:
        wanted = {"lxc", "openvz", "priv", "qemu-server", "ssh_known_hosts"}
        for node in ALL:
            # The certificates and the LRM status appear later, so only a subset of the entries is checked.
            shell.until("pve02", f"test -s /etc/pve/nodes/{node}/ssh_known_hosts")
            assert wanted <= set(shell.out("pve02", f"ls /etc/pve/nodes/{node}").split())
            shell.until("pve02", f"grep root@{node} /etc/pve/priv/authorized_keys")

    def test_lab_nodes_reach_each_other_over_ssh_without_a_prompt(self, shell: Shell) -> None:
        reached = shell.until("pve01", "ssh -o BatchMode=yes pve03 uname -n")
        assert reached == "pve03\n"


class TestPartitions:
    def test_isolated_node_serves_stale_etc_pve_contents_until_it_rejoins(self, shell: Shell) -> None:
        shell.out("pve01", "echo before > /etc/pve/view")
        shell.until("pve03", "grep before /etc/pve/view")
        shell.lab.cut("pve03")
        shell.until("pve03", READ_ONLY)
        shell.until("pve01", WRITABLE)
        shell.out("pve01", "echo after > /etc/pve/view && qm create 700 --memory 16")
        assert shell.out("pve03", "cat /etc/pve/view") == "before\n"
        assert '"700"' not in shell.out("pve03", "cat /etc/pve/.vmlist")
        shell.lab.heal("pve03")
        shell.until("pve03", "grep after /etc/pve/view")
        assert '"700": { "node": "pve01"' in shell.out("pve03", "cat /etc/pve/.vmlist")
        shell.until("pve03", WRITABLE)
        shell.out("pve03", "rm /etc/pve/nodes/pve01/qemu-server/700.conf")

    def test_online_flags_in_the_members_file_follow_the_corosync_membership(self, shell: Shell) -> None:
        shell.lab.cut("pve03")
        shell.until("pve01", """grep -q '"pve03": { "id": 3, "online": 0' /etc/pve/.members""")
        shell.until("pve03", """grep -c '"online": 0' /etc/pve/.members | grep -q 2""")
        shell.lab.heal("pve03")
        shell.until("pve01", """! grep -q '"online": 0' /etc/pve/.members""")

    def test_minority_with_forced_quorum_and_more_writes_overwrites_the_majority_on_merge(self, shell: Shell) -> None:
        """After `pvecm expected 1`, a minority that writes more often rolls back the majority's data."""
        shell.lab.cut("pve03")
        shell.until("pve03", READ_ONLY)
        shell.out("pve01", "echo majority > /etc/pve/merge")
        shell.out("pve03", "pvecm expected 1")
        shell.until("pve03", WRITABLE)
        shell.out("pve03", "for i in $(seq 20); do echo minority$i > /etc/pve/merge; done")
        shell.lab.heal("pve03")
        for node in ALL:
            shell.until(node, "grep minority20 /etc/pve/merge")


class TestFailures:
    def test_restarted_node_receives_the_etc_pve_writes_that_it_missed(self, shell: Shell) -> None:
        shell.lab.kill("pve03")
        shell.until("pve01", """grep -q '"pve03": { "id": 3, "online": 0' /etc/pve/.members""")
        shell.out("pve01", "echo missed > /etc/pve/missed")
        shell.lab.start("pve03")
        shell.lab.settle()
        assert shell.out("pve03", "cat /etc/pve/missed") == "missed\n"

    def test_node_booted_alone_serves_its_last_etc_pve_contents_read_only(self, shell: Shell) -> None:
        shell.out("pve01", "echo kept > /etc/pve/kept")
        for node in ALL:
            shell.until(node, "test -e /etc/pve/kept")
        for node in ALL:
            shell.lab.kill(node)
        shell.lab.start("pve02")
        assert shell.until("pve02", "mountpoint -q /etc/pve && cat /etc/pve/kept") == "kept\n"
        assert shell.ok("pve02", READ_ONLY)
        assert not shell.ok("pve02", "touch /etc/pve/x")

    def test_killed_pmxcfs_is_restarted_and_mounts_etc_pve_again(self, shell: Shell) -> None:
        shell.out("pve02", "kill -9 $(cat /run/pve-cluster.pid)")
        shell.until("pve02", WRITABLE)
        assert "Scheduled restart job" in shell.out("pve02", "journalctl -u pve-cluster -o cat")
        assert shell.out("pve02", "mount | grep -c ' on /etc/pve '") == "1\n"

    def test_hung_pmxcfs_blocks_readers_but_not_corosync_and_recovers_afterwards(self, shell: Shell) -> None:
        shell.lab.hang("pve02")
        assert shell.run("pve02", "timeout -s KILL 1 cat /etc/pve/.members")[0] == 137
        assert shell.run("pve02", "timeout -s KILL 1 qm list")[0] == 137
        assert shell.ok("pve02", "timeout 5 corosync-quorumtool -s")
        shell.lab.unhang("pve02")
        shell.until("pve02", WRITABLE)

    def test_stopping_pve_cluster_unmounts_etc_pve_and_marks_the_node_offline(self, shell: Shell) -> None:
        shell.out("pve02", "systemctl stop pve-cluster")
        assert not shell.ok("pve02", "mountpoint -q /etc/pve")
        assert shell.out("pve02", "ls -A /etc/pve; ls /run/pve-cluster.pid 2>/dev/null | wc -l") == "0\n"
        shell.until("pve01", """grep -q '"pve02": { "id": 2, "online": 0' /etc/pve/.members""")
        shell.out("pve02", "systemctl start pve-cluster")
        shell.until("pve02", WRITABLE)

    def test_corosync_restart_makes_etc_pve_temporarily_read_only_on_that_node_only(self, shell: Shell) -> None:
        shell.out("pve03", "systemctl restart corosync")
        assert shell.ok("pve03", READ_ONLY)
        shell.out("pve01", "touch /etc/pve/others-go-on")
        shell.until("pve03", WRITABLE)

    def test_etc_pve_becomes_writable_after_corosync_restarts_on_all_nodes_at_once(self, shell: Shell) -> None:
        for node in ALL:
            shell.out(node, "systemctl restart corosync & sleep 0")
        for node in ALL:
            shell.until(node, "corosync-quorumtool -s | grep -q 'Total votes: *3' && " + WRITABLE, seconds=60)

    def test_pmxcfs_in_local_mode_is_writable_without_corosync(self, shell: Shell) -> None:
        shell.out("pve03", "systemctl stop pve-cluster corosync && pmxcfs -l")
        assert shell.ok("pve03", "touch /etc/pve/local-only")
        shell.out("pve03", "rm /etc/pve/local-only; kill $(cat /run/pve-cluster.pid)")
        shell.until("pve03", "! mountpoint -q /etc/pve")


class TestCorosyncConf:
    def test_corosync_conf_with_a_higher_version_is_copied_to_every_node_and_reloaded(self, shell: Shell) -> None:
        wanted = write_bumped_conf(shell, 1)
        before = time.monotonic()
        shell.out("pve01", APPLY)
        assert time.monotonic() - before > 1.0, "the writer waits a second for the reload, as measured"
        for node in ALL:
            assert version(shell, node) == wanted
            assert shell.ok(node, "cmp /etc/pve/corosync.conf /etc/corosync/corosync.conf")
            assert shell.out(node, "corosync-cmapctl -g totem.config_version").split()[-1] == str(wanted)
            shell.until(node, f'grep -q \'"version": {wanted}, "nodes": 3\' /etc/pve/.members')
        log = shell.out("pve02", "journalctl -u pve-cluster -o cat")
        assert f"[dcdb] notice: wrote new corosync config '/etc/corosync/corosync.conf' (version = {wanted})" in log
        assert f"[status] notice: update cluster info (cluster name  lab, version = {wanted})" in log

    def test_corosync_conf_with_an_unchanged_version_is_still_copied_to_the_nodes(self, shell: Shell) -> None:
        present = write_bumped_conf(shell, 0, extra="; s/^logging {/# mark\\n&/")
        shell.out("pve01", APPLY)
        assert version(shell, "pve02") == present
        assert shell.out("pve02", "grep -c '# mark' /etc/corosync/corosync.conf") == "1\n"
        write_bumped_conf(shell, 1, extra="; /^# mark/d")
        shell.out("pve01", APPLY)

    def test_corosync_conf_with_a_lower_version_is_ignored_with_only_a_log_message(self, shell: Shell) -> None:
        present = version(shell, "pve01")
        write_bumped_conf(shell, -1)
        shell.out("pve01", APPLY)
        assert [version(shell, node) for node in ALL] == [present] * 3
        assert not shell.ok("pve02", "cmp /etc/pve/corosync.conf /etc/corosync/corosync.conf")
        assert "local corosync.conf is newer" in shell.out("pve03", "journalctl -u pve-cluster -o cat -n 5")
        write_bumped_conf(shell, 1)
        shell.out("pve01", APPLY)

    def test_malformed_corosync_conf_is_copied_to_the_nodes_but_not_reloaded(self, shell: Shell) -> None:
        wanted = write_bumped_conf(shell, 1, extra="; s/^totem {/totem {{/")
        shell.out("pve01", APPLY)
        assert version(shell, "pve02") == wanted
        assert shell.out("pve01", "corosync-cmapctl -g totem.config_version").split()[-1] == str(wanted - 1)
        write_bumped_conf(shell, 1, extra="; s/^totem {{/totem {/")
        shell.out("pve01", APPLY)
        assert shell.out("pve01", "corosync-cmapctl -g totem.config_version").split()[-1] == str(wanted + 1)

    def test_node_receives_a_missed_corosync_conf_update_when_pmxcfs_starts_again(self, shell: Shell) -> None:
        shell.out("pve03", "systemctl stop pve-cluster")
        wanted = write_bumped_conf(shell, 1)
        shell.out("pve01", APPLY)
        assert version(shell, "pve03") == wanted - 1
        shell.out("pve03", "systemctl start pve-cluster")
        shell.until("pve03", f"grep -q 'config_version: {wanted}' /etc/corosync/corosync.conf")

    def test_deleted_pmxcfs_database_is_rebuilt_from_the_other_nodes(self, shell: Shell) -> None:
        shell.out("pve01", "echo shared > /etc/pve/shared")
        shell.out("pve03", "systemctl stop pve-cluster && rm /var/lib/pve-cluster/config.db*")
        shell.out("pve03", "systemctl start pve-cluster")
        assert shell.until("pve03", "cat /etc/pve/shared") == "shared\n"


def test_pmxcfs_config_db_is_readable_with_sqlite_and_has_one_version_on_all_nodes(shell: Shell) -> None:
    query = "import sqlite3; print(sqlite3.connect('/var/lib/pve-cluster/config.db').execute('{}').fetchone()[0])"
    shell.out("pve01", "echo x > /etc/pve/f && rm /etc/pve/f")
    versions = {shell.out(node, f'python3 -c "{query.format("select max(version) from tree")}"') for node in ALL}
    assert len(versions) == 1
    name = shell.out("pve01", f'python3 -c "{query.format("select name from tree where inode = 0")}"')
    assert name == "__version__\n"


def test_task_started_on_one_node_appears_in_the_cluster_log_of_another(shell: Shell) -> None:
    shell.out("pve01", "qm create 701 --memory 16 && qm start 701 && qm stop 701 && qm destroy 701")
    line = shell.until("pve03", "grep 'starting task .*:qmstart:701:' /etc/pve/.clusterlog")
    assert re.fullmatch(
        r'\{"uid": \d+, "time": \d+, "pri": 6, "tag": "qm", "pid": \d+, "node": "pve01", '
        r'"user": "root@pam", "msg": "starting task UPID:pve01:[0-9A-F:]+:qmstart:701:root@pam:"\},?\n',
        line,
    )


class TestBrokenEdit:
    """A corosync.conf edit that removes every working link, and its repair through the nodes' local files."""

    @pytest.fixture
    def broken(self, shell: Shell) -> Iterator[int]:
        """Move every node to a link that reaches no other node, and yield the previous config version."""
        before = version(shell, "pve01")
        for number, node in enumerate(ALL, 1):
            shell.out(node, f"ip addr add 10.81.0.{number}/24 dev lo")
            shell.out(
                node, f"sed 's/config_version: .*/config_version: {before + 2}/' /etc/pve/corosync.conf > /root/old"
            )
        rings = "/ring1_addr/d; s/ring0_addr: .*\\.\\([0-9]*\\)$/ring2_addr: 10.81.0.\\1/"
        links = "/linknumber: 0/d; s/linknumber: 1/linknumber: 2/"
        edit = f"{rings}; {links}; s/config_version: .*/config_version: {before + 1}/"
        shell.out(
            "pve01", f"sed '{edit}' /etc/pve/corosync.conf | sed '/interface {{/{{N;/}}/d}}' > /root/new; {APPLY}"
        )
        reload_outdated_nodes(shell.lab, before + 1)
        yield before
        for number, node in enumerate(ALL, 1):
            shell.out(node, f"ip addr del 10.81.0.{number}/24 dev lo")

    def test_cluster_split_by_a_bad_corosync_conf_is_repaired_through_the_local_files(
        self, shell: Shell, broken: int
    ) -> None:
        for node in ALL:
            assert version(shell, node) == broken + 1
            # Corosync on each node applies the edit only when the reload reaches that node.
            shell.until(node, "! corosync-cfgtool -n | grep nodeid")
            shell.until(node, READ_ONLY)
        assert not shell.ok("pve01", "cp /root/old /etc/pve/corosync.conf.new")

        for node in ALL:
            shell.out(node, "install -m 0644 /root/old /etc/corosync/corosync.conf && corosync-cfgtool -R")

        for node in ALL:
            shell.until(node, WRITABLE)
            # /etc/pve still holds the broken edit, but its version is lower, so no node copies it.
            assert version(shell, node) == broken + 2
        assert version(shell, "pve02", "/etc/pve/corosync.conf") == broken + 1
        shell.out("pve01", "cp /root/old /root/new; " + APPLY)
        for node in ALL:
            assert version(shell, node, "/etc/pve/corosync.conf") == broken + 2
