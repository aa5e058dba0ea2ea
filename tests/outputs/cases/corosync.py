"""Cases for corosync and its tools."""

from __future__ import annotations

from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum import corosync, qnetd
from pvefleet.facts.section import PollAnswers
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode

FAILED = ProblemKind.FAILED
_CONF = "/etc/corosync/corosync.conf"


def _answer(node: ReplayNode, name: str) -> PollAnswers:
    return node.answers(*(source for source in (*corosync.SOURCES, *corosync.REACH_SOURCES) if source.name == name))


@reads(
    rows("debian-13/corosync-quorumtool/alone", (False, 2, [(1, "10.77.0.11", True)])),
    rows(
        "pve-9.2/corosync-quorumtool/quorate",
        (True, 3, [(1, "10.77.0.11", True), (2, "10.77.0.12", False), (3, "10.77.0.13", False)]),
    ),
    rows("corosync-3.1.9/corosync-quorumtool/qdevice", (True, 3, [(1, "10.77.0.1", True), (2, "10.77.0.2", False)])),
    failing("debian-13/corosync-quorumtool/stopped", FAILED),
)
def quorum(node: ReplayNode) -> object:
    status = known(corosync.quorum(_answer(node, "quorum")))
    return status.quorate, status.expected_votes, [(peer.nodeid, peer.name, peer.local) for peer in status.members]


@reads(
    rows("debian-13/corosync-cfgtool/links-alone", [{1: "localhost", 12: "disconnected"}]),
    rows(
        "pve-9.2/corosync_cfgtool_s--link1-down-on-pve3-seen-from-pve1",
        [{1: "localhost", 2: "connected", 3: "connected"}, {1: "localhost", 2: "connected", 3: "disconnected"}],
    ),
    failing("debian-13/corosync-cfgtool/links-stopped", FAILED),
)
def links(node: ReplayNode) -> object:
    status = known(corosync.links(_answer(node, "links")))
    return [{peer.nodeid: peer.state for peer in link.peers} for link in status.links]


@reads(
    rows("pve-9.2/corosync_cfgtool_n--link1-down-on-pve3-seen-from-pve1", {2: [True, True], 3: [True, False]}),
    empty("debian-13/corosync-cfgtool/peers-none", {}),
    failing("debian-13/corosync-cfgtool/peers-stopped", FAILED),
)
def reachable_peers(node: ReplayNode) -> object:
    peers = known(corosync.reach(_answer(node, "reach"))).peers
    return {peer.nodeid: [link.connected for link in peer.links] for peer in peers}


@reads(
    rows("debian-13/corosync-cmapctl/state", {"totem.cluster_name": "demo", "totem.token": "10000"}),
    failing("debian-13/corosync-cmapctl/state-stopped", FAILED),
)
def runtime_settings(node: ReplayNode) -> object:
    entries = known(corosync.cmap(_answer(node, "cmap"))).entries
    return {entry.key: entry.value for entry in entries if entry.key in ("totem.cluster_name", "totem.token")}


@reads(
    rows("corosync-3.1.9/corosync_cmapctl--stats-link1-cut", [(3, 1)]),
    rows("debian-13/corosync-cmapctl/statistics-alone", [(12, 0)]),
    failing("debian-13/corosync-cmapctl/statistics-stopped", FAILED),
)
def disconnected_links(node: ReplayNode) -> object:
    return [(link.nodeid, link.link) for link in known(node.facts(HEALTH, "knet").knet) if not link.connected]


@reads(
    rows("pve-9.2/corosync_qdevice_tool--4nodes", ("Connected", "10.77.0.20:5403", (1, 2, 3, 4))),
    failing("debian-13/corosync-qdevice-tool/stopped", FAILED),
)
def qdevice(node: ReplayNode) -> object:
    node.write(_CONF, "quorum {\n  device {\n")
    status = known(corosync.qdevice(_answer(node, "qdevice")))
    return status.state, status.host, status.members


@reads(
    rows("pve-9.2/corosync_qnetd_tool--l debian-13/systemctl/qnetd-active", (True, {"gxtest": [1, 2, 3]})),
    empty("debian-13/corosync-qnetd-tool/no-clusters debian-13/systemctl/qnetd-active", (True, {})),
    failing("debian-13/corosync-qnetd-tool/stopped debian-13/systemctl/qnetd-stopped", (False, {})),
)
def qnetd_clusters(node: ReplayNode) -> object:
    """Run the part of the script that a node sends to the QNetd server."""
    on_server = qnetd._ASK.partition("<<'END'\n")[2].partition("\nEND\n")[0]
    server = qnetd.parse_side(node.name, node.shell(on_server).text).server
    return server.runs, {cluster.name: [client.nodeid for client in cluster.clients] for cluster in server.clusters}


@reads(rows("debian-13/corosync/version", "3.1.9"))
def version(node: ReplayNode) -> object:
    return known(node.facts(HEALTH, "corosync-version").corosync_version)


@reads(
    rows("debian-13/corosync/valid", (True, "")),
    failing(
        "debian-13/corosync/invalid-input debian-13/corosync/invalid-file",
        (False, f"parser error: {_CONF}:1: Line is not opening or closing section or key value"),
    ),
)
def configuration_test(node: ReplayNode) -> object:
    node.write(_CONF)
    result = known(node.facts(HEALTH, "conf-test").conf_test)
    return result.valid, result.error
