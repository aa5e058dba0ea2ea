"""Connect to a node: try its addresses in order, each with a short head start, then the routes through other nodes.

All attempts share one deadline, which holds even if an attempt blocks: each runs in its own thread, and the thread is
abandoned when it is no longer needed.
"""

from __future__ import annotations

import queue
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Generic, TypeVar

from paramiko import Channel, Transport

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.inventory import Endpoint, GatewayEntry, NodeEntry
from pvefleet.transport.debug_log import call_logged, log_action
from pvefleet.transport.ssh.connection import NodeConnection
from pvefleet.transport.ssh.dial import Deadline, LoginProgress, close_stream, dial
from pvefleet.transport.ssh.errors import login_failure
from pvefleet.transport.ssh.failures import (
    FINAL_REASONS,
    TIMEOUT_FAILURES,
    LoginFailure,
    LoginStage,
    key_unknown,
    unreachable,
)
from pvefleet.transport.ssh.identity import Identity, KeyFileError
from pvefleet.transport.ssh.known_hosts import KnownHosts

T = TypeVar("T")

HEAD_START = 0.5
"""Seconds for which an address is tried alone before the next address is tried as well."""

HEAD_START_IF_ACCEPTED = 2.0
"""The longest head start for an address that accepted the connection but has not sent its SSH banner.

That is usually a busy sshd, and trying the next address would only give it a second login to serve.
"""
_TIMEOUT_DIVISOR = 3.5
"""Such a head start is also limited to the timeout divided by this number, to leave time for the last route."""

_TICK = 0.1


@dataclass(frozen=True, slots=True)
class Route:
    """A network path to a node's sshd.

    Attributes:
        endpoint: the address that the last hop connects to.
        label: ``host:port`` or ``host:port via PEER``.
        through: returns the connection to the jump host. None means a direct connection.
        slot: returns a context that is held during the attempt; it limits concurrent logins through one gateway.
    """

    endpoint: Endpoint
    label: str
    through: Callable[[Deadline], Transport] | None = None
    slot: Callable[[], AbstractContextManager[Any]] = field(default=nullcontext)


Work = Callable[[socket.socket | Channel, Endpoint, LoginProgress], T]
"""Uses a stream to sshd, to log in or only to fetch the host key. It must close the stream if it fails."""


def log_in(
    entry: NodeEntry | GatewayEntry,
    identity: Identity | KeyFileError,
    known: KnownHosts,
    routes: Sequence[Route],
    deadline: Deadline,
    *,
    channel_seconds: float,
    detours: Callable[[], Sequence[Route] | None] = lambda: None,
) -> tuple[NodeConnection, str]:
    """Log in to *entry* over the route that :func:`race_routes` finds. Return the connection and the route's label.

    *channel_seconds* is the timeout for opening a command channel on that connection later.
    """

    def find_route() -> tuple[NodeConnection, str]:
        if isinstance(identity, KeyFileError):
            raise unreachable(entry.name, [("", login_failure(identity, LoginStage.RESOLVING))])
        if not known.keys(entry.name):
            raise unreachable(entry.name, [("", key_unknown(known))])
        return race_routes(entry.name, routes, partial(authenticate, identity), deadline, detours=detours)

    def authenticate(
        key: Identity, stream: socket.socket | Channel, endpoint: Endpoint, progress: LoginProgress
    ) -> NodeConnection:
        connection = NodeConnection(endpoint, entry.user, stream, channel_seconds=channel_seconds)
        try:
            connection.login(entry.name, key, known, deadline, progress)
        except BaseException:
            connection.close()
            raise
        return connection

    return call_logged(entry.name, "find route", find_route, lambda found: found[1])


def race_routes(
    node: str,
    routes: Sequence[Route],
    work: Work[T],
    deadline: Deadline,
    *,
    detours: Callable[[], Sequence[Route] | None] = lambda: None,
) -> tuple[T, str]:
    """Run *work* over the first of *routes* on which it succeeds. Return its result and the label of that route.

    Each attempt gets a short head start before the next one begins, or a longer one if the TCP connection was accepted.
    A failure starts the next attempt immediately. An attempt that has received the SSH banner holds back the others.
    A route whose server closes the connection is retried once, because sshd drops connections at random when it
    reaches MaxStartups.

    Args:
        node: the node's name, for errors and the debug log.
        routes: in order of preference.
        detours: called when *routes* are exhausted. Returns more routes, an empty sequence to be called again, or None
            if there are no more.

    Raises:
        Unreachable: no route succeeded in time, or a route failed for a reason that applies to all routes.
    """
    if not deadline.remaining:
        raise unreachable(node, [("", TIMEOUT_FAILURES[LoginStage.CONNECTING])])
    waiting = deque(routes)
    running: list[_Attempt[T]] = []
    failures: dict[str, LoginFailure | None] = {}
    finished: queue.SimpleQueue[_Attempt[T]] = queue.SimpleQueue()
    retried: list[Route] = []
    may_have_detours = True
    next_start = 0.0
    head_start = min(HEAD_START_IF_ACCEPTED, deadline.remaining / _TIMEOUT_DIVISOR)
    try:
        while deadline.remaining:
            now = time.monotonic()
            may_start = now >= next_start and not any(attempt.delays_others(now, head_start) for attempt in running)
            if may_start and may_have_detours and not waiting:
                new_routes = detours()
                waiting.extend(new_routes or ())
                may_have_detours = new_routes is not None and not new_routes
            if may_start and waiting:
                attempt = _Attempt(waiting.popleft(), work, deadline, finished)
                failures[attempt.route.label] = None
                running.append(attempt)
                attempt.start()
                next_start = now + HEAD_START
            if not (running or waiting or may_have_detours):
                break
            try:
                ended = finished.get(
                    timeout=min(deadline.remaining, _TICK if waiting or may_have_detours else deadline.remaining)
                )
            except queue.Empty:
                continue
            running.remove(ended)
            if ended.error is None:
                ended.log(node, "connected")
                return ended.value, ended.route.label  # type: ignore[return-value]
            failure = login_failure(ended.error, ended.progress.stage)
            ended.log(node, f"error: {failure.text}")
            failures[ended.route.label] = failure
            if failure.reason in FINAL_REASONS:
                break
            next_start = 0.0
            if failure.reason is UnreachableReason.CLOSED and ended.route not in retried:
                retried.append(ended.route)
                next_start = 0.0 if waiting else time.monotonic() + HEAD_START
                waiting.append(ended.route)
    finally:
        for attempt in running:
            attempt.log(
                node, "abandoned" if deadline.remaining else f"error: {TIMEOUT_FAILURES[attempt.progress.stage].text}"
            )
            attempt.abandon()
    for attempt in running:
        failures[attempt.route.label] = TIMEOUT_FAILURES[attempt.progress.stage]
    raise unreachable(node, [(label, failure) for label, failure in failures.items() if failure is not None])


class _Attempt(Generic[T]):
    """A connection attempt over one route, which runs in its own thread."""

    def __init__(
        self, route: Route, work: Work[T], deadline: Deadline, finished: queue.SimpleQueue[_Attempt[T]]
    ) -> None:
        self.route = route
        self.progress = LoginProgress()
        self.value: T | None = None
        self.error: BaseException | None = None
        self._work = work
        self._deadline = deadline
        self._finished = finished
        self._lock = threading.Lock()
        self._stream: socket.socket | Channel | None = None
        self._abandoned = False
        self._started = 0.0

    def start(self) -> None:
        self._started = time.monotonic()
        threading.Thread(target=self._run, name=f"reach-{self.route.label}", daemon=True).start()

    def log(self, node: str, result: str) -> None:
        """Log how this attempt to connect to *node* has ended."""
        log_action(node, f"connect {self.route.label}", result, self._started)

    def delays_others(self, now: float, head_start: float) -> bool:
        """Check whether this attempt delays other routes beyond the normal head start. *now* is monotonic time."""
        accepted = self.progress.stage >= LoginStage.GREETING and now - self._started < head_start
        return self.progress.has_banner or accepted

    def abandon(self) -> None:
        """Give up the attempt: close its stream now, or as soon as it has been opened."""
        with self._lock:
            self._abandoned = True
            stream = self._stream
        if stream is not None:
            close_stream(stream)

    def _run(self) -> None:
        try:
            with self.route.slot():
                through = None
                if self.route.through is not None:
                    self.progress.stage = LoginStage.GATEWAY
                    through = self.route.through(self._deadline)
                stream = dial(self.route.endpoint, self._deadline, self.progress, through)
                with self._lock:
                    self._stream = stream
                    abandoned = self._abandoned
                if abandoned:
                    close_stream(stream)
                    return
                self.value = self._work(stream, self.route.endpoint, self.progress)
        except Exception as error:
            self.error = error
        self._finished.put(self)
