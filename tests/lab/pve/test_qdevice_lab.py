"""Test the emulated `pvecm qdevice` with a real QNetd server.

The tests cover refusals, an incomplete setup, a voting QDevice, and the connection that a removed node keeps.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Capture, Shell, assert_matches_capture, mask_cluster_details
from tests.support.labs import shared_lab

pytestmark = pytest.mark.lab

FIRST_BLOCK = 137
STORE = "/etc/corosync/qdevice"
KEYS = "/etc/pve/qdevice-net-node.p12"
STATE = "corosync-qdevice-tool -s | grep State:"


@dataclass(frozen=True, slots=True)
class QDeviceCluster:
    """Three nodes, and a QNetd server that pve01 can log in to."""

    shell: Shell
    address: str

    def setup(self) -> tuple[int, str, str]:
        """Run `pvecm qdevice setup` on pve01, with --force because the node count is odd."""
        return self.shell.run("pve01", f"pvecm qdevice setup {self.address} --force")


@pytest.fixture(scope="module")
def device(tmp_path_factory: pytest.TempPathFactory) -> QDeviceCluster:
    def start() -> Lab:
        directory = tmp_path_factory.mktemp("qdevice")
        return Lab.up(directory, guests=0, block=free_block(FIRST_BLOCK), tied=True)

    shell = Shell(shared_lab("qdevice", start))
    address = shell.lab.qnetd()
    key = shell.out("pve01", "cat /root/.ssh/id_rsa.pub").strip()
    host_key = shell.out("qnetd", "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub").strip()
    shell.out("qnetd", f"echo '{key}' >> /root/.ssh/authorized_keys")
    shell.out("pve01", f"echo '{address} {host_key}' >> /root/.ssh/known_hosts")
    return QDeviceCluster(shell, address)


@pytest.fixture(scope="module")
def voting(device: QDeviceCluster) -> QDeviceCluster:
    """Remove the leftovers of earlier attempts, set up the QDevice, and wait until it votes."""
    for node in device.shell.lab.names:
        device.shell.out(node, f"rm -rf {STORE}")
    device.shell.out("pve01", f"rm -f {KEYS}")
    code, out, err = device.setup()
    # The capture was taken on a terminal, so its output also contains the lines that the tools print on stderr.
    genuine = _lines(Capture.read("pvecm/qdevice-setup-force-3nodes").out.partition("\n\n\n")[2])
    out_lines, err_lines = _lines(out), _lines(err)
    assert (code, out_lines) == (0, [line for line in genuine if line not in err_lines])
    for node in device.shell.lab.names:
        device.shell.until(node, f"{STATE} | grep -q Connected && corosync-quorumtool -s | grep -q 'Total votes: *5'")
    return device


@pytest.fixture
def without_pve02(voting: QDeviceCluster) -> Iterator[None]:
    """Take pve02 out of the corosync membership for the duration of the test."""
    voting.shell.out("pve02", "systemctl stop corosync-qdevice corosync")
    voting.shell.until("pve01", "grep -q 'pve02.*\"online\": 0' /etc/pve/.members")
    yield
    voting.shell.out("pve02", "systemctl start corosync corosync-qdevice")
    voting.shell.until("pve01", "! grep -q '\"online\": 0' /etc/pve/.members")
    voting.shell.until("pve02", "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ]")


def _lines(text: str) -> list[str]:
    return [line for line in mask_cluster_details(text).splitlines() if line]


class TestRefused:
    def test_qdevice_setup_rejects_an_invalid_ip_address(self, device: QDeviceCluster) -> None:
        assert_matches_capture(device.shell, "pve01", "pvecm/qdevice-setup-bad-ip")

    def test_qdevice_setup_refuses_an_odd_node_count_without_force(self, device: QDeviceCluster) -> None:
        error = "Clusters with an odd node count are not officially supported!\n"
        assert device.shell.run("pve01", f"pvecm qdevice setup {device.address}") == (255, "", error)

    def test_qdevice_remove_fails_when_no_qdevice_is_configured(self, device: QDeviceCluster) -> None:
        assert device.shell.run("pve01", "pvecm qdevice remove") == (255, "", "No QDevice configured!\n")


def test_qdevice_setup_fails_midway_when_a_node_lacks_the_corosync_qdevice_package(device: QDeviceCluster) -> None:
    shell = device.shell
    shell.lab.uninstall("pve03", "corosync-qdevice")
    assert shell.out("pve03", "dpkg-query -W -f '${db:Status-Status}' corosync-qdevice") == "config-files"
    code, _, err = device.setup()
    assert code != 0
    assert "corosync-qdevice-net-certutil: command not found\n" in err
    # The cluster's private key for the QNetd server remains in /etc/pve, where every node can read it.
    shell.out("pve01", f"[ -e {KEYS} ] && ! grep -q device /etc/pve/corosync.conf")
    assert shell.ok("pve02", f"[ -e {STORE}/net/nssdb ]")
    shell.lab.install("pve03", "corosync-qdevice")
    assert shell.out("pve03", "dpkg-query -W -f '${db:Status-Status}' corosync-qdevice") == "installed"


class TestVoting:
    @pytest.mark.parametrize("case", ["status-qdevice-3nodes", "nodes-qdevice", "qdevice-setup-twice"])
    def test_emulated_pvecm_matches_its_capture_with_a_voting_qdevice(self, voting: QDeviceCluster, case: str) -> None:
        assert_matches_capture(voting.shell, "pve01", f"pvecm/{case}")

    @pytest.mark.usefixtures("without_pve02")
    def test_qdevice_setup_and_remove_are_refused_while_a_node_is_offline(self, voting: QDeviceCluster) -> None:
        assert_matches_capture(voting.shell, "pve01", "pvecm/qdevice-setup-node-down")
        assert_matches_capture(voting.shell, "pve01", "pvecm/qdevice-remove-node-down")

    def test_removed_node_still_connected_to_qnetd_blocks_the_next_qdevice_connection(
        self, voting: QDeviceCluster
    ) -> None:
        shell = voting.shell
        shell.out("pve01", "pvecm delnode pve03")
        shell.until("pve03", "systemctl is-active corosync && corosync-quorumtool -s | grep -q 'Total votes: *1'")
        shell.until("pve03", f"{STATE} | grep -q Connected")
        # The QNetd server decides on its vote shortly after the node has connected.
        assert_matches_capture(shell, "pve03", "pvecm/removed-node-status", seconds=30.0)

        assert_matches_capture(shell, "pve01", "pvecm/qdevice-remove-2nodes")
        shell.out("pve01", f"pvecm qdevice setup {voting.address}")
        assert shell.out("pve01", STATE).split() == ["State:", "Connecting"]
        assert "Node ID 3:" in shell.out("qnetd", "corosync-qnetd-tool -l")

        shell.out("pve03", "systemctl stop corosync-qdevice")
        shell.until("pve01", f"{STATE} | grep -q Connected")
