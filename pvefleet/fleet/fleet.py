"""What a task sees: the cluster, the nodes it acts on, and a way to work on all of them at once."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from pvefleet.core.inventory import Inventory, NodeEntry, Policy
from pvefleet.core.node import Node, Outcome, close_all
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.waiting import Waits

if TYPE_CHECKING:
    from pvefleet.facts.cluster import FactsScript, NodeReading, RawFacts

T = TypeVar("T")

_MARGIN = 3.0
"""Seconds that a fan-out waits beyond the limits of what it runs, so that those limits speak first."""


@dataclass(frozen=True, slots=True)
class Fleet:
    """One cluster and the share of it that a command is about.

    Attributes:
        cluster: its name in hosts.toml; empty on a node that looks at itself.
        targets: what ``-H`` named, else every node of the cluster.
        entries: every node of the cluster.
        nodes: a way to each of the entries, in the same order; nothing is connected before the first command.
        here: the node that looks at itself alone (``inv`` on a node), or empty.
        stands_on: the node that we run on, and reach the others from by the system's ``ssh``; else empty.
        inventory: hosts.toml, or what a node knows of its cluster; None on one that asks nobody.
        clusters: for a task about all clusters of hosts.toml, the fleet of each.
        named: did ``-H`` name the targets?
        remainder: what followed ``--`` on the command line.
        passphrase: knows or asks for the passphrase of a private key.
        record: folder to keep what the nodes said in, or None.
        replay: folder of a recording to read instead of the nodes, or None.
        offline: what a black box or a backup holds, where *replay* is one of these.
        waits: who is waited for right now.
    """

    environment: Environment
    cluster: str
    targets: tuple[NodeEntry, ...]
    entries: tuple[NodeEntry, ...]
    nodes: tuple[Node, ...]
    policy: Policy
    here: str = ""
    inventory: Inventory | None = None
    named: bool = False
    stands_on: str = ""
    clusters: tuple[Fleet, ...] = ()
    remainder: str = ""
    passphrase: Callable[[Path], str | None] = field(default=lambda _: None, repr=False)
    record: Path | None = None
    replay: Path | None = None
    offline: RawFacts | None = field(default=None, repr=False)
    waits: Waits = field(default_factory=Waits, repr=False, compare=False)
    _open: Callable[[Sequence[NodeEntry]], tuple[Node, ...]] | None = field(default=None, repr=False)

    @property
    def nodes_named(self) -> tuple[str, ...]:
        """The nodes that -H names; none where it means the whole cluster."""
        whole = not self.named or set(self.targets) == set(self.entries)
        return () if whole else tuple(entry.name for entry in self.targets)

    def target_nodes(self) -> tuple[Node, ...]:
        """Return the ways to the targets, in the order they were named."""
        by_name = {node.name: node for node in self.nodes}
        return tuple(by_name[entry.name] for entry in self.targets)

    def connect_again(self, entry: NodeEntry) -> Node:
        """Return a second, new way to a node: to prove that a login works now. The caller closes it."""
        if self._open is None:
            raise ValueError("cannot open a second connection to the local node")
        return self._open((entry,))[0]

    def fan_out(self, work: Callable[[Node], T], *, nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        """Run *work* on *nodes* side by side; see :func:`pvefleet.fleet.fanout.fan_out`.

        *seconds* is the limit of the work itself; reaching the node comes on top.
        """
        from pvefleet.fleet.fanout import fan_out

        limit = self.policy.connect_seconds + seconds + _MARGIN
        with self.waits.answers([node.name for node in nodes]) as heard:
            return fan_out(nodes, work, limit=self.policy.parallel, seconds=limit, heard=heard)

    def facts(self, *sections: Section) -> ClusterFacts:
        """Read every node of the cluster, one script and one round trip each: BASE, and the *sections* named."""
        from pvefleet.facts import cluster, recording

        if self.offline is not None:
            return cluster.assemble(replace(self.offline, sections=frozenset({Section.BASE, *sections})))
        if self.replay is not None:
            return cluster.assemble(recording.load(self.replay, frozenset(sections)))
        look, facts = self.look(*sections)
        if self.record is not None:
            named = [entry.name for entry in self.targets] if self.named else []
            recording.save(look, self.record, named=named, rpo_seconds=self.policy.rpo_seconds)
        return facts

    def look(self, *sections: Section) -> tuple[RawFacts, ClusterFacts]:
        """Return what the nodes say now, undigested and as facts."""
        from pvefleet.facts import cluster, second_look

        asked, cap = cluster.question(*sections), self.policy.slow_node_seconds

        def on_all(work: Callable[[Node], cluster.NodeReading]) -> Sequence[Outcome[cluster.NodeReading]]:
            return self.fan_out(work, nodes=self.nodes, seconds=asked.max_seconds(cap))

        look = cluster.look_at(
            self.entries,
            asked,
            on_all,
            cluster=self.cluster,
            taken_at=self.environment.timestamp(),
            nonce=self.environment.nonce(),
            clock=self.environment.clock,
            clock_limit=self.policy.clock_skew_seconds,
            here=self.here,
            slow_node_seconds=cap,
            on_busy=self.waits.note_busy,
        )
        facts = cluster.assemble(look)

        def ask(names: Sequence[str], question: cluster.FactsScript) -> second_look.Readings:
            return self.read_nodes(question, [node for node in self.nodes if node.name in names])

        whole = second_look.complete(look, facts, lambda name, question: ask([name], question)[0])
        whole = second_look.with_black_boxes(whole, facts, ask)
        return whole, facts if whole is look else cluster.assemble(whole)

    def read_nodes(self, question: FactsScript, nodes: Sequence[Node]) -> tuple[Outcome[NodeReading], ...]:
        """Run a facts script on *nodes* in parallel, with timeouts that follow each node's load."""
        from pvefleet.facts.cluster import read_node

        cap = self.policy.slow_node_seconds
        read = partial(
            read_node,
            asked=question,
            nonce=self.environment.nonce(),
            clock=self.environment.clock,
            slow_node_seconds=cap,
            on_busy=self.waits.note_busy,
        )
        return self.fan_out(read, nodes=nodes, seconds=question.max_seconds(cap))

    def close(self) -> None:
        """Close every connection."""
        close_all(node for one in (self, *self.clusters) for node in one.nodes)
