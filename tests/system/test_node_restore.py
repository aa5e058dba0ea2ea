"""``node.restore`` on the lab: one reinstalled node, a whole cluster from one file, and a standalone node."""

from __future__ import annotations

import gzip
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from tests.support.restore_lab import RestoreLab
from tests.system.conftest import FIRST_BLOCK

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

INTERFACES = "".join(f"auto eth{n}\niface eth{n} inet static\n\taddress 10.{77 + n}.0.2/24\n\n" for n in (0, 1))
HOST_KEY = "/etc/ssh/ssh_host_ed25519_key.pub"
DISK, HIDDEN_DISK = "rpool/data/vm-101-disk-0", "rpool/away"
RENAME_SECOND_NIC = """
ip link set eth1 down
ip address flush eth1
ip link set eth1 name nic1
"""
PRINT_GUEST_SETTINGS = """
cd /etc/pve
grep -Hs ^onboot nodes/*/*/*.conf
cat ha/resources.cfg
grep -v source replication.cfg
"""
"""Prints the settings that are changed while a guest is held."""


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RestoreLab]:
    lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), haste=2.5, tied=True, **getattr(request, "param", {}))
    try:
        yield RestoreLab(lab, tmp_path)
    finally:
        lab.down()


def write_interfaces(site: RestoreLab, node: str, text: str) -> None:
    site.sh(node, "mkdir -p /etc/network; cat >/etc/network/interfaces", text)


def prepare_pve02(site: RestoreLab) -> None:
    """Give pve02 a network configuration, and make its VM 101 a replicated guest that starts at boot."""
    write_interfaces(site, "pve02", INTERFACES)
    site.sh("pve02", "qm set 101 --onboot 1")
    site.sh("pve02", "pvesr run --id 101-0")


def reinstall_pve02(site: RestoreLab) -> None:
    """Reinstall pve02 with another host key, hostname and NIC name. Its pool survives without the disk of VM 101."""
    scenes.reinstall(site.lab, "pve02", "pool", "new-key")
    site.sh("pve02", f"zfs rename {DISK} {HIDDEN_DISK}")
    write_interfaces(site, "pve02", "auto lo\n")
    site.sh("pve02", f"{RENAME_SECOND_NIC}hostname installer")


def temporary_restore_files(site: RestoreLab, node: str) -> list[str]:
    return site.sh(node, "ls /root/.ssh /var/lib/pvefleet/restore | grep -E 'keys2|payload|inhibit' || :").split()


@pytest.mark.story("node.restore")
@pytest.mark.parametrize("site", [{"ha": False}], indirect=True)
def test_node_restore_rejoins_a_reinstalled_node_and_holds_a_guest_with_missing_disks(site: RestoreLab) -> None:
    prepare_pve02(site)
    host_key = site.sh("pve02", f"cat {HOST_KEY}")
    guest_settings = site.sh("pve01", PRINT_GUEST_SETTINGS)
    backup = site.back_up("pve01")

    # The restore is refused until the node is reinstalled and its new host key is trusted.
    assert "NRS-E-0001" in site.restore("pve02", backup, exit_=3).err
    reinstall_pve02(site)
    assert "cluster.trust pve02 --reinstalled" in site.restore("pve02", backup, exit_=3).err
    site.fab("cluster.trust", "pve02", "--reinstalled", "--yes")

    # The node gets its old host key, and its old network configuration with the new NIC name.
    site.restore("pve02", backup, "--accept", "NRS-W-0008=it is the right server")
    assert site.sh("pve02", f"cat {HOST_KEY}") == host_key
    assert site.sh("pve02", "cat /etc/network/interfaces") == INTERFACES.replace("eth1", "nic1")

    # VM 101 is held while its disk is missing.
    assert site.held("pve01") == {101}
    assert "onboot: 0" in site.sh("pve02", "qm config 101")
    assert ("HLD-W-0001", "pve02") in site.operator.status().findings

    # Once the disk is back, a second run releases the VM.
    site.sh("pve02", f"zfs rename {HIDDEN_DISK} {DISK}")
    site.fab("node.restore", "pve02", "--yes")
    assert site.held("pve01") == set()
    assert site.sh("pve01", PRINT_GUEST_SETTINGS) == guest_settings
    assert temporary_restore_files(site, "pve02") == []


@pytest.mark.parametrize("site", [{"nodes": 2, "blank": True}], indirect=True)
def test_node_restore_from_a_download_without_secrets_names_what_it_lacks(site: RestoreLab) -> None:
    interfaces = "auto eth0\niface eth0 inet static\n\taddress 10.77.0.1/24\n"
    write_interfaces(site, "pve01", f"{interfaces}\tpost-up true madeup7x\n")
    site.sh("pve01", "qm create 100 --onboot 1 --scsi0 local-zfs:1; qm create 101 --scsi0 local-zfs:1")
    site.sh("pve01", "qm set 100 --args '-name madeup7x'; qm set 101 --description madeup7x")
    backup = site.back_up("pve01", secrets=False)
    assert b"madeup7x" not in gzip.decompress(backup.read_bytes())
    scenes.reinstall(site.lab, "pve01", "pool")
    write_interfaces(site, "pve01", interfaces)

    refusal = site.restore("pve01", backup, exit_=3)
    assert "post-up (iface eth0)" in refusal.err
    site.restore("pve01", backup, "--accept", "NRS-W-0005=no other backup", "--accept", "NRS-W-0014=entered later")
    assert site.sh("pve01", "cat /etc/network/interfaces") == interfaces
    assert "100.conf: args" in site.sh("pve01", "cat /var/lib/pvefleet/restore/WITHHELD")

    assert "NRS-W-0015" in site.fab("node.restore", "pve01", "--yes").err
    assert site.held("pve01") == {100}
    assert "NRS-W-0015" in site.fab("guest.start", "100", "--yes", exit_=3).err
    site.sh("pve01", "qm set 100 --args '-name madeup7x'")
    site.fab("node.restore", "pve01", "--yes")
    assert site.held("pve01") == set()
    assert site.sh("pve01", "grep -rl madeup7x /var/lib/pvefleet/runs || :") == ""


@pytest.mark.parametrize("secrets", [True, False])
def test_node_restore_rebuilds_a_reinstalled_cluster_from_one_backup_file(site: RestoreLab, secrets: bool) -> None:
    backup = site.back_up("pve02", secrets=secrets)
    guests = {name: site.guests(name) for name in site.lab.names}
    for name in site.lab.names:
        site.sh(name, "systemctl stop pve-ha-lrm")
    for name in site.lab.names:
        site.sh(name, "systemctl stop pve-ha-crm")
    scenes.reinstall(site.lab, "pve01", "pool", "new-key")
    scenes.reinstall(site.lab, "pve02", "new-key")
    if secrets:
        site.lab.kill("pve03")
    else:
        scenes.reinstall(site.lab, "pve03")
    accept = () if secrets else ("--accept", "NRS-W-0005=there is no other backup")
    site.fab("cluster.trust", "pve01", "--reinstalled", "--yes")
    assert "NRS-E-0003" in site.restore("pve01", backup, *accept, exit_=3).err
    site.fab("cluster.trust", "pve02", "--reinstalled", "--yes")

    assert "no quorum yet" in site.restore("pve01", backup, *accept).out
    assert site.held("pve01") == set().union(*guests.values())
    site.restore("pve02", backup)

    # pve03 is not restored, so it may have newer disks of any guest.
    assert "DAT-W-0004" in site.fab("node.restore", "pve01", "--yes").out
    assert site.held("pve01") == set().union(*guests.values())
    site.fab("node.restore", "pve01", "--yes", "--accept", "DAT-W-0004:pve03=it was destroyed")
    assert guests["pve02"] | guests["pve03"] <= site.held("pve02")
    assert guests["pve01"] - site.held("pve02")
    assert site.sh("pve01", "systemctl is-active pve-ha-lrm pvescheduler").split() == ["active", "active"]
    assert "running" not in site.sh("pve02", "qm list; pct list")
    assert {run["state"] for run in site.operator.runs()} == {"done"}


@pytest.mark.parametrize("site", [{"nodes": 2, "blank": True}], indirect=True)
def test_node_restore_reverts_a_network_configuration_that_does_not_take_effect(site: RestoreLab) -> None:
    good = "auto eth0\niface eth0 inet static\n\taddress 10.77.0.1/24\n"
    write_interfaces(site, "pve01", good + "\taddress 10.77.9.1/24\n")
    site.sh("pve01", "qm create 100 --onboot 1 --scsi0 local-zfs:1")
    backup = site.back_up("pve01")
    scenes.reinstall(site.lab, "pve01", "pool")
    write_interfaces(site, "pve01", good)
    # This stands in for a wrong bridge port: the configuration does not take effect.
    site.sh("pve01", "mkdir -p /usr/local/sbin; ln -s /bin/true /usr/local/sbin/ifreload")

    assert "reverted" in site.restore("pve01", backup, exit_=21).out
    assert site.sh("pve01", "cat /etc/network/interfaces*") == good

    site.sh("pve01", "rm /usr/local/sbin/ifreload")
    site.fab("run.resume", "--yes")
    assert site.guests("pve01") == site.held("pve01") == {100}
    site.fab("node.restore", "pve01", "--yes")
    assert site.held("pve01") == set()
    assert "onboot: 1" in site.sh("pve01", "qm config 100")
    assert "no held guest" in site.restore("pve01", backup).out
