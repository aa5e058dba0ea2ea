"""Between the nodes: does everything arrive that a cluster sends, on every link and in both directions?"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from pvefleet.cluster.preflight import SLOW_MS, Pair, Pairs, Path
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.kind import Kind
from pvefleet.findings.preflight import (
    API_PORT_CLOSED,
    COROSYNC_PACKETS_LOST,
    COROSYNC_PACKETS_UNKNOWN,
    FULL_PACKETS_LOST,
    NAME_MEANS_ANOTHER,
    NETWORK_SLOW,
    NETWORK_UNMEASURED,
    PACKETS_LOST,
    REACH_UNKNOWN,
    SSH_KEYS_NOT_EXCHANGED,
    SSH_PORT_CLOSED,
)

Way = tuple[str, str]
"""From a node to another."""


@dataclass(frozen=True, slots=True)
class Spread:
    """One fault, as wide as it is.

    Attributes:
        subject: a node, two with a dash, or ``all``.
        between: where it is: ``from pve01 to pve04``, ``between pve04 and all other nodes``.
    """

    subject: str
    between: str
    ways: tuple[Way, ...]


def spread(bad: Collection[Way], seen: Collection[Way], names: Sequence[str]) -> Iterator[Spread]:
    """Yield the faults that explain the *bad* ways, the widest first.

    *seen* are all ways that were looked at. Where two of *names* explain the same, the earlier one is blamed.
    """
    left = set(bad)
    if len(names) > 2 and left and left == set(seen):
        yield Spread("all", "between all nodes", tuple(sorted(left)))
        return
    shapes = (
        ("between {name} and all other nodes", lambda name, way: name in way),
        ("from all other nodes to {name}", lambda name, way: way[1] == name),
        ("from {name} to all other nodes", lambda name, way: way[0] == name),
    )
    for words, concerns in shapes:
        for name in names:
            mine = {way for way in seen if concerns(name, way)}
            if len(mine) > 1 and mine <= left:
                left -= mine
                yield Spread(name, words.format(name=name), tuple(sorted(mine)))
    for way in sorted(way for way in left if way[0] < way[1] and way[::-1] in left):
        left -= {way, way[::-1]}
        yield Spread("-".join(way), f"between {way[0]} and {way[1]}", (way, way[::-1]))
    for way in sorted(left):
        yield Spread("-".join(way), f"from {way[0]} to {way[1]}", (way,))


def findings(facts: ClusterFacts, pairs: Pairs, coming: Sequence[str]) -> Iterator[Finding]:
    """Yield what does not get through between nodes that come and everybody else.

    What members do among themselves only helps to tell whose fault it is.
    """
    nodes = ",".join(coming)
    for name, why in pairs.silent:
        yield REACH_UNKNOWN.finding(name, f"the connectivity test could not run on {name}", [why], nodes=nodes)
    names = (*coming, *(node.name for node in facts.nodes if node.name not in coming))
    silent = frozenset(name for name, _ in pairs.silent)
    yield from _port(SSH_PORT_CLOSED, 22, facts, [(pair, pair.ssh) for pair in pairs.all], coming)
    yield from _port(API_PORT_CLOSED, 8006, facts, [(pair, pair.api) for pair in pairs.all], coming)
    for link in sorted({path.link for pair in pairs.all for path in pair.paths}):
        ends = {(pair.source, pair.target): path for pair in pairs.all for path in pair.paths if path.link == link}
        yield from _link(link, ends, names, coming, silent)
    yield from _names(facts, pairs, coming)
    strangers = {name for pair in pairs.all if pair.trusted is False for name in (pair.source, pair.target)}
    if strangers & set(coming):
        evidence = [", ".join(name for name in coming if name in strangers)]
        message = "the nodes have not exchanged SSH keys yet"
        yield SSH_KEYS_NOT_EXCHANGED.finding(facts.cluster, message, evidence, nodes=nodes)


def _port(
    kind: Kind, port: int, facts: ClusterFacts, taken: Sequence[tuple[Pair, bool | None]], coming: Collection[str]
) -> Iterator[Finding]:
    """Name each node that does not take connections, and who has tried; or all of them at once."""
    tried: dict[str, list[str]] = defaultdict(list)
    refused: dict[str, list[str]] = defaultdict(list)
    for pair, well in taken:
        if well is not None:
            tried[pair.target].append(pair.source)
        if well is False:
            refused[pair.target].append(pair.source)
    if len(tried) > 1 and refused == tried:
        yield kind.finding(facts.cluster, f"no node accepts connections on TCP port {port}", nodes=",".join(tried))
        return
    for name, sources in refused.items():
        if name in coming or set(sources) & set(coming):
            whose = "" if sources == tried[name] else f" from {', '.join(sources)}"
            evidence = [f"tested from {', '.join(tried[name])}"]
            message = f"{name} does not accept connections on TCP port {port}{whose}"
            yield kind.finding(name, message, evidence, nodes=name)


def _link(
    link: int, ends: dict[Way, Path], names: Sequence[str], coming: Collection[str], silent: Collection[str]
) -> Iterator[Finding]:
    """Judge one link. Where corosync's own packets do not arrive, nothing more is said of it."""

    def tell(
        kind: Kind, message: str, bad: Iterable[Way], seen: Collection[Way], said: Callable[[Path], str]
    ) -> Iterator[Finding]:
        for fault in spread(frozenset(bad), seen, names):
            if any(name in coming for way in fault.ways for name in way):
                evidence = [f"{source} to {target}: {said(ends[source, target])}" for source, target in fault.ways]
                subject, nodes = f"{fault.subject}/link{link}", ",".join(coming)
                yield kind.finding(subject, message.format(fault.between), evidence, nodes=nodes)

    heard = {way: path.heard for way, path in ends.items() if path.heard is not None}
    dead = {way for way, arrives in heard.items() if not arrives}
    alive = {way: path for way, path in ends.items() if not {way, way[::-1]} & dead}
    measured = {way: path for way, path in alive.items() if path.latency_ms is not None}
    yield from tell(
        COROSYNC_PACKETS_LOST,
        f"corosync packets are not delivered {{}} on link {link}",
        dead,
        heard,
        lambda path: f"{path.address} {'does not reply' if path.latency_ms is None else 'replies'} to ping",
    )
    yield from tell(
        COROSYNC_PACKETS_UNKNOWN,
        f"could not determine whether corosync packets are delivered {{}} on link {link}",
        (way for way, path in ends.items() if path.heard is None and way[1] not in silent),
        ends,
        lambda path: f"the test was not listening on {path.address} while the packets were sent",
    )
    yield from tell(
        NETWORK_UNMEASURED,
        f"no reply to ping {{}} on link {link}: latency and MTU are unknown",
        alive.keys() - measured.keys(),
        alive,
        lambda path: f"{path.address} does not reply to ping",
    )
    yield from tell(
        FULL_PACKETS_LOST,
        f"MTU-sized packets are not delivered unfragmented {{}} on link {link}",
        (way for way, path in measured.items() if not path.whole),
        measured,
        lambda path: f"the path MTU is below {path.mtu} bytes",
    )
    yield from tell(
        NETWORK_SLOW,
        f"high latency {{}} on link {link}",
        (way for way, path in measured.items() if (path.latency_ms or 0) >= SLOW_MS),
        measured,
        lambda path: f"{path.latency_ms:.1f} ms",
    )
    yield from tell(
        PACKETS_LOST,
        f"packet loss {{}} on link {link}",
        (way for way, path in measured.items() if path.lost),
        measured,
        lambda path: f"{path.lost} of {path.sent} pings lost",
    )


def _names(facts: ClusterFacts, pairs: Pairs, coming: Collection[str]) -> Iterator[Finding]:
    """A name has to mean its node everywhere: one of the addresses that the node itself has."""
    wrong: dict[str, list[str]] = defaultdict(list)
    nodes = {node.name: node for node in facts.responding_nodes if node.preflight and node.preflight.interfaces.value}
    own = {
        name: {one.address for interface in node.preflight.interfaces.value or () for one in interface.addresses}
        for name, node in nodes.items()
        if node.preflight
    }
    for pair in pairs.all:
        right = own.get(pair.target, set()) - own.get(pair.source, set())
        concerned = pair.source in coming or pair.target in coming
        if concerned and pair.resolves is not None and right and not right & set(pair.resolves):
            wrong[pair.target].append(f"on {pair.source}: resolves to {', '.join(pair.resolves) or 'no address'}")
    for name, evidence in wrong.items():
        message = f"hostname {nodes[name].pve_name} does not resolve to an address of {name} on all nodes"
        yield NAME_MEANS_ANOTHER.finding(name, message, evidence, nodes=",".join(nodes), name=nodes[name].pve_name)
