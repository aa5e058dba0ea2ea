"""Requirements that a cluster, and the network between it and a new node, must meet before that node joins."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from testinfra.host import Host

from parsers import corosync_quorumtool
from parsers.corosync_conf import CorosyncConf
from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.features.corosync.link_edit import link_port

UDP_LISTENER = """\
import socket, sys
address, port, wanted = sys.argv[1], int(sys.argv[2]), set(sys.argv[3:])
ear = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
ear.bind((address, port))
ear.settimeout(5)
try:
    while wanted:
        wanted.discard(ear.recvfrom(9)[1][0])
except TimeoutError:
    print(*sorted(wanted))
"""
"""A program that waits for a UDP packet from each given address and prints the addresses from which none arrived."""


@pytest.fixture
def quorum(host: Host, members: dict[str, Host]) -> QuorumStatus:
    """Return the quorum status that the node under test reports. Skip the test if the node is not a member."""
    if host.check_output("uname -n") not in members:
        pytest.skip("the node is not a cluster member")
    return corosync_quorumtool.read(host.run("corosync-quorumtool -s").stdout)


def test_cluster_is_quorate_and_all_nodes_are_online(quorum: QuorumStatus) -> None:
    assert quorum.quorate
    assert quorum.total_votes == quorum.highest_expected


def test_cluster_keeps_quorum_during_the_join(quorum: QuorumStatus) -> None:
    if quorum.node_count == 1:
        pytest.skip("a one-node cluster always loses quorum until the second node is online")
    assert quorum.total_votes >= (quorum.highest_expected + 1) // 2 + 1


def test_all_members_have_the_same_authkey(members: dict[str, Host]) -> None:
    keys = {name: host.check_output("sha256sum </etc/corosync/authkey") for name, host in members.items()}
    assert len(set(keys.values())) <= 1, keys


def test_corosync_configuration_is_not_locked(member: Host) -> None:
    assert not member.file("/etc/pve/priv/lock/file-corosync_conf").exists


def test_corosync_packets_arrive_on_every_link(
    newcomer: Host, members: dict[str, Host], conf: CorosyncConf | None
) -> None:
    """Only the direction from the members to the new node is tested, because corosync holds the members' ports."""
    if conf is None:
        pytest.skip("no cluster member was given")
    member_nodes = [node for node in conf.nodes if node.name in members]
    for link, address in member_nodes[0].addresses:
        source = re.search(r" src (\S+)", newcomer.check_output("ip -o route get %s", address))
        assert source, f"no route for link {link}"
        port, member_addresses = str(link_port(conf, link)), [dict(node.addresses)[link] for node in member_nodes]
        with ThreadPoolExecutor(1) as executor:
            missing_senders = executor.submit(
                newcomer.check_output,
                f"python3 -c %s{' %s' * (2 + len(member_addresses))}",
                UDP_LISTENER,
                source[1],
                port,
                *member_addresses,
            )
            while not missing_senders.done():
                for host in members.values():
                    host.run("bash -c %s", f"echo >/dev/udp/{source[1]}/{port}")
        assert missing_senders.result() == "", f"link {link}, UDP port {port}"
