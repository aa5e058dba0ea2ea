"""The main loop, signal handling and logging that the CRM and LRM daemons share."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import syslog
import time
from collections.abc import Callable

from lab.pve.cfs import CommandError

Log = Callable[[str], None]


class Rounds:
    """The main loop of a daemon. Each round returns the number of seconds until the next round.

    SIGTERM sets `stopping` and interrupts the wait between rounds.
    """

    def __init__(self, name: str) -> None:
        self.stopping = False
        self._wake, waker = os.pipe()
        os.set_blocking(self._wake, False)
        os.set_blocking(waker, False)
        signal.set_wakeup_fd(waker)
        signal.signal(signal.SIGTERM, self._stop)
        syslog.openlog(name, syslog.LOG_PID, syslog.LOG_DAEMON)

    def _stop(self, _number: int, _frame: object) -> None:
        if not self.stopping:
            self.log("received signal TERM")
        self.stopping = True

    def log(self, message: str, *, warning: bool = False) -> None:
        """Write a message to the system journal."""
        syslog.syslog(syslog.LOG_WARNING if warning else syslog.LOG_INFO, message)

    def run(self, step: Callable[[], float | None]) -> None:
        """Call *step* until it returns None. An error is logged and aborts only the current round."""
        self.log("starting server")
        round_start = time.monotonic()
        while True:
            try:
                seconds = step()
            except (OSError, ValueError, KeyError, CommandError) as error:
                self.log(f"got unexpected error - {error}", warning=True)
                seconds = 1.0
            if seconds is None:
                break
            # The interval is measured from start to start, so a round's duration does not delay the next round.
            self._wait(round_start + seconds - time.monotonic())
            round_start = max(round_start + seconds, time.monotonic() - seconds)
        self.log("server stopped")

    def _wait(self, seconds: float) -> None:
        ready, _, _ = select.select([self._wake], [], [], max(seconds, 0.05))
        if ready:
            with contextlib.suppress(BlockingIOError):
                os.read(self._wake, 64)
