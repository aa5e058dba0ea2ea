"""Pre-checks of the network: all cluster traffic must arrive, on every link and in both directions."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.preflight import (
    API_PORT_CLOSED,
    CONNECTIVITY_TEST_NOT_RUN,
    COROSYNC_TEST_INCONCLUSIVE,
    COROSYNC_UDP_BLOCKED,
    LATENCY_TOO_HIGH,
    MTU_MISMATCH,
    NAME_RESOLVES_WRONG_ON_PEER,
    NETWORK_UNMEASURED,
    PACKET_LOSS,
    SSH_KEYS_NOT_EXCHANGED,
    SSH_PORT_CLOSED,
)
from pvefleet.core.grouping import grouped
from pvefleet.features.membership.preflight_records import SLOW_LINK_MS, Pair, Pairs, Path
from pvefleet.model.cluster import Cluster

NodePair = tuple[str, str]
"""A source node and a target node."""


@dataclass(frozen=True, slots=True)
class NetworkFault:
    """A network fault and the routes that it affects.

    Attributes:
        subject: a node, two nodes joined by a dash, or ``all``.
        between: the location as text, such as ``from pve01 to pve04`` or ``between pve04 and all other nodes``.
    """

    subject: str
    between: str
    routes: tuple[NodePair, ...]


def group_faults(
    failing: Collection[NodePair], tested: Collection[NodePair], names: Sequence[str]
) -> Iterator[NetworkFault]:
    """Group the failing routes in *failing* into faults, and yield the broadest fault first.

    *tested* holds all routes that were tested. If two nodes explain the same failures, the earlier one in *names* is
    reported.
    """
    unexplained = set(failing)
    if len(names) > 2 and unexplained and unexplained == set(tested):
        yield NetworkFault("all", "between all nodes", tuple(sorted(unexplained)))
        return
    shapes = (
        ("between {name} and all other nodes", lambda name, route: name in route),
        ("from all other nodes to {name}", lambda name, route: route[1] == name),
        ("from {name} to all other nodes", lambda name, route: route[0] == name),
    )
    for template, concerns in shapes:
        for name in names:
            node_routes = {route for route in tested if concerns(name, route)}
            if len(node_routes) > 1 and node_routes <= unexplained:
                unexplained -= node_routes
                yield NetworkFault(name, template.format(name=name), tuple(sorted(node_routes)))
    for route in sorted(route for route in unexplained if route[0] < route[1] and route[::-1] in unexplained):
        unexplained -= {route, route[::-1]}
        yield NetworkFault("-".join(route), f"between {route[0]} and {route[1]}", (route, route[::-1]))
    for route in sorted(unexplained):
        yield NetworkFault("-".join(route), f"from {route[0]} to {route[1]}", (route,))


def network_findings(cluster: Cluster, pairs: Pairs, joiners: Sequence[str]) -> Iterator[Finding]:
    """Yield the connectivity problems between the joining nodes, *joiners*, and all other nodes.

    Results between existing members are used only to locate a fault.
    """
    nodes = ",".join(joiners)
    for name, reason in pairs.silent:
        yield CONNECTIVITY_TEST_NOT_RUN.finding(
            name, f"the connectivity test could not run on {name}", [reason], nodes=nodes
        )
    names = (*joiners, *(node.name for node in cluster.nodes if node.name not in joiners))
    silent = frozenset(name for name, _ in pairs.silent)
    yield from _port_findings(SSH_PORT_CLOSED, 22, cluster, [(pair, pair.ssh) for pair in pairs.all], joiners)
    yield from _port_findings(API_PORT_CLOSED, 8006, cluster, [(pair, pair.api) for pair in pairs.all], joiners)
    for link in sorted({path.link for pair in pairs.all for path in pair.paths}):
        ends = {(pair.source, pair.target): path for pair in pairs.all for path in pair.paths if path.link == link}
        yield from _link_findings(link, ends, names, joiners, silent)
    yield from _hostname_findings(cluster, pairs, joiners)
    untrusted = {name for pair in pairs.all if pair.trusted is False for name in (pair.source, pair.target)}
    if untrusted & set(joiners):
        evidence = [", ".join(name for name in joiners if name in untrusted)]
        message = "the nodes have not exchanged SSH keys yet"
        yield SSH_KEYS_NOT_EXCHANGED.finding(cluster.name, message, evidence, nodes=nodes)


def _port_findings(
    kind: Kind, port: int, cluster: Cluster, results: Sequence[tuple[Pair, bool | None]], joiners: Collection[str]
) -> Iterator[Finding]:
    """Yield a finding for each node that refuses connections on *port*, or a single finding if all nodes do."""
    tried = grouped((pair.target, pair.source) for pair, is_open in results if is_open is not None)
    refused = grouped((pair.target, pair.source) for pair, is_open in results if is_open is False)
    if len(tried) > 1 and refused == tried:
        yield kind.finding(cluster.name, f"no node accepts connections on TCP port {port}", nodes=",".join(tried))
        return
    for name, sources in refused.items():
        if name in joiners or set(sources) & set(joiners):
            source_suffix = "" if sources == tried[name] else f" from {', '.join(sources)}"
            evidence = [f"tested from {', '.join(tried[name])}"]
            message = f"{name} does not accept connections on TCP port {port}{source_suffix}"
            yield kind.finding(name, message, evidence, nodes=name)


def _link_findings(
    link: int, ends: dict[NodePair, Path], names: Sequence[str], joiners: Collection[str], untested: Collection[str]
) -> Iterator[Finding]:
    """Yield the findings for one link. A route on which corosync packets are lost gets no other finding."""

    def report_faults(
        kind: Kind,
        message: str,
        failing: Iterable[NodePair],
        tested: Collection[NodePair],
        describe: Callable[[Path], str],
    ) -> Iterator[Finding]:
        for fault in group_faults(frozenset(failing), tested, names):
            if any(name in joiners for route in fault.routes for name in route):
                evidence = [
                    f"{source} to {target}: {describe(ends[source, target])}" for source, target in fault.routes
                ]
                subject, nodes = f"{fault.subject}/link{link}", ",".join(joiners)
                yield kind.finding(subject, message.format(fault.between), evidence, nodes=nodes)

    heard = {route: path.heard for route, path in ends.items() if path.heard is not None}
    blocked = {route for route, arrives in heard.items() if not arrives}
    open_routes = {route: path for route, path in ends.items() if not {route, route[::-1]} & blocked}
    measured = {route: path for route, path in open_routes.items() if path.latency_ms is not None}
    yield from report_faults(
        COROSYNC_UDP_BLOCKED,
        f"corosync packets are not delivered {{}} on link {link}",
        blocked,
        heard,
        lambda path: f"{path.address} {'does not reply' if path.latency_ms is None else 'replies'} to ping",
    )
    yield from report_faults(
        COROSYNC_TEST_INCONCLUSIVE,
        f"could not determine whether corosync packets are delivered {{}} on link {link}",
        (route for route, path in ends.items() if path.heard is None and route[1] not in untested),
        ends,
        lambda path: f"the test was not listening on {path.address} while the packets were sent",
    )
    yield from report_faults(
        NETWORK_UNMEASURED,
        f"no reply to ping {{}} on link {link}: latency and MTU are unknown",
        open_routes.keys() - measured.keys(),
        open_routes,
        lambda path: f"{path.address} does not reply to ping",
    )
    yield from report_faults(
        MTU_MISMATCH,
        f"MTU-sized packets are not delivered unfragmented {{}} on link {link}",
        (route for route, path in measured.items() if not path.whole),
        measured,
        lambda path: f"the path MTU is below {path.mtu} bytes",
    )
    yield from report_faults(
        LATENCY_TOO_HIGH,
        f"high latency {{}} on link {link}",
        (route for route, path in measured.items() if (path.latency_ms or 0) >= SLOW_LINK_MS),
        measured,
        lambda path: f"{path.latency_ms:.1f} ms",
    )
    yield from report_faults(
        PACKET_LOSS,
        f"packet loss {{}} on link {link}",
        (route for route, path in measured.items() if path.lost),
        measured,
        lambda path: f"{path.lost} of {path.sent} pings lost",
    )


def _hostname_findings(cluster: Cluster, pairs: Pairs, joiners: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each hostname that does not resolve to one of its node's own addresses on all nodes."""
    wrong: dict[str, list[str]] = defaultdict(list)
    nodes = cluster.answers(lambda node: node.link_interfaces)
    node_addresses = {
        name: {entry.address for interface in interfaces for entry in interface.addresses}
        for name, interfaces in nodes.items()
    }
    for pair in pairs.all:
        valid = node_addresses.get(pair.target, set()) - node_addresses.get(pair.source, set())
        concerned = pair.source in joiners or pair.target in joiners
        if concerned and pair.resolves and valid and not valid & set(pair.resolves):
            wrong[pair.target].append(f"on {pair.source}: resolves to {', '.join(pair.resolves)}")
    for name, evidence in wrong.items():
        hostname = cluster.names.in_cluster(name)
        message = f"hostname {hostname} does not resolve to an address of {name} on some nodes"
        yield NAME_RESOLVES_WRONG_ON_PEER.finding(name, message, evidence, nodes=",".join(nodes), name=hostname)
