"""Test a node whose host name is an FQDN. Proxmox VE cuts it at the first dot; the kernel and the journal do not."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.lab.pve.captures import Shell

pytestmark = pytest.mark.lab

CREATE = "pct create 150 local:vztmpl/x.tar.gz --rootfs local-zfs:1"


@pytest.fixture
def fqdn_shell(shell: Shell) -> Iterator[Shell]:
    shell.out("pve03", "hostnamectl set-hostname pve03.lab.test && systemctl restart corosync pve-cluster")
    shell.until("pve03", "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ]")
    yield shell
    shell.out("pve03", "hostnamectl set-hostname pve03 && systemctl restart corosync pve-cluster")


def test_guests_tasks_and_membership_use_the_short_name_of_a_node_with_an_fqdn(fqdn_shell: Shell) -> None:
    fqdn_shell.out("pve03", f"{CREATE} && pct snapshot 150 one")
    assert fqdn_shell.ok("pve01", "test -e /etc/pve/nodes/pve03/lxc/150.conf")
    assert "UPID:pve03:" in fqdn_shell.out("pve03", "ls /var/log/pve/tasks/*")
    assert "pve03 (local)" in fqdn_shell.out("pve03", "pvecm nodes")

    fqdn_shell.out("pve03", "pct delsnapshot 150 one && pct migrate 150 pve01")
    fqdn_shell.out("pve01", "pct migrate 150 pve03")

    assert fqdn_shell.out("pve03", "pct list").split()[-2:] == ["stopped", "CT150"]
    fqdn_shell.out("pve03", "pct destroy 150")
    assert fqdn_shell.out("pve01", "ls /etc/pve/nodes").split() == ["pve01", "pve02", "pve03"]


def test_journal_shows_the_full_host_name_of_a_node_with_an_fqdn(fqdn_shell: Shell) -> None:
    assert " pve03.lab.test corosync[" in fqdn_shell.out("pve03", "journalctl -u corosync -n 1 --no-pager")


def test_host_name_set_with_hostnamectl_survives_a_reboot(shell: Shell) -> None:
    shell.out("pve02", "hostnamectl set-hostname pve02.lab.test")
    try:
        shell.lab.kill("pve02")
        shell.lab.start("pve02")
        assert shell.until("pve02", "uname -n") == "pve02.lab.test\n"
        assert shell.until("pve02", "readlink /etc/pve/local") == "nodes/pve02\n"
    finally:
        shell.until("pve02", "hostnamectl set-hostname pve02")
