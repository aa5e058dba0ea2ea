"""Form a cluster from four standalone nodes with `pvecm` alone, then shrink it to one node.

The tests form one scenario whose phases are fixtures. It reproduces the failures that were captured on real nodes, and
applies the same repairs.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Capture, Shell, mask_cluster_details, with_lab_node_names
from tests.support.labs import shared_lab

pytestmark = [pytest.mark.lab, pytest.mark.chained]

FIRST_BLOCK = 127
LOCK = "/etc/pve/priv/lock/file-corosync_conf"
CORE = "/etc/pve/corosync.conf"
MEMBERS = "corosync-quorumtool -l | awk '$1 ~ /^[0-9]+$/ {print $3}'"
WRITABLE = "touch /etc/pve/probe && rm /etc/pve/probe"
FINGERPRINT = re.compile(r"\b(?:[0-9A-F]{2}:){31}[0-9A-F]{2}\b")
BACKUP = re.compile(r"config-\d+\.sql")
# Run the join detached, as an operator would, so that it outlives the login session that started it.
DETACHED = "systemd-run -q --unit=join --collect bash -c 'exec >/root/join.log 2>&1; {}'"
RESET = """
systemctl stop pve-ha-lrm pve-ha-crm pve-cluster corosync
pmxcfs -l
rm -f /etc/pve/corosync.conf
find /etc/corosync /var/lib/corosync -mindepth 1 -delete
kill $(cat /run/pve-cluster.pid)
while mountpoint -q /etc/pve; do sleep 0.1; done
systemctl start pve-cluster pve-ha-crm pve-ha-lrm
"""


@dataclass(frozen=True, slots=True)
class GrowingCluster:
    """Four nodes, of which at least pve01 is a member, with pve01's certificate fingerprint and root password."""

    shell: Shell
    fingerprint: str
    password: str

    def script(self, node: str, case: str) -> str:
        """Return a captured command, adapted to the lab node's addresses and the lab's password and fingerprint."""
        command = with_lab_node_names(Capture.read(case).command).partition("   #")[0]
        command = re.sub(
            r"--link(\d) \S+", lambda link: f"--link{link[1]} 10.7{7 + int(link[1])}.0.{node[-1]}", command
        )
        command = re.sub(r"\b10\.77\.0\.1(\d)\b", r"10.77.0.\1", command)
        command = command.replace("' PW ", f"' '{self.password}' ")
        return FINGERPRINT.sub(self.fingerprint, command)

    def hold(self, node: str, case: str) -> None:
        """Run a captured command on a node and compare output, errors and exit code."""
        genuine = Capture.read(case)
        code, out, err = self.shell.run(node, self.script(node, case))
        assert (_shape(out), _shape(err), code) == (_shape(genuine.out), _shape(genuine.err), genuine.code)

    def assert_matches_terminal_capture(self, node: str, case: str) -> None:
        """Compare with a capture from a terminal, where errors are mixed into the output and the password is typed."""
        genuine = Capture.read(case)
        code, out, err = self.shell.run(node, f"echo '{self.password}' | {self.script(node, case)}")
        _prompt, _, expected = genuine.out.partition("\n")
        assert (_shape(out + err), code) == (_shape(expected.removeprefix("\n")), genuine.code)

    def join(self, node: str) -> str:
        """Return the command that joins *node* to the cluster over the API."""
        links = f"--link0 10.77.0.{node[-1]} --link1 10.78.0.{node[-1]}"
        return f"echo {self.password} | pvecm add 10.77.0.1 --fingerprint {self.fingerprint} {links}"

    def await_members(self, *nodes: str) -> None:
        """Wait until each of *nodes* reports exactly these nodes as members and can write to /etc/pve."""
        for node in nodes:
            self.shell.until(node, f'[ "$({MEMBERS})" = "{chr(10).join(nodes)}" ] && {WRITABLE}')


def _shape(text: str) -> str:
    return BACKUP.sub("config-*.sql", FINGERPRINT.sub("FINGERPRINT", mask_cluster_details(text)))


def _expected_join_output(node: str) -> str:
    """Return what a real join over the API prints after the cluster has accepted the request."""
    text = _shape(Capture.read("recipes/A1-join-api-no-tty").out).replace("pve4", _shape(node))
    return text[text.index("stopping pve-cluster") :]


@pytest.fixture(scope="module")
def blank(tmp_path_factory: pytest.TempPathFactory) -> Shell:
    """Return the shell of a lab with four standalone nodes."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("membership")
        return Lab.up(directory, nodes=4, blank=True, block=free_block(FIRST_BLOCK), tied=True)

    return Shell(shared_lab("membership", start))


@pytest.fixture(scope="module")
def one_member(blank: Shell) -> GrowingCluster:
    """Create a cluster with two links on pve01."""
    genuine = Capture.read("pvecm/create-onelink")
    result = blank.run("pve01", "pvecm create gxtest --link0 10.77.0.1 --link1 10.78.0.1")
    assert result == (0, genuine.out, genuine.err)
    blank.until("pve01", f"[ -e /etc/pve/local/pve-ssl.pem ] && {WRITABLE}")
    certificate = "openssl x509 -noout -fingerprint -sha256 -in /etc/pve/local/pve-ssl.pem"
    fingerprint = blank.out("pve01", certificate).strip().partition("=")[2]
    return GrowingCluster(blank, fingerprint, blank.lab.state.root_password.read_text().strip())


@pytest.fixture(scope="module")
def two_members(one_member: GrowingCluster) -> GrowingCluster:
    """Join pve02 over SSH, after authorising its key on pve01 and adding pve01's host key to its known hosts."""
    shell = one_member.shell
    key = shell.out("pve02", "cat /root/.ssh/id_rsa.pub").strip()
    host_key = shell.out("pve01", "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub").strip()
    shell.out("pve01", f"echo '{key}' >> /etc/pve/priv/authorized_keys")
    shell.out("pve02", f"echo '10.77.0.1 {host_key}' >> /root/.ssh/known_hosts")
    out = shell.out("pve02", "pvecm add 10.77.0.1 --use_ssh 1 --link0 10.77.0.2 --link1 10.78.0.2 </dev/null")
    assert _shape(out) == f"copy corosync auth key\n{_expected_join_output('pve02')}"
    one_member.await_members("pve01", "pve02")
    return one_member


@pytest.fixture(scope="module")
def stale_joiner(two_members: GrowingCluster) -> GrowingCluster:
    """Join pve03 and pve04 concurrently, so that pve03 starts with a corosync.conf that is one version behind.

    Both nodes are frozen once the cluster has accepted their requests. If pve04, which pve03 does not know, were
    already a member, corosync would neither admit pve03 nor make it exit.
    """
    shell = two_members.shell
    for node in ("pve03", "pve04"):
        shell.out(node, "echo '{\"clusterjoin\": 3}' > /etc/pvelab/durations.json")
        shell.out(node, DETACHED.format(two_members.join(node)))
        shell.until(node, "grep -q 'Join request OK' /root/join.log")
        shell.lab.freeze(node)
    shell.lab.thaw("pve03")
    shell.until("pve03", "[ $(systemctl is-active corosync) = failed ]")
    shell.lab.thaw("pve04")
    return two_members


@pytest.fixture(scope="module")
def four_members(stale_joiner: GrowingCluster) -> GrowingCluster:
    """Complete both joins by copying the cluster's corosync.conf to pve03 manually."""
    shell = stale_joiner.shell
    conf = shell.out("pve01", f"cat {CORE}")
    shell.lab.exec("pve03", ["tee", "/etc/corosync/corosync.conf"], stdin=conf.encode())
    shell.out("pve03", "systemctl reset-failed corosync; systemctl restart corosync")
    stale_joiner.await_members("pve01", "pve02", "pve03", "pve04")
    # The second join request made the cluster lose quorum, so its lock could not be released.
    shell.out("pve01", f"rmdir {LOCK}")
    return stale_joiner


@pytest.fixture
def guest(blank: Shell) -> Iterator[None]:
    """Create a guest on pve03 for the duration of the test."""
    blank.out("pve03", "qm create 100 --memory 16")
    yield
    blank.out("pve03", "qm destroy 100")


class TestOneMember:
    @pytest.mark.parametrize(
        "case", ["create-again", "create-bad-cmdline", "addnode-direct", "delnode-unknown", "delnode-self"]
    )
    def test_invalid_pvecm_commands_on_a_cluster_member_fail_as_captured(
        self, one_member: GrowingCluster, case: str
    ) -> None:
        one_member.hold("pve01", f"pvecm/{case}")

    @pytest.mark.parametrize(
        "case",
        [
            "pvecm/add-no-fingerprint-no-tty",
            "recipes/A1b-join-api-no-tty-wrong-password",
            "recipes/A2a-use-ssh-nothing-seeded",
        ],
    )
    def test_failed_pvecm_add_exits_with_zero_and_records_the_error_in_its_task(
        self, one_member: GrowingCluster, case: str
    ) -> None:
        genuine = Capture.read(case)
        one_member.hold("pve02", case)
        assert genuine.code == 0
        status = (
            one_member.shell.out("pve02", "tail -1 /var/log/pve/tasks/index")
            .strip()
            .partition(":clusterjoin::root@pam: ")[2]
        )
        assert status.partition(" ")[2] == genuine.err.strip()

    def test_pvecm_add_on_a_terminal_prompts_for_the_password_and_rejects_a_wrong_one(
        self, one_member: GrowingCluster
    ) -> None:
        lab = one_member.shell.lab
        known = ["-i", str(lab.identity), "-o", f"UserKnownHostsFile={lab.known_hosts}", "-o", "HostKeyAlias=pve02"]
        login = [*known, "-p", "2222", f"root@{lab.spec.members[1].outside(0)}"]
        script = one_member.script("pve02", "pvecm/add-wrong-password").replace("FP", one_member.fingerprint)
        result = subprocess.run(
            ["ssh", "-tt", *login, script], input=b"pa55w0d\n", capture_output=True, timeout=30, check=True
        )
        output = result.stdout.decode().replace("\r", "").partition("\n")[2]
        assert _shape(output) == _shape(Capture.read("pvecm/add-wrong-password").out).replace("\n\n", "\n")

    def test_pvecm_add_with_mismatched_links_is_refused_as_captured(self, one_member: GrowingCluster) -> None:
        one_member.assert_matches_terminal_capture("pve03", "pvecm/add-links-mismatch")

    def test_pvecm_add_with_a_wrong_fingerprint_fails_and_prints_the_actual_one(
        self, one_member: GrowingCluster
    ) -> None:
        genuine = Capture.read("pvecm/add-wrong-fingerprint").out
        wrong = ":".join(["00"] * 32)
        _, out, err = one_member.shell.run(
            "pve03", f"echo x | pvecm add 10.77.0.1 --fingerprint {wrong} --link0 10.77.0.3"
        )
        assert _shape(out + err) == _shape(genuine.partition("\n")[2])
        assert one_member.fingerprint in err

    @pytest.mark.usefixtures("guest")
    def test_pvecm_add_refuses_to_join_a_node_that_has_guests(self, one_member: GrowingCluster) -> None:
        one_member.assert_matches_terminal_capture("pve03", "pvecm/add-guests-exist-add")

    def test_join_interrupted_after_its_request_makes_a_one_node_cluster_lose_quorum(
        self, one_member: GrowingCluster
    ) -> None:
        """The join dies when it prints its next line, as it would if its login session had ended."""
        shell = one_member.shell
        shell.out("pve02", f"{one_member.join('pve02')} | grep -m1 'Request addition'")
        shell.until("pve01", "corosync-quorumtool -s | grep -q 'Expected votes: *2'")
        shell.until("pve01", "[ $(stat -c %A /etc/pve/local) = lr-xr-xr-x ]")
        one_member.hold("pve01", "pvecm/noquorum-addnode")
        one_member.hold("pve01", "pvecm/noquorum-delnode")
        shell.out("pve02", f"[ ! -e /etc/corosync/authkey ] && [ ! -e {CORE} ] && {WRITABLE}")

        shell.out("pve01", "pvecm expected 1")
        shell.until("pve01", WRITABLE)
        genuine = Capture.read("recipes/A4a-rejoin-api-without-delnode")
        assert [*map(_shape, shell.run("pve02", one_member.join("pve02"))[1:])] == [
            _shape(genuine.out).replace("pve5", "pve2"),
            genuine.err,
        ]
        genuine = Capture.read("recipes/A4a-delnode-half-joined")
        out = shell.run("pve01", with_lab_node_names(genuine.command).replace("pve05", "pve02"))
        assert [*map(_shape, out[1:])] == [
            _shape(genuine.out).replace("node 5", "node 2").replace("pve5", "pve2"),
            genuine.err,
        ]
        shell.until("pve01", WRITABLE)


class TestTwoMembers:
    def test_both_nodes_read_each_others_writes_to_etc_pve_after_a_join(self, two_members: GrowingCluster) -> None:
        for node in ("pve01", "pve02"):
            two_members.shell.out(node, f"echo {node} > /etc/pve/nodes/{node}/said")
        assert {two_members.shell.out(node, "cat /etc/pve/nodes/*/said") for node in ("pve01", "pve02")} == {
            "pve01\npve02\n"
        }

    def test_both_node_certificates_are_signed_by_the_cluster_ca_after_a_join(
        self, two_members: GrowingCluster
    ) -> None:
        two_members.shell.out("pve01", "openssl verify -CAfile /etc/pve/pve-root-ca.pem /etc/pve/nodes/*/pve-ssl.pem")

    def test_member_reaches_a_joined_node_over_ssh_with_its_published_host_key(
        self, two_members: GrowingCluster
    ) -> None:
        known = "-o HostKeyAlias=pve02 -o UserKnownHostsFile=/etc/pve/nodes/pve02/ssh_known_hosts"
        assert two_members.shell.out("pve01", f"ssh -o BatchMode=yes {known} root@10.77.0.2 hostname") == "pve02\n"

    def test_pvecm_add_refuses_a_node_that_is_already_a_member(self, two_members: GrowingCluster) -> None:
        """The output matches the capture, except for the line about guests, which only the captured node had."""
        genuine = Capture.read("pvecm/add-already-member").out
        lines = [line for line in genuine.splitlines()[2:] if "guests" not in line]
        _, out, err = two_members.shell.run("pve02", two_members.join("pve02"))
        assert (out + err).splitlines() == lines


class TestConcurrentJoins:
    def test_first_of_two_concurrent_joins_hangs_with_a_stale_corosync_conf(self, stale_joiner: GrowingCluster) -> None:
        shell = stale_joiner.shell
        expected = _shape(Capture.read("recipes/A5-join-two-at-once-pve4").out.partition("\n")[2])
        assert _shape(shell.out("pve03", "cat /root/join.log")) == expected
        assert shell.out("pve03", "systemctl is-active join; ls /etc/pve; stat -c %A /etc/pve/local") == (
            "active\ncorosync.conf\nlocal\nlxc\nopenvz\nqemu-server\nlr-xr-xr-x\n"
        )

    def test_concurrent_joins_finish_once_the_stale_node_gets_the_current_corosync_conf(
        self, four_members: GrowingCluster
    ) -> None:
        for node in ("pve03", "pve04"):
            log = four_members.shell.until(node, "grep -q 'successfully added' /root/join.log && cat /root/join.log")
            assert _shape(log).endswith(_expected_join_output(node))


class TestNodeRemoval:
    def test_pvecm_delnode_of_a_running_node_keeps_its_files_and_leaves_it_read_only(
        self, four_members: GrowingCluster
    ) -> None:
        shell = four_members.shell
        shell.out("pve01", "qm create 100 --memory 16")
        assert shell.run("pve01", "pvecm delnode pve04") == (0, "Killing node 4\n", "")
        four_members.await_members("pve01", "pve02", "pve03")
        assert "pve-ssl.pem" in shell.out("pve01", "ls /etc/pve/nodes/pve04")
        assert shell.out("pve01", "grep -c root@pve04 /etc/pve/priv/authorized_keys") == "1\n"

        shell.until("pve04", "[ $(stat -c %A /etc/pve/local) = lr-xr-xr-x ]")
        assert shell.out("pve04", "systemctl is-active corosync pve-cluster || :") == "failed\nactive\n"
        assert shell.out("pve04", "grep -c '\"online\": 1' /etc/pve/.members") == "4\n"

    def test_removed_node_rejoins_after_a_reset_once_leftover_guest_configs_are_deleted(
        self, four_members: GrowingCluster
    ) -> None:
        shell = four_members.shell
        shell.out("pve04", RESET)
        assert shell.out("pve04", "ls /etc/pve/nodes; stat -c %A /etc/pve/local").split()[-2:] == [
            "pve04",
            "lrwxr-xr-x",
        ]
        code, out, err = shell.run("pve04", four_members.join("pve04"))
        genuine = Capture.read("recipes/A6-rejoin-blocked-by-leftover-guests")
        assert (code, out, err) == (0, "\n".join(genuine.out.splitlines()[-3:-1]) + "\n", genuine.err)

        shell.out("pve04", "rm -r /etc/pve/nodes/pve01")
        assert _shape(shell.out("pve04", four_members.join("pve04"))).endswith(_expected_join_output("pve04"))
        four_members.await_members("pve01", "pve02", "pve03", "pve04")

    def test_last_surviving_node_removes_the_dead_nodes_with_pvecm_expected_1(
        self, four_members: GrowingCluster
    ) -> None:
        """Each removal loses the forced quorum again, and leaves a lock that blocks the next removal."""
        shell = four_members.shell
        for node in ("pve02", "pve03", "pve04"):
            shell.lab.kill(node)
        shell.until("pve01", "corosync-quorumtool -s | grep -q 'Total votes: *1'")
        genuine = Capture.read("pvecm/delnode-offline")
        for number, left in ((4, 3), (3, 2), (2, 1)):
            shell.out("pve01", "pvecm expected 1")
            shell.until("pve01", WRITABLE)
            if left < 3:
                shell.out("pve01", f"rmdir {LOCK}")
            removed = shell.run("pve01", f"pvecm delnode pve0{number}")
            assert removed == (0, genuine.out.replace("3", str(number)), genuine.err)
            shell.until("pve01", f"corosync-quorumtool -s | grep -q 'Expected votes: *{left}'")
        four_members.await_members("pve01")
        assert not shell.ok("pve01", f"[ -e {LOCK} ]")
