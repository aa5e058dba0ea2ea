"""Decide, poll by poll, whether a step's checks have passed for long enough. No I/O and no clock."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass
from math import ceil

from pvefleet.cluster.verdict import Check, Verdict, first_unmet, unmet
from pvefleet.core.formatting import duration
from pvefleet.core.inventory import POLL_SECONDS
from pvefleet.engine.procedure import Step
from pvefleet.facts.cluster_facts import ClusterFacts

_LATEST = 5.0
"""Maximum seconds between two polls, reached during a long wait."""
_LATE = 0.05
"""Seconds by which the poll that ends a stability period is delayed, because an early poll must be repeated."""
_HELD = 1.0
"""Seconds between two polls during a stability period."""
_SHARE = 20
"""The polling interval grows to a 20th of the time waited: after a minute, half a second no longer matters."""
_EAGER = 2.0
"""Seconds in which most steps finish. Only then do polls follow closely, because each loads every node."""
_SHORTEST = 0.1
"""The shortest duration that is reported, in seconds. Anything faster counts as immediate."""
_LOOKS = 3
"""Minimum number of polls before a timeout. On a busy node, one poll may use up the time or be incomplete."""


@dataclass
class Settling:
    """The state of waiting for one step's checks.

    Attributes:
        start: the monotonic time at which the wait began.
        within: the timeout in seconds.
        hold: seconds for which the checks must keep passing.
        twice: accept a final verdict only from two consecutive polls. A poll is not an atomic snapshot: it can show a
            lock but miss the task that ended just before or started just after.
        why: the unmet condition at the last poll.
        held_since: the start of the first poll since which the checks have passed, or None while they fail.
    """

    step: Step
    checks: tuple[Check, ...]
    start: float
    within: float
    hold: float = 0.0
    twice: bool = False
    why: str = ""
    held_since: float | None = None
    _steady: Hashable = None
    _look: float = 0.0
    _lost: bool = False
    _looks: int = 0
    _took: str = ""

    def judge(self, facts: ClusterFacts, *, began: float, now: float) -> Verdict | None:
        """Evaluate a poll that lasted from *began* to *now*. Return the verdict, or None to keep waiting.

        A check that fails during the stability period restarts that period.
        """
        self._look = now - began
        self._looks += 1
        verdict = first_unmet(self.checks, facts)
        was_final, self._lost = self._lost, verdict.final
        self.why = verdict.why
        if verdict.met:
            steady_value = self.step.steady(facts) if self.step.steady else None
            if self.held_since is None or steady_value != self._steady:
                self.held_since, self._steady = began, steady_value
                self._took = self._how_long(began, now)
            if now - self.held_since >= self.hold:
                return Verdict(True, self._took)
            self.why = f"checks pass; confirming stability for another {ceil(self.hold - (now - self.held_since))} s"
        elif verdict.final and (was_final or not (self.twice or verdict.needs_second_poll)):
            return verdict
        else:
            self.held_since = None
        # While the checks pass, extend the timeout by twice the stability period, so that a flapping state still ends.
        end = self.start + self.within + (0.0 if self.held_since is None else 2 * self.hold)
        if now >= end and self._looks >= _LOOKS:
            return verdict if not verdict.met else unmet("the checks passed, but the state did not stay stable")
        return None

    def _how_long(self, began: float, now: float) -> str:
        if began - self.start >= _SHORTEST:
            return f"after {_exact(began - self.start)}"
        return f"within {_exact(now - self.start)}" if self.step.timed else ""

    def may_end(self, now: float) -> bool:
        """Check whether a poll that starts now may be the last: the first poll, or the end of a stability period."""
        if self.held_since is None:
            return self.hold == 0 and self._look == 0
        return now + self._look >= self.held_since + self.hold

    def left(self, now: float) -> float:
        """Return the seconds until the timeout."""
        return max(0.0, self.start + self.within - now)

    def pause(self, now: float, soonest: float = POLL_SECONDS) -> float:
        """Return the seconds until the next poll, which is at least *soonest* except during a stability period.

        A long wait spends a quarter of its time polling. The last poll of a stability period ends with that period.
        """
        if self.held_since is not None:
            return max(0.0, min(_HELD, self.held_since + self.hold + _LATE - self._look - now))
        waited = now - self.start
        rest = min(3 * self._look, (waited - _EAGER) / 2)
        return min(_LATEST, max(soonest, self._look / 3, rest, waited / _SHARE))


def _exact(seconds: float) -> str:
    """Format a duration, with tenths of a second if it is short: a link failover takes only that long."""
    return f"{seconds:.1f} s" if seconds < 10 else duration(seconds)
