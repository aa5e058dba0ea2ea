"""A host that is in no cluster is updated, shut down by its UPS and started again, and rebuilt from its backups."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from tests.support.ups_examples import nut_command
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import CHANGE_SECONDS, FIRST_BLOCK, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

HOST = "pve01"
UPGRADE = "Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])\n"
INTERFACES = "auto eth0\niface eth0 inet static\n\taddress 10.77.0.1/24\n"
BACKUP_STORAGE = "\ndir: offsite\n\tpath /srv/shared/offsite\n\tcontent backup\n"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Lab]:
    """The first node of a blank lab. VM 100 has onboot and VM 101 has not; both are running."""
    lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), nodes=2, blank=True, tied=True)
    try:
        lab.kill("pve02")
        lab.hosts_toml.write_text(lab.hosts_toml.read_text().partition("[clusters.lab.nodes.pve02]")[0])
        scenes.shell(lab, HOST, "qm create 100 --onboot 1 --scsi0 local-zfs:1 && qm create 101 --scsi0 local-zfs:1")
        scenes.shell(lab, HOST, "qm start 100 && qm start 101")
        yield lab
    finally:
        lab.down()


def fab(lab: Lab, *argv: str) -> CommandResult:
    result = Operator(lab.hosts_toml).fab(*argv, seconds=CHANGE_SECONDS)
    assert result.exit == 0, result.out + result.err
    return result


def running(lab: Lab) -> list[str]:
    listing = lab.exec(HOST, ["qm", "list"])[1].decode()
    return [line.split()[0] for line in listing.splitlines() if " running " in line]


def test_node_update_upgrades_a_standalone_host_and_keeps_its_guests_running(host: Lab) -> None:
    scenes.shell(host, HOST, "mkdir -p /var/lib/pvelab/apt && cat >/var/lib/pvelab/apt/mirror", stdin=UPGRADE)

    fab(host, "node.update", HOST, "--yes")

    assert "\n0 upgraded" in "\n" + scenes.shell(host, HOST, "apt-get -s dist-upgrade")
    assert running(host) == ["100", "101"]


def test_the_guests_of_a_standalone_host_run_again_after_a_ups_shutdown(host: Lab) -> None:
    fab(host, "node.install", "--yes")

    scenes.shell(host, HOST, f"setsid sh -c {shlex.quote(nut_command(HOST))} >/tmp/ups.log 2>&1 </dev/null &")
    assert wait_until(lambda: {row["state"] for row in host.status()["nodes"]} == {"off"}, 120)
    host.start(HOST)

    assert poll_until(lambda: running(host), lambda vmids: len(vmids) == 2, 180) == ["100", "101"]
    assert poll_until(Operator(host.hosts_toml).status, lambda status: status.exit == 0, 60).exit == 0


def test_a_standalone_host_is_rebuilt_from_its_backups(host: Lab, tmp_path: Path) -> None:
    (passphrase := tmp_path / "passphrase").write_text("correct horse\n")
    scenes.shell(host, HOST, "mkdir -p /etc/network; cat >/etc/network/interfaces", stdin=INTERFACES)
    scenes.shell(host, HOST, "mkdir -p /srv/shared/offsite; cat >>/etc/pve/storage.cfg", stdin=BACKUP_STORAGE)
    scenes.shell(host, HOST, "vzdump 100 101 --storage offsite")
    secret = ("--passphrase-file", str(passphrase))
    fab(host, "cluster.backup", "--to", str(tmp_path / "backups"), "--with-secrets", *secret)
    scenes.shell(host, HOST, "qm stop 100 && qm stop 101")
    scenes.reinstall(host, HOST, "new-key")

    fab(host, "cluster.trust", HOST, "--reinstalled", "--yes")
    backup = next(tmp_path.glob("backups/**/*.enc"))
    fab(host, "node.restore", HOST, str(backup), *secret, "--confirm", f"restore {HOST}")
    fab(host, "guest.restore", "@all", "--held", "--confirm", "reset to backup")

    assert running(host) == ["100"]
    assert poll_until(Operator(host.hosts_toml).status, lambda status: status.exit == 0, 60).exit == 0
