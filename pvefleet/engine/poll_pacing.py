"""Decide when a run with many lanes polls next, because polls compete with the nodes' tasks. No I/O and no clock."""

from __future__ import annotations

from dataclasses import dataclass

MANY_LANES = 8
"""With more running lanes than this, the load that polls cause matters more than the delay until the next poll."""
_INTERVAL = 2.0
"""Seconds between two polls."""
_MAX_INTERVAL = 4.0
"""Maximum seconds between two polls while the nodes work through their queues."""
_PENDING_SHARE = 0.3
"""The fraction of the submitted tasks that should still be pending when the next poll is due."""


@dataclass
class PollPacer:
    """Estimates how fast the lanes of a run advance, and derives the polling interval.

    At most half of the time is spent polling. For tasks that are queued on the nodes, the next poll is due when a third
    of them should be left at the measured completion rate, or sooner if those would not last for one poll and the
    submission of new tasks. If all tasks should end even sooner, the poll is due at that time. At the first poll, the
    tasks that started first are all running and half done, so they count towards the rate too.
    """

    _since: float | None = None
    _counted: float = 0.0
    _poll_seconds: float = 0.0
    _rate: float = 0.0
    _half_done: int = 0

    def record_action(self, began: float, *, running_tasks: int = 0) -> None:
        """Record when the first commands started and how many tasks run at once, so that they get time to finish."""
        if self._since is None:
            self._half_done = running_tasks
            self._since = self._counted = began

    def record_poll(self, *, began: float, ended: float, advanced: int) -> None:
        """Record a poll, and the number of lanes that it allowed to advance."""
        counted = began - self._counted
        known = advanced > 0 and self._since is not None and counted > 0
        self._rate = (advanced + self._half_done) / counted if known else 0.0
        self._half_done = 0
        self._since, self._counted, self._poll_seconds = ended, began, ended - began

    def next_delay(self, now: float, *, waiting: int, ahead: bool) -> float:
        """Return the seconds until the next poll for *waiting* lanes. *ahead* means that all their tasks are queued."""
        if self._since is None:
            return 0.0
        seconds = _INTERVAL
        if ahead and self._rate:
            all_ended = waiting / self._rate
            left = max(all_ended * _PENDING_SHARE, 2 * self._poll_seconds)
            seconds = min(max(_INTERVAL, all_ended - left), all_ended, _MAX_INTERVAL)
        return max(0.0, self._since + max(seconds, self._poll_seconds) - now)
