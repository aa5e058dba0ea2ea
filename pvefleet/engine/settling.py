"""Decide, poll by poll, whether a step's checks have passed for long enough. No I/O and no clock."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from math import ceil

from pvefleet.core.formatting import duration, listed
from pvefleet.core.inventory import POLL_SECONDS
from pvefleet.engine.state_machine import AwaitGate, Effect, NodeLost, Settle
from pvefleet.engine.steps import ActionStep, DecisionStep, Step
from pvefleet.engine.transfer_watch import TransferWatch
from pvefleet.facts.guests.transfers import TRANSFERS
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import Check, Verdict, first_unmet, unmet

_MAX_INTERVAL = 5.0
"""Maximum seconds between two polls, reached during a long wait."""
_FINAL_POLL_MARGIN = 0.05
"""Seconds by which the poll that ends a stability period is delayed, because an early poll must be repeated."""
_STABLE_INTERVAL = 1.0
"""Seconds between two polls during a stability period."""
_INTERVAL_DIVISOR = 20
"""The polling interval grows to a 20th of the time waited: after a minute, half a second no longer matters."""
_FAST_POLLING_SECONDS = 2.0
"""Seconds in which most steps finish. Only then do polls follow closely, because each loads every node."""
_MIN_REPORTED_SECONDS = 0.1
"""The shortest duration that is reported, in seconds. Anything faster counts as immediate."""
_MIN_POLLS = 3
"""Minimum number of polls before a timeout. On a busy node, one poll may use up the time or be incomplete."""
_WATCH_AFTER_SECONDS = 5.0
"""Transfers are read only after this time, so that a short step costs the nodes nothing more."""


@dataclass
class Settling:
    """The state of waiting for one step's checks.

    Attributes:
        start: the monotonic time at which the wait began.
        timeout: the timeout in seconds.
        stable_for: seconds for which the checks must keep passing.
        confirm_final: accept a final verdict only from two consecutive polls. A poll is not an atomic snapshot: it can
            show a lock but miss the task that ended just before or started just after.
        watch: follows the transfers whose progress restarts the timeout.
        why: the unmet condition at the last poll.
        passing_since: the start of the first poll since which the checks have passed, or None while they fail.
    """

    step: Step
    checks: tuple[Check, ...]
    start: float
    timeout: float
    stable_for: float = 0.0
    confirm_final: bool = False
    watch: TransferWatch | None = None
    why: str = ""
    passing_since: float | None = None
    _steady: Hashable = None
    _poll_seconds: float = 0.0
    _was_final: bool = False
    _poll_count: int = 0
    _duration_text: str = ""
    _extension: float = 0.0

    def extra_reads(self, now: float) -> Reads:
        """Return the sections that a poll needs besides those of the checks."""
        return Reads({TRANSFERS} if self.watch and now - self.start >= _WATCH_AFTER_SECONDS else ())

    def evaluate(self, cluster: Cluster, *, began: float, now: float) -> Verdict | None:
        """Evaluate a poll that lasted from *began* to *now*. Return the verdict, or None to keep waiting.

        A check that fails during the stability period restarts that period.
        """
        self._poll_seconds = now - began
        self._poll_count += 1
        verdict = first_unmet(self.checks, cluster)
        was_final, self._was_final = self._was_final, verdict.final
        self.why = verdict.why
        if verdict.met:
            steady = None if isinstance(self.step, DecisionStep) else self.step.steady
            steady_value = steady(cluster) if steady else None
            if self.passing_since is None or steady_value != self._steady:
                self.passing_since, self._steady = began, steady_value
                self._duration_text = self._how_long(began, now)
            if now - self.passing_since >= self.stable_for:
                return Verdict(True, self._duration_text)
            self.why = (
                f"checks pass; confirming stability for another {ceil(self.stable_for - (now - self.passing_since))} s"
            )
        elif verdict.final and (was_final or not (self.confirm_final or verdict.needs_second_poll)):
            return verdict
        else:
            self.passing_since = None
            if self.watch:
                if self.watch.update(cluster):
                    self._extension = now - self.start
                self.why = self.watch.describe(verdict.why)
        # While the checks pass, extend the timeout by twice the stability period, so that a flapping state still ends.
        end = self.start + self._extension + self.timeout + (0.0 if self.passing_since is None else 2 * self.stable_for)
        if now >= end and self._poll_count >= _MIN_POLLS:
            if self.watch and not verdict.met:
                return replace(verdict, why=self.watch.explain_timeout(verdict.why, self.timeout))
            return verdict if not verdict.met else unmet("the checks passed, but the state did not stay stable")
        return None

    def without(self, lost: Sequence[str]) -> NodeLost:
        """Return the verdict that ends the wait, because these nodes have died."""
        verb = "appears" if len(lost) == 1 else "appear"
        why = f"{listed(lost)} {verb} to be down: unreachable over SSH and offline in corosync"
        return NodeLost(False, self.watch.explain_loss(why) if self.watch else why, final=True)

    def _how_long(self, began: float, now: float) -> str:
        if began - self.start >= _MIN_REPORTED_SECONDS:
            return f"after {_format_seconds(began - self.start)}"
        is_measurement = isinstance(self.step, ActionStep) and self.step.timed
        return f"within {_format_seconds(now - self.start)}" if is_measurement else ""

    def may_end(self, now: float) -> bool:
        """Check whether a poll that starts now may be the last: the first poll, or the end of a stability period."""
        if self.passing_since is None:
            return self.stable_for == 0 and self._poll_seconds == 0
        return now + self._poll_seconds >= self.passing_since + self.stable_for

    def seconds_left(self, now: float) -> float:
        """Return the seconds until the timeout."""
        return max(0.0, self.start + self._extension + self.timeout - now)

    def next_delay(self, now: float, soonest: float = POLL_SECONDS) -> float:
        """Return the seconds until the next poll, which is at least *soonest* except during a stability period.

        A long wait spends a quarter of its time polling. The last poll of a stability period ends with that period.
        """
        if self.passing_since is not None:
            return max(
                0.0,
                min(
                    _STABLE_INTERVAL,
                    self.passing_since + self.stable_for + _FINAL_POLL_MARGIN - self._poll_seconds - now,
                ),
            )
        waited = now - self.start
        rest = min(3 * self._poll_seconds, (waited - _FAST_POLLING_SECONDS) / 2)
        return min(_MAX_INTERVAL, max(soonest, self._poll_seconds / 3, rest, waited / _INTERVAL_DIVISOR))


def _format_seconds(seconds: float) -> str:
    """Format a duration, with tenths of a second if it is short: a link failover takes only that long."""
    return f"{seconds:.1f} s" if seconds < 10 else duration(seconds)


def wait_state(effect: Effect | None, now: float) -> Settling | None:
    """Return the wait state for an effect that polls repeatedly, or None if one poll is enough."""
    match effect:
        case Settle(step):
            watch = TransferWatch(step.transfers) if step.transfers else None
            return Settling(step, step.goal, now, effect.timeout, step.stable_for, watch=watch)
        case AwaitGate(gated):
            watch = TransferWatch(gated.gate_transfers) if gated.gate_transfers else None
            checks, timeout = gated.preconditions, gated.gate_timeout
            return Settling(gated, checks, now, timeout, effect.stable_for, confirm_final=True, watch=watch)
    return None
