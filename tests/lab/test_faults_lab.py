"""Test each fault that the lab can inject, as observed from the other nodes and from the workstation."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Iterator

import pytest

from lab.client import Lab
from lab.errors import LabError
from tests.support.waiting import wait_until

pytestmark = pytest.mark.lab


def votes(lab: Lab, node: str) -> int:
    _, out, _ = lab.exec(node, ["corosync-quorumtool", "-s"])
    return int(out.partition(b"Total votes:")[2].split()[0]) if b"Total votes:" in out else 0


def quorate(lab: Lab, node: str) -> bool:
    status, _, _ = lab.exec(node, ["corosync-quorumtool", "-s"])
    return status == 0


def connected_links(lab: Lab, node: str) -> int:
    _, out, _ = lab.exec(node, ["corosync-cfgtool", "-n"])
    return out.count(b"enabled connected")


def ring_id(lab: Lab, node: str) -> bytes:
    _, out, _ = lab.exec(node, ["corosync-quorumtool", "-s"])
    return out.partition(b"Ring ID:")[2].split()[0]


@contextlib.contextmanager
def connect_to_sshd(lab: Lab, node: str, *, link: int = 0) -> Iterator[socket.socket]:
    spec = lab.spec.members[lab.names.index(node)]
    with socket.create_connection((spec.outside(link), 2222), timeout=10) as connection:
        connection.settimeout(5)
        yield connection


def receives_nothing(connection: socket.socket) -> bool:
    """Return whether one second passes without data, end of file or a reset on the connection."""
    connection.settimeout(1)
    try:
        connection.recv(1)
    except TimeoutError:
        return True
    return False


def sends_ssh_banner(lab: Lab, node: str, *, link: int = 0) -> bool:
    with connect_to_sshd(lab, node, link=link) as connection:
        try:
            return connection.recv(4) == b"SSH-"
        except OSError:
            return False


def test_lab_keeps_its_membership_while_corosync_stalls_for_over_a_second(lab: Lab) -> None:
    ring = ring_id(lab, "pve01")

    status, _, _ = lab.exec("pve03", ["sh", "-c", "pkill -STOP -x corosync && sleep 1.3 && pkill -CONT -x corosync"])
    lab.settle()

    assert status == 0
    assert [ring_id(lab, node) for node in lab.names] == [ring] * 3


def test_killed_lab_node_leaves_the_membership_and_restarts_with_its_disk_intact(lab: Lab) -> None:
    boots = lab.status()["nodes"][2]["boots"]
    lab.exec("pve03", ["sh", "-c", "echo kept > /var/lib/mark; echo lost > /run/mark"])

    lab.kill("pve03")

    assert lab.status()["nodes"][2]["state"] == "off"
    assert lab.status()["nodes"][2]["pid"] is None
    wait_until(lambda: votes(lab, "pve01") == 2)
    lab.start("pve03")
    lab.wait_quorate()
    assert lab.exec("pve03", ["cat", "/var/lib/mark"])[1] == b"kept\n"
    assert lab.exec("pve03", ["test", "-e", "/run/mark"])[0] == 1
    assert lab.status()["nodes"][2]["boots"] == boots + 1


def test_killed_lab_node_does_not_close_or_reset_its_open_connections(lab: Lab) -> None:
    with connect_to_sshd(lab, "pve02") as connection:
        assert connection.recv(4) == b"SSH-"
        while not receives_nothing(connection):
            pass

        lab.kill("pve02")

        assert receives_nothing(connection)


def test_lab_refuses_exec_and_kill_on_a_powered_off_node_and_start_on_a_running_node(lab: Lab) -> None:
    lab.kill("pve02")

    with pytest.raises(LabError, match="pve02 is powered off"):
        lab.exec("pve02", ["true"])
    with pytest.raises(LabError, match="pve02 is powered off"):
        lab.kill("pve02")
    with pytest.raises(LabError, match="pve01 is already running"):
        lab.start("pve01")


def test_ssh_connection_to_a_powered_off_lab_node_hangs(lab: Lab) -> None:
    lab.kill("pve02")

    with connect_to_sshd(lab, "pve02") as connection:
        assert receives_nothing(connection)


def test_connection_to_a_lab_node_is_reset_when_sshd_is_stopped(lab: Lab) -> None:
    lab.exec("pve02", ["systemctl", "stop", "ssh"])
    try:
        # The reset may arrive before connect() returns.
        with pytest.raises(ConnectionResetError), connect_to_sshd(lab, "pve02") as connection:
            connection.recv(1)
    finally:
        lab.exec("pve02", ["systemctl", "start", "ssh"])


def test_lab_bmc_switches_node_power_and_rejects_an_unknown_action(lab: Lab) -> None:
    assert lab.bmc("pve03") == "on"
    assert lab.bmc("pve03", "off") == "off"
    assert lab.status()["nodes"][2]["state"] == "off"
    assert lab.bmc("pve03", "off") == "off"
    assert lab.bmc("pve03", "on") == "on"
    assert lab.status()["nodes"][2]["state"] == "running"
    with pytest.raises(LabError, match="unknown BMC action 'reset'"):
        lab.bmc("pve03", "reset")


def test_frozen_lab_node_stops_responding_and_resumes_its_processes_when_thawed(lab: Lab) -> None:
    lab.exec(
        "pve03", ["sh", "-c", "(while :; do date +%s.%N > /run/tick; sleep 0.01; done) >/dev/null 2>&1 </dev/null &"]
    )

    lab.freeze("pve03")

    assert lab.status()["nodes"][2]["state"] == "frozen"
    wait_until(lambda: votes(lab, "pve01") == 2)
    with pytest.raises(LabError, match="pve03 is frozen"):
        lab.exec("pve03", ["true"])
    with connect_to_sshd(lab, "pve03") as connection:
        assert receives_nothing(connection)
    lab.thaw("pve03")
    assert lab.status()["nodes"][2]["state"] == "running"
    lab.wait_quorate()
    tick = lab.exec("pve03", ["cat", "/run/tick"])[1]
    wait_until(lambda: lab.exec("pve03", ["cat", "/run/tick"])[1] != tick)
    lab.exec("pve03", ["pkill", "-f", "run/tick"])


def test_cutting_one_corosync_link_disconnects_it_without_changing_the_membership(lab: Lab) -> None:
    before = ring_id(lab, "pve01")

    lab.cut("pve02", link=1)

    assert lab.status()["nodes"][1]["cut"] == [1]
    wait_until(lambda: connected_links(lab, "pve01") == 3)
    wait_until(lambda: connected_links(lab, "pve02") == 2)
    assert ring_id(lab, "pve01") == before
    assert not responds_within_a_second(lab, "pve02", link=1)
    assert sends_ssh_banner(lab, "pve02", link=0)
    lab.heal("pve02", link=1)
    wait_until(lambda: connected_links(lab, "pve02") == 4)
    assert ring_id(lab, "pve01") == before


def responds_within_a_second(lab: Lab, node: str, *, link: int) -> bool:
    with connect_to_sshd(lab, node, link=link) as connection:
        return not receives_nothing(connection)


def test_lab_node_with_both_links_cut_loses_quorum_and_stays_cut_after_a_restart(lab: Lab) -> None:
    lab.cut("pve03")
    wait_until(lambda: not quorate(lab, "pve03"))
    wait_until(lambda: votes(lab, "pve01") == 2)

    lab.kill("pve03")
    lab.start("pve03")

    wait_until(lambda: votes(lab, "pve03") == 1)
    assert votes(lab, "pve01") == 2
    lab.heal("pve03")
    lab.wait_quorate()


def test_node_cut_off_from_the_workstation_stays_a_member_and_keeps_open_connections(lab: Lab) -> None:
    with connect_to_sshd(lab, "pve01") as connection:
        assert connection.recv(4) == b"SSH-"
        while not receives_nothing(connection):
            pass
        connection.sendall(b"SSH-2.0-test\r\n")
        while not receives_nothing(connection):
            pass

        lab.cut("pve01", outside=True)

        assert lab.status()["nodes"][0]["outside_cut"] == [0, 1]
        assert not responds_within_a_second(lab, "pve01", link=0)
        assert not responds_within_a_second(lab, "pve01", link=1)
        # This is not a valid SSH packet, so sshd closes the connection as soon as it reads it.
        connection.sendall(struct.pack(">II", 1 << 30, 0))
        assert receives_nothing(connection)
        assert votes(lab, "pve01") == 3
        lab.heal("pve01", outside=True)
        assert not receives_nothing(connection)


def test_connection_opened_during_a_workstation_link_cut_works_after_the_link_heals(lab: Lab) -> None:
    lab.cut("pve01", link=0, outside=True)
    assert sends_ssh_banner(lab, "pve01", link=1)

    with connect_to_sshd(lab, "pve01", link=0) as connection:
        assert receives_nothing(connection)
        lab.heal("pve01", link=0, outside=True)
        connection.settimeout(5)
        assert connection.recv(4) == b"SSH-"


def test_majority_side_of_a_lab_network_partition_keeps_quorum(lab: Lab) -> None:
    lab.partition(["pve01", "pve02"], ["pve03"])

    assert lab.status()["partition"] == [["pve01", "pve02"], ["pve03"]]
    wait_until(lambda: votes(lab, "pve03") == 1)
    wait_until(lambda: votes(lab, "pve01") == 2)
    assert quorate(lab, "pve01")
    assert not quorate(lab, "pve03")
    assert sends_ssh_banner(lab, "pve03")
    lab.join()
    lab.wait_quorate()


def test_partition_with_one_group_puts_the_remaining_nodes_on_the_other_side(lab: Lab) -> None:
    lab.partition(["pve02"])

    assert lab.status()["partition"] == [["pve02"], ["pve01", "pve03"]]
    wait_until(lambda: votes(lab, "pve01") == 2)


@pytest.mark.parametrize(
    ("groups", "reason"),
    [
        ([["pve01", "pve02", "pve03"]], "needs two sides"),
        ([["pve01"], ["pve01", "pve02"]], "on one side"),
        ([["pve01"], ["pve7"]], "no node 'pve7'"),
    ],
)
def test_lab_rejects_a_partition_with_one_side_or_a_repeated_or_unknown_node(
    lab: Lab, groups: list[list[str]], reason: str
) -> None:
    with pytest.raises(LabError, match=reason):
        lab.partition(*groups)


def test_hung_pmxcfs_blocks_reads_of_etc_pve_until_the_fault_is_cleared(lab: Lab) -> None:
    lab.hang("pve02")

    assert lab.status()["nodes"][1]["hung"] is True
    with pytest.raises(TimeoutError):
        lab.exec("pve02", ["cat", "/etc/pve/.members"], timeout=1)
    assert votes(lab, "pve02") == 3
    lab.unhang("pve02")
    assert lab.exec("pve02", ["cat", "/etc/pve/.members"], timeout=10)[0] == 0


def test_hung_pmxcfs_stays_hung_after_the_node_is_frozen_and_thawed(lab: Lab) -> None:
    lab.hang("pve02")
    lab.freeze("pve02")
    lab.thaw("pve02")

    with pytest.raises(TimeoutError):
        lab.exec("pve02", ["cat", "/etc/pve/.members"], timeout=1)
    lab.unhang("pve02")


def test_killing_a_lab_node_with_a_hung_pmxcfs_clears_the_hang(lab: Lab) -> None:
    lab.hang("pve02")

    lab.kill("pve02")

    assert lab.status()["nodes"][1]["hung"] is False


def test_simulated_clock_skew_shifts_the_date_command_until_it_is_reset(lab: Lab) -> None:
    def clock_offset() -> float:
        return float(lab.exec("pve02", ["date", "+%s.%N"])[1]) - time.time()

    lab.skew("pve02", 90.0)

    assert clock_offset() == pytest.approx(90, abs=2)
    assert lab.exec("pve02", ["date", "-u", "-d", "@0", "+%Y"])[1] == b"1970\n"
    assert lab.status()["nodes"][1]["date_skew"] == 90.0
    lab.skew("pve02", -90.0)
    assert clock_offset() == pytest.approx(-90, abs=2)
    lab.skew("pve02", 0.0)
    assert clock_offset() == pytest.approx(0, abs=2)
    assert lab.exec("pve02", ["sh", "-c", "head -c 4 /usr/bin/date; ls /usr/bin/date.real"])[1] == b"\x7fELF"


def test_simulated_latency_changes_the_ping_time_but_not_reachability(lab: Lab) -> None:
    lab.latency("pve02", 12.5)

    status, out, _ = lab.exec("pve02", ["ping", "-c", "1", "-W", "1", "10.77.0.1"])
    assert status == 0
    assert b"time=12.5" in out
    assert lab.exec("pve02", ["ping", "-c", "1", "-W", "1", "10.77.0.99"])[0] == 1
    lab.latency("pve02", None)
    assert b"time=12.5" not in lab.exec("pve02", ["ping", "-c", "1", "10.77.0.1"])[1]


def test_lab_rejects_an_out_of_range_clock_skew_or_latency(lab: Lab) -> None:
    with pytest.raises(LabError, match="at most ten years"):
        lab.skew("pve01", 1e12)
    with pytest.raises(LabError, match="between 0 and 60000 ms, not -1"):
        lab.latency("pve01", -1.0)
