"""What the engine is handed: nodes, a way to look at them, time, a folder. The edge that tests replace."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypeVar

from pvefleet.cluster.run import RunEvent
from pvefleet.core.inventory import POLL_SECONDS
from pvefleet.core.node import Node, Outcome
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads

T = TypeVar("T")


class OnNodes(Protocol):
    """Work on several nodes side by side."""

    def __call__(self, work: Callable[[Node], T], nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        """Return one outcome per node, in their order; *seconds* is the limit of the work itself."""


class Clock(Protocol):
    """Time as the engine needs it."""

    def monotonic(self) -> float:
        """Return seconds that only ever go up evenly, whatever becomes of this machine's clock."""

    def pause(self, seconds: float) -> None:
        """Wait."""

    def timestamp(self) -> str:
        """Return UTC ISO 8601 text."""

    def nonce(self) -> str:
        """Return text that no file holds by chance."""


def _nothing_typed(name: str) -> bytes:
    raise ValueError(f"nobody was asked for {name}")


@dataclass(frozen=True, slots=True)
class RunContext:
    """The outside of one run. *folder* is where this machine keeps runs, *typed* gives what an operator has typed."""

    cluster: str
    nodes: Mapping[str, Node]
    observe: Callable[[Reads], ClusterFacts]
    on_nodes: OnNodes
    time: Clock
    folder: Path
    owner: str
    tell: Callable[[RunEvent], None]
    typed: Callable[[str], bytes] = _nothing_typed
    poll_seconds: float = POLL_SECONDS
