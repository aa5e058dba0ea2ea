"""Findings and gates for setting up and removing a QDevice: prerequisites, packages and leftovers."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Sequence

from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.qdevice import (
    NO_ADDRESS_ON_LINK_0,
    NO_LOGIN_AT_QNETD,
    ODD_NUMBER_OF_NODES,
    OFFLINE_NODE_BLOCKS_QDEVICE,
    OTHER_QDEVICE,
    QDEVICE_LEFTOVERS,
    QDEVICE_NOT_INSTALLED,
    QNETD_CERTIFICATE_EXISTS,
    QNETD_HAS_UNKNOWN_CLIENT,
    QNETD_IN_CLUSTER,
    QNETD_NOT_RUNNING,
    QNETD_UNREACHABLE,
    QNETD_USED_BY_OTHERS,
)
from pvefleet.facts.quorum.qnetd import QnetdFacts, QnetdServer, QnetdSide
from pvefleet.features.membership.qdevice_steps import QDEVICE_TASK
from pvefleet.features.membership.removal import is_qdevice_removed
from pvefleet.model.cluster import Cluster
from pvefleet.model.nodes.standing import Standing, cluster_conf, restrict_to_nodelist
from pvefleet.model.quorum.qdevice import is_qdevice_voting
from pvefleet.model.runs.detached_tasks import is_not_running, task_on
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

_NO_FACTS = QnetdFacts("", ())
_SERVICE = "corosync-qnetd"


def parse_qnetd_address(text: str) -> str:
    """Return the normalized IP address of a QNetd server. Raise :class:`UsageError` if *text* is not an IP address."""
    try:
        return str(ipaddress.ip_address(text))
    except ValueError as error:
        hint = "Proxmox VE requires the IP address of the QNetd server. Look it up: getent hosts NAME"
        raise UsageError(f"{text!r} is not a valid IP address", hint=hint) from error


def configured_qnetd_host(cluster: Cluster) -> str:
    """Return the address of the QNetd server in corosync.conf; empty without a QDevice.

    A node that collects its own facts has no hosts.toml, so the cluster cannot be identified by its name in that file.
    """
    record = cluster.corosync_conf if cluster.here else cluster_conf(cluster)
    device = record.conf.qdevice if record else None
    return (device.host or "") if device else ""


def cluster_node_names(cluster: Cluster) -> tuple[str, ...]:
    """Return the names of the cluster's nodes as they appear in hosts.toml."""
    return tuple(node.name for node in restrict_to_nodelist(cluster).nodes)


def qdevice_works(cluster: Cluster, *, address: str) -> bool:
    """Return whether the QDevice uses the server at *address*, and is connected and voting on every node."""
    return configured_qnetd_host(cluster) == address and is_qdevice_voting(restrict_to_nodelist(cluster)).met


def setup_findings(cluster: Cluster, *, install: bool) -> Iterator[Finding]:
    """Yield the findings for setting up a QDevice; none if it already works."""
    qnetd_facts = cluster.qnetd_server or _NO_FACTS
    if qdevice_works(cluster, address=qnetd_facts.address):
        return
    nodes, current_host = cluster_node_names(cluster), configured_qnetd_host(cluster)
    sides = member_states(cluster)
    if current_host not in ("", qnetd_facts.address):
        yield OTHER_QDEVICE.finding(cluster.name, f"cluster {cluster.name} already has a QDevice on {current_host}")
    if len(nodes) % 2:
        message = f"cluster {cluster.name} has an odd number of nodes ({len(nodes)}), so a QDevice is not supported"
        yield ODD_NUMBER_OF_NODES.finding(cluster.name, message)
    yield from offline_node_findings(cluster)
    yield from _link_0_findings(cluster)
    yield from _server_in_cluster_findings(qnetd_facts)
    for side in sides:
        if not (side.installed or install):
            yield QDEVICE_NOT_INSTALLED.finding(side.node, f"corosync-qdevice is not installed on {side.node}")
    yield from _server_findings(qnetd_facts, sides, install=install)
    yield from foreign_client_findings(cluster)
    signed = qnetd_facts.server is not None and cluster.name in qnetd_facts.server.signed
    # Leftover keys on a node, or a client with this cluster name, explain the certificate and have their own findings.
    already_reported = any(_describe_leftovers(side) for side in sides) or _foreign_clients(cluster)
    if signed and not current_host and not already_reported:
        message = (
            f"QNetd server {qnetd_facts.address} has already issued a certificate for a cluster named {cluster.name}"
        )
        yield QNETD_CERTIFICATE_EXISTS.finding(qnetd_facts.address, message)


def host_findings(qnetd_facts: QnetdFacts, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield the findings for using a host as the QNetd server of *nodes*, which need not be a cluster yet.

    Missing packages are not reported, because they can be installed.
    """
    yield from _server_in_cluster_findings(qnetd_facts)
    yield from _server_findings(qnetd_facts, _node_states(qnetd_facts, nodes), install=True)


def offline_node_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node in the nodelist that is not currently a member."""
    for name in cluster_node_names(cluster):
        if cluster.standing_of(name) is not Standing.MEMBER:
            yield OFFLINE_NODE_BLOCKS_QDEVICE.finding(name, f"{name} is offline, but QDevice changes need all nodes")


def foreign_client_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding if the QNetd server has clients that use this cluster's name but are not its nodes."""
    clients = _foreign_clients(cluster)
    if cluster.qnetd_server and clients:
        message = (
            f"QNetd server {cluster.qnetd_server.address} has a client that uses the cluster name {cluster.name}, "
            "but is not a node of this cluster"
        )
        yield QNETD_HAS_UNKNOWN_CLIENT.finding(cluster.qnetd_server.address, message, clients)


def leftover_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a finding for each node with QDevice leftovers, if the cluster has no QDevice."""
    if configured_qnetd_host(cluster):
        return
    for side in member_states(cluster):
        if _describe_leftovers(side):
            yield QDEVICE_LEFTOVERS.finding(
                side.node, f"{side.node} still has {_describe_leftovers(side)} from a previous QDevice"
            )


def purge_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield the blockers for uninstalling corosync-qnetd from the server."""
    qnetd_facts = cluster.qnetd_server or _NO_FACTS
    if qnetd_facts.server is None:
        yield _no_login_finding(qnetd_facts, qnetd_facts.sides)
        return
    others = (*_other_clusters(qnetd_facts.server, cluster.name), *_foreign_clients(cluster))
    if others:
        message = f"QNetd server {qnetd_facts.address} is also used by {', '.join(others)}"
        yield QNETD_USED_BY_OTHERS.finding(qnetd_facts.address, message)


def member_states(cluster: Cluster) -> tuple[QnetdSide, ...]:
    """Return the QDevice state of each node in the nodelist on which it was read."""
    return _node_states(cluster.qnetd_server or _NO_FACTS, cluster_node_names(cluster))


def qnetd_is_running(cluster: Cluster) -> Verdict:
    """Check that corosync-qnetd is running on the server."""
    qnetd_facts = cluster.qnetd_server or _NO_FACTS
    if qnetd_facts.server and qnetd_facts.server.runs:
        return MET
    return unmet(f"{_SERVICE} is not running on {qnetd_facts.address}")


def packages_are_ready(cluster: Cluster, *, nodes: Sequence[str]) -> Verdict:
    """Check that all *nodes* have corosync-qdevice and can reach the server, and that corosync-qnetd is running."""
    qnetd_facts = cluster.qnetd_server or _NO_FACTS
    for node in nodes:
        side = qnetd_facts.side(node)
        if side is None:
            return unmet(f"could not determine whether corosync-qdevice is installed on {node}")
        if not side.installed:
            return unmet(f"corosync-qdevice is not installed on {node}")
        if not side.can_connect:
            return unmet(f"{node} cannot reach QNetd server {qnetd_facts.address} on TCP port 5403")
    return qnetd_is_running(cluster)


def has_no_leftovers(cluster: Cluster, *, nodes: Sequence[str], through: str) -> Verdict:
    """Check that an earlier QDevice left nothing behind. A working QDevice or a running setup is not a leftover."""
    running = task_on(cluster, node=through, task=QDEVICE_TASK)
    if (running and running.running) or is_qdevice_voting(restrict_to_nodelist(cluster)).met:
        return MET
    for node in nodes:
        side = (cluster.qnetd_server or _NO_FACTS).side(node)
        if side is None:
            return unmet(f"the QDevice state of {node} could not be read")
        if _describe_leftovers(side):
            return unmet(f"{node} still has {_describe_leftovers(side)} from a previous QDevice")
    return is_qdevice_removed(cluster, staying=nodes)


def setup_has_not_failed(cluster: Cluster, *, through: str) -> Verdict:
    """Fail permanently if the setup task has ended without configuring a QDevice, because waiting cannot help."""
    record = cluster_conf(cluster)
    unconfigured = record is not None and record.conf.qdevice is None
    ended = unconfigured and is_not_running(cluster, node=through, task=QDEVICE_TASK).met
    return failed_permanently("pvecm qdevice setup ended without configuring a QDevice") if ended else MET


def qnetd_is_unused(facts: Cluster) -> Verdict:
    """Check that the QNetd server has no clients and has issued no certificates to other clusters."""
    qnetd_facts = facts.qnetd_server or _NO_FACTS
    if qnetd_facts.server is None:
        return unmet(f"the client list of QNetd server {qnetd_facts.address} could not be read")
    others = _other_clusters(qnetd_facts.server, facts.cluster) or tuple(
        cluster.name for cluster in qnetd_facts.server.clusters
    )
    return unmet(f"QNetd server {qnetd_facts.address} is still used by {', '.join(others)}") if others else MET


def qnetd_is_uninstalled(cluster: Cluster) -> Verdict:
    """Check that corosync-qnetd is neither installed nor running on the server."""
    qnetd_facts = cluster.qnetd_server or _NO_FACTS
    if qnetd_facts.server is None:
        return unmet(f"could not determine whether corosync-qnetd is installed on {qnetd_facts.address}")
    present = qnetd_facts.server.installed or qnetd_facts.server.runs
    return unmet(f"corosync-qnetd is still installed or running on {qnetd_facts.address}") if present else MET


def _node_states(qnetd_facts: QnetdFacts, nodes: Sequence[str]) -> tuple[QnetdSide, ...]:
    return tuple(side for side in qnetd_facts.sides if side.node in nodes)


def _describe_leftovers(side: QnetdSide) -> str:
    return "a running corosync-qdevice daemon" if side.runs else "keys" if side.leftovers else ""


def _other_clusters(server: QnetdServer, own: str) -> tuple[str, ...]:
    return tuple(sorted({*(cluster.name for cluster in server.clusters), *server.signed} - {own}))


def _foreign_clients(facts: Cluster) -> tuple[str, ...]:
    qnetd_facts, record = facts.qnetd_server or _NO_FACTS, cluster_conf(facts)
    if qnetd_facts.server is None or record is None:
        return ()
    running = {side.node for side in qnetd_facts.sides if side.runs}
    names = facts.names
    own_ids = {node.nodeid for node in record.conf.nodes if names.in_inventory(node.name or "") in running}
    clients = [
        client for cluster in qnetd_facts.server.clusters if cluster.name == facts.cluster for client in cluster.clients
    ]
    return tuple(f"node {client.nodeid} from {client.address}" for client in clients if client.nodeid not in own_ids)


def _link_0_findings(cluster: Cluster) -> Iterator[Finding]:
    record = cluster_conf(cluster)
    for node in record.conf.nodes if record else ():
        if 0 not in dict(node.addresses):
            message = f"{node.name} has no address on corosync link 0"
            yield NO_ADDRESS_ON_LINK_0.finding(node.name or str(node.nodeid), message)


def _server_in_cluster_findings(qnetd_facts: QnetdFacts) -> Iterator[Finding]:
    server_node = next((side.node for side in qnetd_facts.sides if side.is_server), None)
    guests = sorted({vmid for side in qnetd_facts.sides for vmid in side.guests})
    if server_node:
        yield QNETD_IN_CLUSTER.finding(
            qnetd_facts.address, f"QNetd server {qnetd_facts.address} is {server_node}, a node of this cluster"
        )
    elif guests:
        message = f"QNetd server {qnetd_facts.address} is guest {guests[0]}, which runs in this cluster"
        yield QNETD_IN_CLUSTER.finding(qnetd_facts.address, message)


def _server_findings(qnetd_facts: QnetdFacts, sides: Sequence[QnetdSide], *, install: bool) -> Iterator[Finding]:
    """Yield the findings for the QNetd server. An unreachable port is reported only if corosync-qnetd is running."""
    if qnetd_facts.server is None:
        yield _no_login_finding(qnetd_facts, sides)
    elif not qnetd_facts.server.runs:
        if not install:
            problem = "is not running" if qnetd_facts.server.installed else "is not installed"
            yield QNETD_NOT_RUNNING.finding(qnetd_facts.address, f"{_SERVICE} {problem} on {qnetd_facts.address}")
    else:
        for side in sides:
            if not side.can_connect:
                message = f"{side.node} cannot reach QNetd server {qnetd_facts.address} on TCP port 5403"
                yield QNETD_UNREACHABLE.finding(side.node, message, server=qnetd_facts.address)


def _no_login_finding(qnetd_facts: QnetdFacts, sides: Sequence[QnetdSide]) -> Finding:
    evidence = [f"{side.node}: {side.login_error}" for side in sides if side.login_error]
    message = f"no node can log in to QNetd server {qnetd_facts.address} as root over SSH"
    return NO_LOGIN_AT_QNETD.finding(qnetd_facts.address, message, evidence)
