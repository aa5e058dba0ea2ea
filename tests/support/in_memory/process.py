"""A simulated pvefleet process on an in-memory cluster, which can be killed at any kill point."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn, TypeVar

from pvefleet.core.errors import NodeError, Unreachable, UnreachableReason
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine.reports.runs import RunEvent
from pvefleet.engine.run_context import RunContext
from pvefleet.facts.base import BASE
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.quorum.qnetd import QNETD
from pvefleet.facts.section import Login, Reads, Section
from pvefleet.features.agent.alerts.announcement import Announcer
from pvefleet.features.diagnosis.failed_step_command import journal_failures
from pvefleet.features.recovery.backup.before_change import back_up_nodes
from pvefleet.model.cluster import Cluster
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World, WorldConnection

if TYPE_CHECKING:
    from tests.support.in_memory.stage import Stage

T = TypeVar("T")

_FACTS_CACHE: dict[str, Cluster] = {}
_FACTS_CACHE_SIZE = 200
"""The size of the facts cache. The cluster states of one run recur in the next, but a sweep produces thousands."""


def facts_of(world: World, sections: frozenset[Section]) -> Cluster:
    """Return the facts of a cluster model. They are cached until the model changes."""
    key = f"{sorted(sections)} {world.fingerprint}"
    if key not in _FACTS_CACHE:
        while len(_FACTS_CACHE) >= _FACTS_CACHE_SIZE:
            del _FACTS_CACHE[next(iter(_FACTS_CACHE))]
        _FACTS_CACHE[key] = world.facts(*(sections or {BASE}))
    return _FACTS_CACHE[key]


class Killed(BaseException):
    """Simulates SIGKILL. The process can no longer reach a node, not even from a ``finally`` block."""


@dataclass
class Process:
    """A simulated pvefleet process, which counts its kill points and is killed at the number ``kill_at``.

    There is a kill point before and after each script on a node, and before the first of consecutive polls.
    """

    stage: Stage
    runs_directory: Path
    kill_at: int | None = None
    on_kill_point: Callable[[int], None] | None = None
    kill_points_passed: int = 0
    events: list[RunEvent] = field(default_factory=list)
    _dead: bool = False
    _polling: bool = False

    def kill(self) -> None:
        """Kill the process from the outside. It notices at its next kill point."""
        self._dead = True

    def die(self) -> NoReturn:
        """Kill the process at once."""
        self.kill()
        raise Killed

    def pass_kill_point(self) -> None:
        """Pass one kill point, or raise :class:`Killed` if the process is killed here or is already dead."""
        if self._dead or self.kill_points_passed == self.kill_at:
            self.die()
        if self.on_kill_point is not None:
            self.on_kill_point(self.kill_points_passed)
        self.kill_points_passed += 1

    def run_context(self) -> RunContext:
        """Return the run context through which the engine uses this process."""
        return RunContext(
            cluster=self.stage.world.name,
            nodes={name: StageNode(self, name) for name in self.stage.world.nodes},
            observe=self._observe,
            on_nodes=self._on_nodes,
            time=self,
            runs_dir=self.runs_directory,
            owner="somebody@somewhere",
            on_event=self.events.append,
            examine_failures=journal_failures,
            back_up_nodes=back_up_nodes,
            new_announcer=Announcer,
        )

    def _observe(self, reads: Reads) -> Cluster:
        if not self._polling:
            self.pass_kill_point()
        self._polling = True
        facts = facts_of(self.stage.world, frozenset(item for item in reads if isinstance(item, Section)))
        facts = self.stage.world.with_other_clusters(facts, reads)
        logins = {item.node for item in reads if isinstance(item, Login)}
        known_logins = tuple(login for login in self.stage.logins if login[0] in logins)
        facts = replace(facts, taken_at=self.timestamp(), logins=known_logins)
        if QNETD in reads:
            facts = replace(facts, qnetd=self.stage.world.qnetd_facts())
        return replace(facts, proofs=self.stage.proofs) if EVIDENCE in reads else facts

    def _on_nodes(self, work: Callable[[Node], T], nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
        return tuple(self._outcome(work, node) for node in nodes)

    def _outcome(self, work: Callable[[Node], T], node: Node) -> Outcome[T]:
        try:
            return Outcome(node.name, work(node), None, 0.1)
        except NodeError as error:
            return Outcome(node.name, None, error, 0.1)

    def script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, with a kill point before and after it."""
        self._polling = False
        self.pass_kill_point()
        result = self.stage.run_script(name, argv, text)
        self.pass_kill_point()
        return result

    def monotonic(self) -> float:
        """Return the simulated time."""
        return self.stage.now

    def pause(self, seconds: float) -> None:
        """Advance the simulated clock by twice the requested time, so that a wait needs fewer polls."""
        if self._dead:
            raise Killed
        self.stage.advance_time(2 * seconds)

    def timestamp(self) -> str:
        """Return the simulated time as the workstation shows it."""
        return f"{datetime(2026, 11, 21, 3, tzinfo=UTC) + timedelta(seconds=self.stage.now - NOW):%Y-%m-%dT%H:%M:%SZ}"

    def nonce(self) -> str:
        """Return a nonce that is unique within the in-memory cluster."""
        self.stage._nonces += 1
        return f"{self.stage._nonces:032x}"


@dataclass
class StageNode:
    """The connection from one simulated process to one node."""

    owner_process: Process
    name: str
    via: str = "stage"

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer the facts script from the cluster model, and run any other script."""
        stage = self.owner_process.stage
        if stage.world[self.name].unreachable is not None:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT)
        if b"\nnames='" in stdin:
            return WorldConnection(stage.world, self.name).run(argv, timeout=timeout, stdin=stdin)
        return self.owner_process.script(self.name, argv, stdin.decode())

    def close(self) -> None:
        """Do nothing, because no connection is open."""
