"""The connections to corosync's services. As in the real pmxcfs, a lost connection is retried after a few seconds.

Because of this delay, /etc/pve becomes writable a few seconds after corosync is quorate again.
"""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable
from typing import Protocol

from .corolib import CorosyncError

RETRY_SECONDS = 6.0
Log = Callable[[str, str, str], None]


class Connection(Protocol):
    """A connection to one of corosync's services."""

    @property
    def fd(self) -> int:
        """The file descriptor that becomes readable when `dispatch` has events to process."""

    def dispatch(self) -> None:
        """Run the callbacks for pending events, or raise CorosyncError if the connection was lost."""

    def close(self) -> None:
        """Disconnect."""


class Service:
    """A connection that is reopened if it fails. `connect` opens it, and `lost` is called when it is dropped."""

    def __init__(self, name: str, connect: Callable[[], Connection], lost: Callable[[], None]) -> None:
        self.name = name
        self.connection: Connection | None = None
        self.next_try = 0.0
        self._connect, self._lost = connect, lost

    def try_connect(self, log: Log, retry_seconds: float) -> None:
        """Try to connect. Log a failure and schedule a retry."""
        self.next_try = time.monotonic() + retry_seconds
        try:
            self.connection = self._connect()
            # Dispatch now, so that the initial event (such as the quorum state) does not wait for the next change.
            self.connection.dispatch()
        except CorosyncError as error:
            log(self.name, "crit", str(error))
            log(self.name, "crit", "can't initialize service")
            self._drop()

    def dispatch(self, log: Log, retry_seconds: float) -> None:
        """Process pending events, and drop the connection if it was lost."""
        if self.connection is None:
            return
        try:
            self.connection.dispatch()
        except CorosyncError as error:
            log(self.name, "crit", str(error))
            self.next_try = time.monotonic() + retry_seconds
            self._drop()

    def _drop(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None
            self._lost()


class Loop:
    """The event loop of the thread that communicates with corosync."""

    def __init__(self, services: list[Service], log: Log, retry_seconds: float) -> None:
        self._services, self._log, self._retry = services, log, retry_seconds
        self._wake, self._waker = os.pipe()
        self._running = True

    def run(self) -> None:
        """Connect, dispatch events and reconnect until `stop` is called."""
        while self._running:
            now = time.monotonic()
            for service in self._services:
                if service.connection is None and now >= service.next_try:
                    service.try_connect(self._log, self._retry)
            waiting = [service.next_try for service in self._services if service.connection is None]
            timeout = max(0.0, min(waiting) - time.monotonic()) if waiting else 30.0
            by_fd = {service.connection.fd: service for service in self._services if service.connection is not None}
            ready, _, _ = select.select([self._wake, *by_fd], [], [], timeout)
            # The quorum service comes first, so that the quorum state is current when messages are handled.
            for service in self._services:
                if service.connection is not None and service.connection.fd in ready:
                    service.dispatch(self._log, self._retry)
        for service in self._services:
            if service.connection is not None:
                service.connection.close()

    def stop(self) -> None:
        """Make `run` return. Call this from another thread."""
        self._running = False
        os.write(self._waker, b"x")
