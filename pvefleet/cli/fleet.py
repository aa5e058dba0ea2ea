"""The object that a task receives: the cluster, the target nodes, and methods to work on nodes in parallel."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from pvefleet.core.inventory import Inventory, NodeEntry, Policy, Standby
from pvefleet.core.node import Node, Outcome, close_all
from pvefleet.transport.environment import Environment
from pvefleet.transport.waiting import WaitTracker

if TYPE_CHECKING:
    from pvefleet.facts.cluster import FactsScript, NodeReading, RawFacts
    from pvefleet.facts.replay.memory import MemoryRecording
    from pvefleet.facts.section import Section
    from pvefleet.model.cluster import Cluster

T = TypeVar("T")

_MARGIN = 3.0
"""Seconds that a fan-out waits beyond the timeouts of its work, so that those timeouts are reported first."""


@dataclass(frozen=True, slots=True)
class Fleet:
    """A cluster and the nodes in it that a command acts on.

    Attributes:
        cluster: the cluster's name in hosts.toml. Empty on a node that reads only itself.
        targets: the nodes named with ``-H``, or else all nodes of the cluster.
        entries: all nodes of the cluster.
        nodes: a Node for each entry, in the same order. A node connects only when it runs its first command.
        here: the name of the local node if only that node is used (``inv`` on a node), else empty.
        origin_node: the name of the local node if it reaches the other nodes with the system's ``ssh``, else empty.
        inventory: from hosts.toml, or from a node's own cluster configuration. None if no other node is contacted.
        clusters: the fleet of each cluster, for a task that covers all clusters in hosts.toml.
        named: whether the targets were named with ``-H``.
        remainder: the text after ``--`` on the command line.
        passphrase: returns the passphrase of a private key, and prompts for it if necessary.
        record: the directory or the object in which to save a recording, or None.
        replay: the directory of a recording to read instead of the nodes, or None.
        offline: the facts in a black box or a backup, if *replay* refers to one of these.
        is_for_report: whether a poll also reads the facts that advice needs (:mod:`pvefleet.facts.advice_needs`).
        waits: tracks which nodes are being waited for.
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
    origin_node: str = ""
    clusters: tuple[Fleet, ...] = ()
    remainder: str = ""
    passphrase: Callable[[Path], str | None] = field(default=lambda _: None, repr=False)
    record: Path | MemoryRecording | None = None
    replay: Path | None = None
    offline: RawFacts | None = field(default=None, repr=False)
    is_for_report: bool = False
    waits: WaitTracker = field(default_factory=WaitTracker, repr=False, compare=False)
    _open: Callable[[Sequence[NodeEntry]], tuple[Node, ...]] | None = field(default=None, repr=False)
    _open_cluster: Callable[[str], Fleet] | None = field(default=None, repr=False)
    _others: dict[str, Fleet] = field(default_factory=dict, repr=False, compare=False)

    @property
    def standby_tables(self) -> tuple[Standby, ...]:
        """A table for each cluster of which this cluster is the standby."""
        clusters = self.inventory.clusters if self.inventory else ()
        return next((cluster.standby for cluster in clusters if cluster.name == self.cluster), ())

    @property
    def other_cluster_names(self) -> tuple[str, ...]:
        """The names of the other clusters in hosts.toml."""
        clusters = self.inventory.clusters if self.inventory and self._open_cluster else ()
        return tuple(cluster.name for cluster in clusters if cluster.name != self.cluster)

    @property
    def standby_names(self) -> tuple[str, ...]:
        """The names of the clusters that hosts.toml declares as a standby of this cluster."""
        return self.inventory.standbys_of(self.cluster) if self.inventory else ()

    def other_cluster(self, name: str) -> Fleet | None:
        """Return the fleet of another cluster in hosts.toml, or None if there is none. It is closed with this one."""
        if self._open_cluster and name in self.other_cluster_names and name not in self._others:
            self._others[name] = self._open_cluster(name)
        return self._others.get(name)

    @property
    def selected_node_names(self) -> tuple[str, ...]:
        """The names of the nodes given with ``-H``. Empty if the targets are the whole cluster."""
        is_whole_cluster = not self.named or set(self.targets) == set(self.entries)
        return () if is_whole_cluster else tuple(entry.name for entry in self.targets)

    def target_nodes(self) -> tuple[Node, ...]:
        """Return the Node of each target, in the order in which the targets were named."""
        by_name = {node.name: node for node in self.nodes}
        return tuple(by_name[entry.name] for entry in self.targets)

    def connect_again(self, entry: NodeEntry) -> Node:
        """Return a Node with a new, separate connection, to verify that a login works now. The caller closes it."""
        if self._open is None:
            raise ValueError("cannot open a second connection to the local node")
        return self._open((entry,))[0]

    def fan_out(self, work: Callable[[Node], T], *, nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        """Run *work* on *nodes* in parallel; see :func:`pvefleet.transport.fanout.fan_out`.

        *seconds* is the timeout of the work itself. The connection timeout is added to it.
        """
        from pvefleet.transport.fanout import fan_out

        limit = self.policy.connect_seconds + seconds + _MARGIN
        with self.waits.waiting_for([node.name for node in nodes]) as heard:
            return fan_out(nodes, work, limit=self.policy.parallel, seconds=limit, on_outcome=heard)

    def facts(self, *sections: Section) -> Cluster:
        """Collect BASE and *sections* from every node of the cluster, with one script and one round trip per node."""
        from pvefleet.facts import advice_needs
        from pvefleet.facts.base import BASE

        if self.offline is not None:
            needed = {section for need in advice_needs.NEEDS for section in need.sections}
            saved = self.offline.sections & needed.difference(sections)
            return _reconcile(replace(self.offline, sections=saved | {BASE, *sections}, advice_sections=saved))
        if self.replay is not None:
            from pvefleet.facts.replay import recording

            return _reconcile(recording.load(self.replay, frozenset(sections)))
        raw, cluster = self.poll(*sections)
        if isinstance(self.record, Path):
            from pvefleet.facts.replay import recording

            named = [entry.name for entry in self.targets] if self.named else []
            recording.save(
                raw,
                self.record,
                named=named,
                rpo_seconds=self.policy.rpo_seconds,
                objectives=self.policy.guest_objectives,
            )
        elif self.record is not None:
            self.record.poll = raw
        return cluster

    def poll(self, *sections: Section) -> tuple[RawFacts, Cluster]:
        """Poll the nodes. Return their raw output and the facts parsed from it."""
        from pvefleet.facts import advice_needs, cluster, follow_up_poll

        for_advice = advice_needs.IN_FIRST_POLL.difference(sections) if self.is_for_report else None
        deferred = {section for section in sections if section.is_deferred}
        facts_script = cluster.script_for_sections(*(set(sections) - deferred), *(for_advice or ()))
        pve_names = tuple((entry.name, entry.pve_name) for entry in self.entries)

        def ask(names: Sequence[str], question: cluster.FactsScript) -> follow_up_poll.Readings:
            return self.read_nodes(question, [node for node in self.nodes if node.name in names])

        def read() -> tuple[RawFacts, Cluster]:
            taken_at, clock_limit = self.environment.timestamp(), self.policy.clock_skew_seconds
            outcomes = self.read_nodes(facts_script, self.nodes)
            raw = cluster.RawFacts(
                self.cluster, taken_at, clock_limit, self.here, facts_script.sections, pve_names, outcomes
            )
            raw = replace(follow_up_poll.with_sections(raw, deferred, ask), advice_sections=for_advice)
            return raw, _reconcile(raw)

        raw, facts = read()
        from pvefleet.model.authority import views_are_from_different_moments

        if views_are_from_different_moments(facts) or follow_up_poll.has_met_a_replaced_file(raw):
            raw, facts = read()
        completed = follow_up_poll.with_missing_configs(raw, facts, ask)
        completed = follow_up_poll.with_advice_sections(completed, facts, ask)
        completed = follow_up_poll.with_black_boxes(completed, facts, ask)
        completed = follow_up_poll.with_isolated_networks(completed, facts, ask)
        return completed, facts if completed is raw else _reconcile(completed)

    def read_nodes(self, facts_script: FactsScript, nodes: Sequence[Node]) -> tuple[Outcome[NodeReading], ...]:
        """Run a facts script on *nodes* in parallel, with timeouts that follow each node's load."""
        return self.read_each({node.name: facts_script for node in nodes}, nodes)

    def read_each(self, scripts: Mapping[str, FactsScript], nodes: Sequence[Node]) -> tuple[Outcome[NodeReading], ...]:
        """Do the same with a script of its own for each node, on those of *nodes* that have one."""
        from pvefleet.facts.cluster import read_node

        slow, nonce, clock = self.policy.slow_node_seconds, self.environment.nonce(), self.environment.clock
        read = partial(read_node, nonce=nonce, clock=clock, slow_node_seconds=slow, on_busy=self.waits.note_busy)
        seconds = max((script.max_seconds(slow) for script in scripts.values()), default=0.0)
        asked = [node for node in nodes if node.name in scripts]
        return self.fan_out(lambda node: read(node, scripts[node.name]), nodes=asked, seconds=seconds)

    def close(self) -> None:
        """Close every connection."""
        fleets = (each for fleet in (self, *self.clusters) for each in (fleet, *fleet._others.values()))
        close_all(node for fleet in fleets for node in fleet.nodes)


def _reconcile(raw_facts: RawFacts) -> Cluster:
    """Return the model of a poll. The model is imported only now, so that its import does not delay the poll."""
    from pvefleet.model import cluster

    return cluster.reconcile(raw_facts)
