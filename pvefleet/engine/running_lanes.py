"""The lanes that a run is executing, and what they wait for. No I/O and no clock."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any

from pvefleet.engine import detached
from pvefleet.engine.commands import Command
from pvefleet.engine.demands import Demand, Forecast
from pvefleet.engine.lanes import Lane
from pvefleet.engine.poll_pacing import MANY_LANES
from pvefleet.engine.settling import Settling
from pvefleet.engine.state_machine import Effect, Observe, Settle, Stopped
from pvefleet.engine.steps import ActionStep, commands_of
from pvefleet.facts.section import Reads


@dataclass
class RunningLane:
    """A running lane and the effect that it is waiting for, which is None once the lane has ended."""

    lane: Lane
    _effects: Generator[Effect, Any, Stopped | None]
    effect: Effect | None = None
    stopped: Stopped | None = None
    settling: Settling | None = None
    last_reported: str = ""

    def __post_init__(self) -> None:
        self.send(None)

    def send(self, value: Any) -> None:
        """Send the result of the current effect to the lane, and store its next effect or its outcome."""
        self.settling = None
        try:
            self.effect = self._effects.send(value)
        except StopIteration as end:
            self.effect, self.stopped = None, end.value

    @property
    def awaits_last_step(self) -> bool:
        """Whether the lane's last step has acted, and only its result is pending."""
        return isinstance(self.effect, Settle) and self.effect.step.id == self.lane.steps[-1].id

    @property
    def pending_action(self) -> ActionStep | None:
        """The step that has acted, unless its checks pass and only have to stay stable."""
        if not (isinstance(self.effect, Settle) and isinstance(self.effect.step, ActionStep)):
            return None
        return None if self.settling and self.settling.passing_since is not None else self.effect.step

    @property
    def demand(self) -> Demand:
        """What the lane asks of the next poll. Its effect must be one that polls."""
        assert self.effect is not None
        questions = self.effect.questions if isinstance(self.effect, Observe) else ()
        return Demand(self.effect.step, before_action=not isinstance(self.effect, Settle), further=questions)

    def expected_reads(self, forecast: Forecast, now: float) -> Reads:
        """Return what to poll for the lane, including what its progress display and its next step can use."""
        reads = forecast.expected(self.demand)
        if self.settling is None:
            return reads
        if isinstance(self.effect, Settle) and self.effect.following and self.settling.may_end(now):
            reads |= forecast.expected(Demand(self.effect.following, before_action=True))
        return reads | self.settling.extra_reads(now)


def watch_commands(players: Sequence[RunningLane], *, last: bool) -> dict[str, Command]:
    """Return the commands that exit when the next poll is worthwhile, by node."""
    actions = [action for player in players if (action := player.pending_action)]
    # The last queued tasks are watched together, because no later step would be delayed by that.
    together = last and all(player.lane.queued and player.awaits_last_step for player in players)
    if together or len(players) == 1:
        return {watch.node: watch for action in actions for watch in action.watch}
    # While tasks wait in a node's queue, an earlier poll starts no task sooner, and only slows down the running ones.
    queues = [{command.node for command in commands_of(action) if command.queued} for action in actions]
    nodes = set[str]().union(*queues)
    if len(actions) == len(players) <= MANY_LANES and all(queues) and len(nodes) == 1:
        return {node: detached.watch_backlog(node) for node in nodes}
    return {}


def follows(lane: Lane, playing: Sequence[RunningLane]) -> bool:
    """Return whether *lane* cannot start until all lanes of *playing* have ended."""
    exclusive = {use for use in lane.uses if use.max_parallel == 1}
    return lane.wave > playing[0].lane.wave or all(exclusive.intersection(player.lane.uses) for player in playing)


def waiting_for(kind: type[Any], playing: Sequence[RunningLane]) -> list[RunningLane]:
    """Return the lanes whose current effect is of this *kind*."""
    return [player for player in playing if isinstance(player.effect, kind)]
