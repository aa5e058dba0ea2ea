"""Test that emulated commands on lab nodes print what the real commands printed, except for names, IDs and times."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Capture, Shell, assert_matches_capture, mask_cluster_details

pytestmark = pytest.mark.lab

CONF = "cores: 1\nmemory: 64\nname: vm{vmid}\nscsihw: virtio-scsi-pci\n"


@pytest.fixture(scope="class")
def nodes(formed_lab: Lab) -> Iterator[Shell]:
    """Yield the cluster with the guests that existed when the captures were taken."""
    shell = Shell(formed_lab)
    for node, vmids in ((1, (100, 101)), (2, (200,)), (3, (300,))):
        for vmid in vmids:
            path = f"/etc/pve/nodes/pve0{node}/qemu-server/{vmid}.conf"
            shell.until("pve01", f"printf '{CONF.format(vmid=vmid)}' > {path}")
    yield shell
    formed_lab.restore()
    shell.out("pve01", "rm -f /etc/pve/nodes/*/*/*.conf")


def stop_corosync(shell: Shell, *nodes: str) -> Iterator[Shell]:
    """Stop corosync on *nodes*, yield the shell, and start corosync again afterwards."""
    for node in nodes:
        shell.out(node, "systemctl stop corosync")
    shell.until("pve01", f"corosync-quorumtool -s | grep -q 'Total votes: *{3 - len(nodes)}'")
    shell.until("pve01", f"[ $(grep -c '\"online\": 1' /etc/pve/.members) = {3 - len(nodes)} ]")
    yield shell
    for node in nodes:
        shell.out(node, "systemctl start corosync")
    shell.lab.settle()


@pytest.fixture(scope="class")
def two_of_three(nodes: Shell) -> Iterator[Shell]:
    """Yield the cluster with corosync stopped on pve03."""
    yield from stop_corosync(nodes, "pve03")


@pytest.fixture(scope="class")
def inquorate(nodes: Shell) -> Iterator[Shell]:
    """Yield the cluster with corosync running only on pve01, which therefore has no quorum."""
    yield from stop_corosync(nodes, "pve02", "pve03")


class TestWithQuorum:
    @pytest.mark.parametrize(
        ("node", "case"),
        [
            ("pve01", "pvecm/status-3of3-twolinks-fresh"),
            ("pve03", "pvecm/nodes-fresh"),
            ("pve01", "pvecm/expected-0"),
            ("pve01", "pvecm/expected-3-again"),
            ("pve01", "pvecm/apiver"),
            ("pve01", "pvecm/bad-subcommand"),
            ("pve01", "pvecm/updatecerts"),
            ("pve01", "pvecm/updatecerts-force"),
            ("pve01", "pve/pveversion"),
            ("pve01", "pve/pveversion-v"),
            ("pve01", "pve/touch-same-vmid-other-node"),
            ("pve01", "pve/touch-same-vmid-as-lxc"),
            ("pve01", "pve/mv-to-unknown-node"),
            ("pve01", "qm/config-novm"),
            ("pve01", "qm/create-exists"),
            ("pve02", "qm/start-missing"),
            ("pve01", "qm/noquorum-config"),
            ("pve01", "qm/unlock"),
            ("pve01", "qm/status-stopped"),
            ("pve01", "pct/list-empty"),
        ],
    )
    def test_emulated_command_matches_its_capture_in_a_quorate_cluster(
        self, nodes: Shell, node: str, case: str
    ) -> None:
        assert_matches_capture(nodes, node, case)

    def test_qm_stop_on_a_node_that_does_not_own_the_vm_fails_as_captured(self, nodes: Shell) -> None:
        genuine = Capture.read("qm/stop-wrong-node")
        code, out, err = nodes.run("pve03", "qm stop 100")
        assert (code, out, mask_cluster_details(err)) == (
            genuine.code,
            "",
            mask_cluster_details(genuine.err).replace("pve1", "pve3"),
        )

    def test_qm_stop_of_a_stopped_vm_succeeds_without_output(self, nodes: Shell) -> None:
        assert nodes.run("pve01", "qm stop 100") == (0, "", "")

    def test_moving_guest_configs_between_node_directories_matches_the_captures(self, nodes: Shell) -> None:
        assert_matches_capture(nodes, "pve01", "pve/mv-quorate")
        nodes.out("pve01", "mv /etc/pve/nodes/pve02/qemu-server/101.conf /etc/pve/nodes/pve01/qemu-server/")
        nodes.out("pve01", "sed -i '/scsihw/d' /etc/pve/nodes/pve01/qemu-server/101.conf")
        assert_matches_capture(nodes, "pve01", "pve/mv-f-over-existing-other-vmid")
        nodes.out("pve01", "mv /etc/pve/nodes/pve02/qemu-server/200.conf /etc/pve/nodes/pve01/qemu-server/101.conf")
        nodes.out("pve02", f"printf '{CONF.format(vmid=200)}' > /etc/pve/nodes/pve02/qemu-server/200.conf")


class TestGuests:
    @pytest.fixture
    def shell(self, formed_lab: Lab) -> Iterator[Shell]:
        """Yield the lab's shell, and remove all guests afterwards."""
        shell = Shell(formed_lab)
        yield shell
        for node in formed_lab.names:
            shell.out(
                node, "for f in /run/qemu-server/*.pid /run/pvelab/lxc/*.pid; do [ -e $f ] && kill $(<$f); done; :"
            )
            shell.out(node, "rm -rf /var/lib/vz/images")
        shell.out("pve01", "rm -f /etc/pve/nodes/*/*/*.conf")

    def test_qm_list_and_status_match_the_captures_for_stopped_and_running_vms(self, shell: Shell) -> None:
        assert_matches_capture(shell, "pve01", "qm/list-empty")
        shell.out("pve01", "qm create 100 --name web1 --memory 64 --cores 1 --scsi0 local:1")
        assert_matches_capture(shell, "pve01", "qm/list")
        shell.out("pve01", "qm create 101 --name tiny --memory 32 --scsi0 local:0.1 && qm start 101")
        assert_matches_capture(shell, "pve01", "qm/list-running")
        assert_matches_capture(shell, "pve01", "qm/status-running")

    def test_pct_create_config_status_and_list_match_the_captures(self, shell: Shell) -> None:
        assert_matches_capture(shell, "pve01", "pct/list-empty")
        genuine = Capture.read("pct/create-110")
        code, out, err = shell.run("pve01", genuine.command)
        # The capture continues with a message about the template's unknown architecture.
        assert (code, out, err) == (0, "".join(genuine.out.splitlines(keepends=True)[:2]), "")
        assert_matches_capture(shell, "pve01", "pct/config-110")
        assert_matches_capture(shell, "pve01", "pct/status")
        assert_matches_capture(shell, "pve01", "pct/list")
        shell.out("pve01", "pct create 111 local:vztmpl/x.tar.gz --rootfs local:1 --hostname ct111")
        assert_matches_capture(shell, "pve01", "pct/list-two")

    def test_qm_create_writes_a_sorted_config_with_the_generated_default_options(
        self, shell: Shell, capture: Callable[[str], Capture]
    ) -> None:
        shell.out("pve01", "qm create 100 --name web1 --memory 64 --cores 1 --net0 virtio,bridge=vmbr0 --scsi0 local:1")
        config = dict(line.split(": ", 1) for line in shell.out("pve01", "qm config 100").splitlines())
        assert list(config) == sorted(config)
        assert config["boot"] == "order=scsi0;net0"
        assert config["scsi0"] == "local:100/vm-100-disk-0.raw,size=1G"
        assert re.fullmatch(r"virtio=BC:24:11(:[0-9A-F]{2}){3},bridge=vmbr0", config["net0"])
        assert {"meta", "smbios1", "vmgenid"} < set(config)


@pytest.mark.parametrize(
    "case",
    [
        "pvecm/status-1down",
        "pvecm/nodes-1down",
        "pvecm/expected-1-with-2up",
        "pvecm/expected-5-with-2up",
        "pvecm/expected-2-with-2up",
    ],
)
class TestWithOneNodeDown:
    def test_emulated_pvecm_matches_its_capture_with_one_node_down(self, two_of_three: Shell, case: str) -> None:
        assert_matches_capture(two_of_three, "pve01", case)
        two_of_three.out("pve01", "pvecm expected 3")


class TestWithoutQuorum:
    @pytest.mark.parametrize(
        "case",
        [
            "pvecm/status-noquorum",
            "pve/noquorum-append",
            "pve/noquorum-cat",
            "pve/noquorum-cp",
            "pve/noquorum-echo",
            "pve/noquorum-mv",
            "pve/noquorum-mv-n",
            "pve/noquorum-python-errno",
            "pve/noquorum-rm",
            "pve/noquorum-rm-f",
            "pve/noquorum-sed",
            "pve/noquorum-touch",
            "qm/noquorum-config",
            "qm/noquorum-set",
        ],
    )
    def test_emulated_command_matches_its_capture_on_a_node_without_quorum(self, inquorate: Shell, case: str) -> None:
        assert_matches_capture(inquorate, "pve01", case)

    def test_etc_pve_files_lose_their_write_permission_bits_without_quorum(self, inquorate: Shell) -> None:
        genuine = mask_cluster_details(Capture.read("pve/noquorum-ls-l").out).splitlines()
        shown = mask_cluster_details(
            inquorate.out("pve01", "ls -la /etc/pve/nodes/pve01/qemu-server; mount | grep /etc/pve")
        ).splitlines()
        assert [line.split()[:4] for line in shown] == [line.split()[:4] for line in genuine]
        assert shown[-1] == genuine[-1]

    @pytest.mark.parametrize("command", ["qm start 100", "qm create 999 --memory 64", "pct create 999 local:vztmpl/x"])
    def test_starting_or_creating_a_guest_is_refused_without_quorum(self, inquorate: Shell, command: str) -> None:
        assert inquorate.run("pve01", command) == (255, "", "cluster not ready - no quorum?\n")


def test_pvecm_expected_1_makes_a_single_remaining_node_quorate(shell: Shell) -> None:
    for node in ("pve02", "pve03"):
        shell.out(node, "systemctl stop corosync")
    shell.until("pve01", "[ $(stat -c %A /etc/pve/local) = lr-xr-xr-x ]")
    assert shell.run("pve01", "pvecm expected 1") == (0, "", "")
    shell.until("pve01", "[ $(stat -c %A /etc/pve/local) = lrwxr-xr-x ]")
    genuine = Capture.read("pvecm/status-after-expected1-lone")
    assert mask_cluster_details(shell.out("pve01", "pvecm status")) == mask_cluster_details(genuine.out)


class TestDaemonsStopped:
    def test_pvecm_qm_and_pct_fail_as_captured_while_pmxcfs_is_stopped(self, shell: Shell) -> None:
        genuine = Capture.read("pve/pmxcfs-stopped")
        # The capture's ha-manager lines are not compared. Its lines after `touch` come from corosync and the shell.
        shell.out("pve02", "systemctl stop pve-cluster")
        expected = "\n".join([*genuine.err.splitlines()[:4], ""])
        for command in ("pvecm status", "qm list", "pct list"):
            assert shell.run("pve02", command) == (111, "", expected)
        assert shell.out("pve02", "touch /etc/pve/x && rm /etc/pve/x && ls -A /etc/pve") == ""
        assert not shell.ok("pve02", "cat /root/.ssh/authorized_keys")
        shell.out("pve02", "systemctl start pve-cluster")
        assert "corosync.conf" in shell.out("pve02", "ls /etc/pve")

    def test_pvecm_and_writes_to_etc_pve_fail_as_captured_while_corosync_is_stopped(self, shell: Shell) -> None:
        shell.out("pve02", "systemctl stop corosync")
        genuine = Capture.read("pve/corosync-stopped")
        shell.until("pve02", "grep -q '\"quorate\": 0' /etc/pve/.members")
        code, out, err = shell.run("pve02", "pvecm status; echo rc=$?; pvecm nodes; echo rc=$?; touch /etc/pve/x")
        assert mask_cluster_details(out) == mask_cluster_details("\n".join(genuine.out.splitlines()[:9]) + "\n")
        assert err == f"{2 * genuine.err.splitlines(keepends=True)[0]}{genuine.err.splitlines(keepends=True)[-1]}"
        assert code == 1
        # Without corosync, pmxcfs keeps reporting the last known online state of each node.
        assert shell.out("pve02", "grep -c '\"online\": 1' /etc/pve/.members") == "3\n"


@pytest.mark.parametrize("case", ["pvecm/status-before-create", "pvecm/nodes-before-create"])
def test_pvecm_status_and_nodes_match_the_captures_on_a_standalone_node(blank: Shell, case: str) -> None:
    assert_matches_capture(blank, "pve01", case)


def test_etc_pve_is_writable_on_a_standalone_node(blank: Shell) -> None:
    assert blank.out("pve01", "touch /etc/pve/x; stat -c %A /etc/pve/local; cat /etc/pve/.members") == (
        'lrwxr-xr-x\n{\n"nodename": "pve01",\n"version": 0\n}\n'
    )


@pytest.fixture(scope="module")
def blank(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """Yield a lab whose nodes are all standalone."""
    lab = Lab.up(tmp_path_factory.mktemp("blank"), blank=True, block=free_block(117), tied=True)
    yield Shell(lab)
    lab.down()
