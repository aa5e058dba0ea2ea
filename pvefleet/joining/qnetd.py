"""Setting a QDevice up and removing it: can it be done, is everything there, is anything left?"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Sequence

from pvefleet.cluster.detached_tasks import idle, task_on
from pvefleet.cluster.membership import conf_of_record
from pvefleet.cluster.preflight import Standing
from pvefleet.cluster.qdevice import votes_everywhere
from pvefleet.cluster.removal import no_device
from pvefleet.cluster.standing_checks import cluster_conf, members, standing
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.qnetd import QnetdFacts, QnetdServer, QnetdSide
from pvefleet.findings.qdevice import (
    NO_ADDRESS_ON_LINK_0,
    NO_LOGIN_AT_QNETD,
    NODE_AWAY_FROM_QDEVICE_SETUP,
    ODD_NUMBER_OF_NODES,
    OTHER_QDEVICE,
    QDEVICE_LEFTOVERS,
    QDEVICE_NOT_INSTALLED,
    QNETD_CERTIFICATE_THERE,
    QNETD_IN_CLUSTER,
    QNETD_KNOWS_NAMESAKE,
    QNETD_NOT_RUNNING,
    QNETD_OUT_OF_REACH,
    QNETD_USED_BY_OTHERS,
)

_NOBODY = QnetdFacts("", ())
_SERVICE = "corosync-qnetd"


def ip_address(text: str) -> str:
    """Return the IP address that was typed for a QNetd server; anything else is refused."""
    try:
        return str(ipaddress.ip_address(text))
    except ValueError as error:
        hint = "Proxmox VE requires the IP address of the QNetd server. Look it up: getent hosts NAME"
        raise UsageError(f"{text!r} is not a valid IP address", hint=hint) from error


def configured_host(facts: ClusterFacts) -> str:
    """Return the address of the QNetd server that corosync.conf names; empty without a QDevice.

    A node that looks at itself knows of no hosts.toml, nor what its cluster is called there.
    """
    record = conf_of_record(facts) if facts.here else cluster_conf(facts)
    device = record.conf.qdevice if record else None
    return (device.host or "") if device else ""


def names(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the cluster's own nodes, as hosts.toml calls them."""
    return tuple(node.name for node in members(facts).nodes)


def works(facts: ClusterFacts, *, address: str) -> bool:
    """Is the QDevice of this server connected on every node, and does it vote?"""
    return configured_host(facts) == address and votes_everywhere(members(facts)).met


def setup_findings(facts: ClusterFacts, *, install: bool) -> Iterator[Finding]:
    """Yield what speaks against setting a QDevice up; nothing where it works already. *facts* hold QNETD."""
    seen = facts.qnetd or _NOBODY
    if works(facts, address=seen.address):
        return
    inside, here = names(facts), configured_host(facts)
    sides = _sides(seen, inside)
    if here not in ("", seen.address):
        yield OTHER_QDEVICE.finding(facts.cluster, f"cluster {facts.cluster} already has a QDevice on {here}")
    if len(inside) % 2:
        message = f"cluster {facts.cluster} has an odd number of nodes ({len(inside)}), so a QDevice is not recommended"
        yield ODD_NUMBER_OF_NODES.finding(facts.cluster, message)
    yield from away(facts)
    yield from _without_link_0(facts)
    yield from _part_of_the_cluster(seen)
    for side in sides:
        if not (side.installed or install):
            yield QDEVICE_NOT_INSTALLED.finding(side.node, f"corosync-qdevice is not installed on {side.node}")
    yield from _server(seen, sides, install=install)
    yield from strangers(facts)
    signed = seen.server is not None and facts.cluster in seen.server.signed
    # Nodes that have keys still, or are connected by that name, say whose it is: both are findings of their own.
    told = any(_left(side) for side in sides) or _strangers(facts)
    if signed and not here and not told:
        message = f"QNetd server {seen.address} has already issued a certificate for a cluster named {facts.cluster}"
        yield QNETD_CERTIFICATE_THERE.finding(seen.address, message)


def host_findings(seen: QnetdFacts, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield what speaks against a machine as the QNetd server of *nodes*, which need not be a cluster yet.

    Packages that are missing do not: they can be installed.
    """
    yield from _part_of_the_cluster(seen)
    yield from _server(seen, _sides(seen, nodes), install=True)


def away(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the nodes of the nodelist that are no members now."""
    for name in names(facts):
        if standing(facts, name) is not Standing.MEMBER:
            yield NODE_AWAY_FROM_QDEVICE_SETUP.finding(name, f"{name} is offline, but QDevice changes need all nodes")


def strangers(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield those who are connected to the server by our cluster's name, and are none of its nodes."""
    found = _strangers(facts)
    if facts.qnetd and found:
        message = (
            f"QNetd server {facts.qnetd.address} has a client that uses the cluster name {facts.cluster}, "
            "but is not a node of this cluster"
        )
        yield QNETD_KNOWS_NAMESAKE.finding(facts.qnetd.address, message, found)


def leftovers(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield the nodes that have something of a QDevice while the cluster has none."""
    if configured_host(facts):
        return
    for side in _sides(facts.qnetd or _NOBODY, names(facts)):
        if _left(side):
            yield QDEVICE_LEFTOVERS.finding(side.node, f"{side.node} still has {_left(side)} from a previous QDevice")


def purge_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield what speaks against taking the QNetd server's service away."""
    seen = facts.qnetd or _NOBODY
    if seen.server is None:
        yield _no_login(seen, seen.sides)
        return
    others = (*_others(seen.server, facts.cluster), *_strangers(facts))
    if others:
        message = f"QNetd server {seen.address} is also used by {', '.join(others)}"
        yield QNETD_USED_BY_OTHERS.finding(seen.address, message)


def login(facts: ClusterFacts) -> str:
    """Return the first of the cluster's nodes that can log in to the server, else its first node."""
    inside = names(facts)
    able = (side.node for side in _sides(facts.qnetd or _NOBODY, inside) if side.server)
    return next(able, inside[0] if inside else "")


def lacking(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the cluster's nodes without corosync-qdevice."""
    return tuple(side.node for side in _sides(facts.qnetd or _NOBODY, names(facts)) if not side.installed)


def serves(facts: ClusterFacts) -> Verdict:
    """Does the server's service run?"""
    seen = facts.qnetd or _NOBODY
    return MET if seen.server and seen.server.runs else unmet(f"{_SERVICE} is not running on {seen.address}")


def equipped(facts: ClusterFacts, *, nodes: Sequence[str]) -> Verdict:
    """Has every node its package, does the server's service run, and do they reach it?"""
    seen = facts.qnetd or _NOBODY
    for node in nodes:
        side = seen.side(node)
        if side is None:
            return unmet(f"could not determine whether corosync-qdevice is installed on {node}")
        if not side.installed:
            return unmet(f"corosync-qdevice is not installed on {node}")
        if not side.reaches:
            return unmet(f"{node} cannot reach QNetd server {seen.address} on TCP port 5403")
    return serves(facts)


def nothing_left(facts: ClusterFacts, *, nodes: Sequence[str], through: str, task: str) -> Verdict:
    """Is nothing left of an earlier QDevice? What works, or is being set up right now, is not left over."""
    running = task_on(facts, node=through, task=task)
    if (running and running.runs) or votes_everywhere(members(facts)).met:
        return MET
    for node in nodes:
        side = (facts.qnetd or _NOBODY).side(node)
        if side is None:
            return unmet(f"the QDevice state of {node} could not be read")
        if _left(side):
            return unmet(f"{node} still has {_left(side)} from a previous QDevice")
    return no_device(facts, staying=nodes)


def under_way(facts: ClusterFacts, *, through: str, task: str) -> Verdict:
    """May it still come to something? Where no command runs and nothing is configured, waiting is no use."""
    record = cluster_conf(facts)
    nothing = record is not None and record.conf.qdevice is None
    ended = nothing and idle(facts, node=through, task=task).met
    return failed_permanently("pvecm qdevice setup ended without configuring a QDevice") if ended else MET


def unused(facts: ClusterFacts) -> Verdict:
    """Does the server serve nobody any more, by its connections and by the certificates it has made?"""
    seen = facts.qnetd or _NOBODY
    if seen.server is None:
        return unmet(f"the client list of QNetd server {seen.address} could not be read")
    others = _others(seen.server, facts.cluster) or tuple(one.name for one in seen.server.clusters)
    return unmet(f"QNetd server {seen.address} is still used by {', '.join(others)}") if others else MET


def gone(facts: ClusterFacts) -> Verdict:
    """Has the server corosync-qnetd no more?"""
    seen = facts.qnetd or _NOBODY
    if seen.server is None:
        return unmet(f"could not determine whether corosync-qnetd is installed on {seen.address}")
    there = seen.server.installed or seen.server.runs
    return unmet(f"corosync-qnetd is still installed or running on {seen.address}") if there else MET


def _sides(seen: QnetdFacts, nodes: Sequence[str]) -> tuple[QnetdSide, ...]:
    return tuple(side for side in seen.sides if side.node in nodes)


def _left(side: QnetdSide) -> str:
    return "a running corosync-qdevice daemon" if side.runs else "keys" if side.leftovers else ""


def _others(server: QnetdServer, own: str) -> tuple[str, ...]:
    return tuple(sorted({*(one.name for one in server.clusters), *server.signed} - {own}))


def _strangers(facts: ClusterFacts) -> tuple[str, ...]:
    seen, record = facts.qnetd or _NOBODY, cluster_conf(facts)
    if seen.server is None or record is None:
        return ()
    running = {side.node for side in seen.sides if side.runs}
    aliases = {node.pve_name: node.name for node in facts.nodes}
    ours = {node.nodeid for node in record.conf.nodes if aliases.get(node.name or "") in running}
    clients = [one for cluster in seen.server.clusters if cluster.name == facts.cluster for one in cluster.clients]
    return tuple(f"node {one.nodeid} from {one.address}" for one in clients if one.nodeid not in ours)


def _without_link_0(facts: ClusterFacts) -> Iterator[Finding]:
    record = cluster_conf(facts)
    for node in record.conf.nodes if record else ():
        if 0 not in dict(node.addresses):
            message = f"{node.name} has no address on corosync link 0"
            yield NO_ADDRESS_ON_LINK_0.finding(node.name or str(node.nodeid), message)


def _part_of_the_cluster(seen: QnetdFacts) -> Iterator[Finding]:
    own = next((side.node for side in seen.sides if side.is_server), None)
    guests = sorted({vmid for side in seen.sides for vmid in side.guests})
    if own:
        yield QNETD_IN_CLUSTER.finding(seen.address, f"QNetd server {seen.address} is {own}, a node of this cluster")
    elif guests:
        message = f"QNetd server {seen.address} is guest {guests[0]}, which runs in this cluster"
        yield QNETD_IN_CLUSTER.finding(seen.address, message)


def _server(seen: QnetdFacts, sides: Sequence[QnetdSide], *, install: bool) -> Iterator[Finding]:
    """What is told of the port counts only where somebody could listen on it."""
    if seen.server is None:
        yield _no_login(seen, sides)
    elif not seen.server.runs:
        if not install:
            how = "is not running" if seen.server.installed else "is not installed"
            yield QNETD_NOT_RUNNING.finding(seen.address, f"{_SERVICE} {how} on {seen.address}")
    else:
        for side in sides:
            if not side.reaches:
                message = f"{side.node} cannot reach QNetd server {seen.address} on TCP port 5403"
                yield QNETD_OUT_OF_REACH.finding(side.node, message, server=seen.address)


def _no_login(seen: QnetdFacts, sides: Sequence[QnetdSide]) -> Finding:
    evidence = [f"{side.node}: {side.refused}" for side in sides if side.refused]
    message = f"no node can log in to QNetd server {seen.address} as root over SSH"
    return NO_LOGIN_AT_QNETD.finding(seen.address, message, evidence)
