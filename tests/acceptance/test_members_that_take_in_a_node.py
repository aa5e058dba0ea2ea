"""What has to hold of a cluster that is to take in one more node, and between the two."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
from testinfra.host import Host

from parsers import corosync_quorumtool
from parsers.corosync_conf import CorosyncConf
from parsers.corosync_quorumtool import QuorumStatus
from pvefleet.corosync.link_edit import link_port

HEARS = """\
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
"""Listens until every one of the addresses was heard, and names those that were not."""


@pytest.fixture
def quorum(host: Host, members: dict[str, Host]) -> QuorumStatus:
    """What a member sees of the cluster."""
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
    """From the members alone: on them, corosync itself has the ports."""
    if conf is None:
        pytest.skip("no cluster member was given")
    there = [node for node in conf.nodes if node.name in members]
    for link, address in there[0].addresses:
        own = re.search(r" src (\S+)", newcomer.check_output("ip -o route get %s", address))
        assert own, f"no route for link {link}"
        port, theirs = str(link_port(conf, link)), [dict(node.addresses)[link] for node in there]
        with ThreadPoolExecutor(1) as aside:
            unheard = aside.submit(
                newcomer.check_output, f"python3 -c %s{' %s' * (2 + len(theirs))}", HEARS, own[1], port, *theirs
            )
            while not unheard.done():
                for host in members.values():
                    host.run("bash -c %s", f"echo >/dev/udp/{own[1]}/{port}")
        assert unheard.result() == "", f"link {link}, UDP port {port}"
