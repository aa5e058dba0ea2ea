"""Make one fact source at a time time out, on one node or on all nodes, for a command that reads a cluster model."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from pvefleet.core.finding import Finding
from pvefleet.core.node import Node
from pvefleet.facts import cluster
from pvefleet.facts.base import BASE
from pvefleet.facts.cluster import FactsScript, NodeReading
from pvefleet.facts.sources import Answer
from tests.support.in_memory import process
from tests.support.sweep_sampling import SAMPLING

_SAMPLE = 3
_UNREAD_SOURCE_CODES = (
    "OUT-W-0002",
    "OUT-W-0004",
    "OUT-E-0005",
    "PMX-E-0002",
    "COR-E-0002",
    "RBK-W-0001",
    "RBK-E-0002",
    "STO-W-0006",
)


@dataclass(frozen=True)
class Timeout:
    """A source that times out on some nodes."""

    source: str
    nodes: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.source} on {','.join(self.nodes)}"


@dataclass
class Timeouts:
    """Intercepts the polls of an unchanging cluster to inject timeouts.

    Attributes:
        sources: the nodes from which each source has been read so far.
        current: the timeout that is in effect.
    """

    sources: dict[str, dict[str, None]] = field(default_factory=dict)
    current: Timeout | None = None

    def install(self, monkeypatch: pytest.MonkeyPatch) -> Timeouts:
        read_node, readings = cluster.read_node, dict[tuple[str, str], NodeReading]()

        def read(node: Node, poll_script: FactsScript, **options: Any) -> NodeReading:
            key = (node.name, poll_script.script)
            if key not in readings:
                readings[key] = read_node(node, poll_script, **options)
            if self.current is None:
                for source in (poll_script.probe, *poll_script.sources):
                    self.sources.setdefault(source.name, {})[node.name] = None
            elif node.name in self.current.nodes:
                return _timed_out(readings[key], poll_script, self.current.source)
            return readings[key]

        monkeypatch.setattr(cluster, "read_node", read)
        # Bypass the facts cache of the in-memory cluster, which would hide the timeout.
        monkeypatch.setattr(process, "facts_of", lambda world, sections: world.facts(*(sections or {BASE})))
        return self

    def each(self) -> Iterator[Timeout]:
        """Yield while each source that has been read so far times out: on each node in turn, and on all nodes."""
        timeouts = list(
            dict.fromkeys(
                Timeout(source, affected)
                for source, nodes in sorted(self.sources.items())
                for affected in (*((node,) for node in sorted(nodes)), tuple(sorted(nodes)))
            )
        )
        assert timeouts, "the command has read no source"
        if not SAMPLING.complete:
            timeouts = SAMPLING.random().sample(timeouts, min(_SAMPLE, len(timeouts)))
        for timeout in timeouts:
            self.current = timeout
            yield timeout
        self.current = None


def names_an_unread_source(findings: Iterable[Finding]) -> bool:
    """Check that one of *findings* reports a source that did not answer."""
    return any(finding.code in _UNREAD_SOURCE_CODES or finding.timed_out for finding in findings)


def service_starts(findings: Iterable[Finding]) -> set[str]:
    """Return the advised commands that start or restart a service, even under a condition."""
    starts = re.compile(r"systemctl \S*(start|reload)|restart-corosync|refresh-node|node\.reboot")
    return {command for finding in findings for command in finding.commands if starts.search(command)}


def _timed_out(reading: NodeReading, script: FactsScript, name: str) -> NodeReading:
    answers = dict(reading.answers.by_name)
    if name in answers:
        answers[name] = Answer(124, b"", b"")
    if name == script.probe.name:
        answers |= {
            source.name: Answer(None, b"", b"", skipped=True) for source in script.sources if source.needs_pmxcfs
        }
    return replace(reading, answers=replace(reading.answers, by_name=answers))
