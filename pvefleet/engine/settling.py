"""Waiting until a step's checks hold and have held, look after look. Decides alone: no look, no clock of its own."""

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
"""Seconds between two looks at a cluster that is coming well again, after a long time."""
_LATE = 0.05
"""Seconds by which the look that ends a wait may be late: one that is early has to be made again."""
_HELD = 1.0
"""Seconds between two looks at what is well and has to stay so."""
_SHARE = 20
"""Whoever has waited for a minute does not need to know within half a second: a look every 20th of the time."""
_EAGER = 2.0
"""Seconds in which most steps are through: one look follows another. Each starts dozens of processes on every node."""
_SHORTEST = 0.1
"""Seconds that are worth a word: what took less was done at once."""
_LOOKS = 3
"""So many looks at least before it is given up: on a busy node a single one may take all of the time, or see half."""


@dataclass
class Settling:
    """One step that is waited for.

    Attributes:
        start: since when, in seconds.
        twice: has what is final to be seen by two looks? A look is not of one moment: it may show a lock, and not the
            task that has ended right before or begun right after.
        why: what was missing at the last look.
        held_since: the beginning of the first look since which the checks have held; None while they do not.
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
        """Return the verdict on a look that *began* then and has ended *now*; None while waiting may help.

        A check that fails while all are held starts the time anew.
        """
        self._look = now - began
        self._looks += 1
        verdict = first_unmet(self.checks, facts)
        lost, self._lost = self._lost, verdict.final
        self.why = verdict.why
        if verdict.met:
            seen = self.step.steady(facts) if self.step.steady else None
            if self.held_since is None or seen != self._steady:
                self.held_since, self._steady = began, seen
                self._took = self._how_long(began, now)
            if now - self.held_since >= self.hold:
                return Verdict(True, self._took)
            self.why = f"checks pass; confirming stability for another {ceil(self.hold - (now - self.held_since))} s"
        elif verdict.final and (lost or not (self.twice or verdict.needs_second_poll)):
            return verdict
        else:
            self.held_since = None
        # What is well but does not stay so gets as long again as it has to be held, and no longer.
        end = self.start + self.within + (0.0 if self.held_since is None else 2 * self.hold)
        if now >= end and self._looks >= _LOOKS:
            return verdict if not verdict.met else unmet("the checks passed, but the state did not stay stable")
        return None

    def _how_long(self, began: float, now: float) -> str:
        if began - self.start >= _SHORTEST:
            return f"after {_exact(began - self.start)}"
        return f"within {_exact(now - self.start)}" if self.step.timed else ""

    def may_end(self, now: float) -> bool:
        """May a look that begins now be the last one? That is thought of the first, and of one at the end of a hold."""
        if self.held_since is None:
            return self.hold == 0 and self._look == 0
        return now + self._look >= self.held_since + self.hold

    def left(self, now: float) -> float:
        """Return the seconds until it is given up."""
        return max(0.0, self.start + self.within - now)

    def pause(self, now: float, soonest: float = POLL_SECONDS) -> float:
        """Return the seconds until another look is worth it: *soonest* at least, unless all has only to stay well.

        A long wait spends a quarter of its time looking. The look that ends a hold ends when its time is over.
        """
        if self.held_since is not None:
            return max(0.0, min(_HELD, self.held_since + self.hold + _LATE - self._look - now))
        waited = now - self.start
        rest = min(3 * self._look, (waited - _EAGER) / 2)
        return min(_LATEST, max(soonest, self._look / 3, rest, waited / _SHARE))


def _exact(seconds: float) -> str:
    """Return how long something took: how soon a link takes over is a matter of tenths."""
    return f"{seconds:.1f} s" if seconds < 10 else duration(seconds)
