"""Tests for node.reboot --update: kept configuration files, a missing initrd, an unsafe upgrade and a killed dpkg."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.fab_process import FabProcess
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster
from tests.support.scenarios.lab_maintenance import NODE, SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

APT_DIRECTORY = "/var/lib/pvelab/apt"
MINOR = "Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])"
KERNEL = "Inst proxmox-kernel-99.0.1-1-pve-signed (99.0.1-1 Proxmox Debian Repository:stable [amd64])"
REMOVES = "Remv proxmox-ve [9.1.0]"


def offer(lab: Lab, node: str, *steps: str, **files: str) -> None:
    """Make the node's package mirror offer an upgrade that consists of *steps*."""
    for name, text in {"mirror": "\n".join(steps), **files}.items():
        script = f'mkdir -p {APT_DIRECTORY} && printf "%s\\n" "$2" >{APT_DIRECTORY}/$1'
        assert lab.exec(node, ["sh", "-c", script, "offer", name, text])[0] == 0


def command_output(lab: Lab, node: str, command: str) -> str:
    return lab.exec(node, ["sh", "-c", command])[1].decode().strip()


def test_reboot_with_update_installs_the_packages_and_returns_the_guests(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()
    offer(lab, NODE, MINOR, KERNEL, conffiles="/etc/vzdump.conf")

    code, lines, err = FabProcess(operator.hosts, tmp_path, "node.reboot", NODE, "--update", "--yes").end()

    assert code == 0, (lines[-1:], err)
    assert any("/etc/vzdump.conf" in note for note in lines[-1]["notes"])
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    assert command_output(lab, NODE, "apt-get -s dist-upgrade | grep upgraded,").startswith("0 upgraded")
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )
    # All lab nodes share the test host's kernel, so the reboot into the new kernel stays pending.
    status = operator.fab("cluster.status", "--json")
    assert ("RBT-I-0001", NODE) in status.findings


def test_a_missing_initrd_stops_the_reboot_until_it_is_accepted(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    assert operator.fab("node.check-boot").exit == 0
    boots = ha.boots()
    offer(lab, NODE, KERNEL.replace("99.0.1", "99.0.2"), **{"no-initrd": ""})

    code, lines, err = FabProcess(operator.hosts, tmp_path, "node.reboot", NODE, "--update", "--yes").end()

    assert (code, ha.boots()) == (20, boots), (lines[-1:], err)
    assert ("BOT-E-0001", NODE) in operator.fab("node.check-boot", NODE, "--json").findings
    code, lines, err = FabProcess(operator.hosts, tmp_path, "run.resume", "--yes", "--accept", "BOT-E-0001=test").end()
    assert (code, ha.boots()[NODE]) == (0, boots[NODE] + 1), (lines[-1:], err)
    command_output(lab, NODE, f"rm {APT_DIRECTORY}/no-initrd /boot/vmlinuz-99.0.2-1-pve")
    ha.until(is_ha_healthy)


def test_upgrade_that_would_remove_proxmox_ve_stops_before_any_guest_is_moved(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()
    offer(lab, NODE, REMOVES, MINOR)

    code, lines, _ = FabProcess(operator.hosts, tmp_path, "node.reboot", NODE, "--update", "--yes").end()

    assert code == 21, lines[-1:]
    assert "would remove proxmox-ve" in lines[-1]["steps"][0]["why"]
    # The package lists are now up to date, so the next plan detects the removal.
    assert operator.fab("node.reboot", NODE, "--update", "--plan").exit == 3
    assert (running_lab_guests(lab), ha.boots()) == (before, boots)

    offer(lab, NODE, MINOR)
    assert lab.exec(NODE, ["apt-get", "update"])[0] == 0
    assert operator.fab("node.reboot", NODE, "--update", "--plan").exit == 0


def test_update_resumes_after_a_killed_dpkg_once_the_installation_is_completed(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    before, boots = running_lab_guests(lab), ha.boots()
    offer(lab, NODE, MINOR)
    kills = "until [ -e /var/lib/dpkg/updates/0000 ]; do sleep 0.1; done; systemctl kill -s KILL pvefleet-task-upgrade"
    assert lab.exec(NODE, ["systemd-run", "--quiet", "/bin/sh", "-c", kills])[0] == 0

    code, lines, _ = FabProcess(operator.hosts, tmp_path / "one", "node.reboot", NODE, "--update", "--yes").end()
    assert code == 21, lines[-1:]

    # The step's gate now refuses, so the upgrade is not retried.
    code, lines, _ = FabProcess(operator.hosts, tmp_path / "two", "run.resume", "--yes").end()
    (step,) = [entry for entry in lines[-1]["steps"] if entry["phase"] == "refused"]
    expected_reason = (
        f"packages are only partially installed on {NODE}: dpkg; complete the installation on {NODE}: dpkg "
        "--configure -a"
    )
    assert (code, step["id"], step["why"]) == (20, f"upgrade/{NODE}", expected_reason)

    assert lab.exec(NODE, ["dpkg", "--configure", "-a"])[0] == 0
    code, lines, err = FabProcess(operator.hosts, tmp_path / "three", "run.resume", "--yes").end()
    assert code == 0, (lines[-1:], err)
    assert ha.boots() == boots | {NODE: boots[NODE] + 1}
    ha.until(is_ha_healthy)
    assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
        running_lab_guests(lab),
        before,
    )
