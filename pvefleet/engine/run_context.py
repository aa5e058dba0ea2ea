"""Everything that the engine needs from outside: nodes, polling, time and a directory. Tests replace these."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol, TypeVar

from pvefleet.core.inventory import POLL_SECONDS
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.core.remote_files import run_script
from pvefleet.engine.reports.runs import RunEvent
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster

T = TypeVar("T")


class OnNodes(Protocol):
    """Runs a function on several nodes in parallel."""

    def __call__(self, work: Callable[[Node], T], nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        """Return one outcome per node, in the order of *nodes*. *seconds* is the timeout of *work* itself."""


class Clock(Protocol):
    """The engine's source of time and randomness."""

    def monotonic(self) -> float:
        """Return a time in seconds that is not affected by changes to the system clock."""

    def pause(self, seconds: float) -> None:
        """Sleep for *seconds*."""

    def timestamp(self) -> str:
        """Return the current UTC time in ISO 8601 format."""

    def nonce(self) -> str:
        """Return a random string that will not occur in a file by chance."""


def _no_secret(name: str) -> bytes:
    raise ValueError(f"nobody was asked for {name}")


def _no_backup(*_: object) -> None:
    raise ValueError("this context cannot make the backup that the procedure requires")


@dataclass(frozen=True, slots=True)
class RunContext:
    """The environment of one run.

    Attributes:
        observe: polls the cluster for the given sections.
        runs_dir: the local directory that holds the run journals.
        owner: the operator, as ``user@host``.
        on_event: receives every progress event.
        read_secret: returns the secret that the operator has entered under the given name.
        examine_failures: journals the evidence about failed steps. It gets the scheduler, the stops and *observe*.
        back_up_nodes: backs up the configuration before a risky change. It gets the procedure, this context, the lease
            and its holders.
        new_announcer: returns the scheduler's ``Announcer`` for this context and a lease, or None.
    """

    cluster: str
    nodes: Mapping[str, Node]
    observe: Callable[[Reads], Cluster]
    on_nodes: OnNodes
    time: Clock
    runs_dir: Path
    owner: str
    on_event: Callable[[RunEvent], None]
    read_secret: Callable[[str], bytes] = _no_secret
    poll_seconds: float = POLL_SECONDS
    examine_failures: Callable[..., None] = lambda *_: None
    back_up_nodes: Callable[..., None] = _no_backup
    new_announcer: Callable[..., Any] = lambda *_: None

    def run_script(
        self, nodes: Sequence[Node], text: str, *arguments: str, timeout: float = 10.0
    ) -> tuple[Outcome[CommandResult], ...]:
        """Run a shell script on *nodes* in parallel, and return one outcome for each, in that order."""
        return self.on_nodes(lambda node: run_script(node, text, *arguments, timeout=timeout), nodes, timeout)
