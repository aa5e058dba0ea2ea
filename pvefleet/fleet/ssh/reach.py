"""Finding a way to a node: its addresses one after the other with a short lead each, then the ways through other nodes.

All attempts together have one deadline, and it is kept whatever they do: each runs in a thread of its own that is left
behind when it is no longer wanted.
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
from pvefleet.fleet.debug_log import call_logged, log_action
from pvefleet.fleet.ssh.connection import NodeConnection
from pvefleet.fleet.ssh.dial import Deadline, Progress, dial, hang_up
from pvefleet.fleet.ssh.errors import login_failure
from pvefleet.fleet.ssh.failures import FINAL, OVERRUN, Failure, Stage, key_unknown, unreachable
from pvefleet.fleet.ssh.identity import Identity, KeyFileError
from pvefleet.fleet.ssh.known_hosts import KnownHosts

T = TypeVar("T")

LEAD = 0.5
"""Seconds an address has for itself before the next one is tried as well."""

LEAD_ACCEPTED = 2.0
"""The same for one that took the connection and has not introduced itself: most often a busy sshd, and the next address
would only give it a second login to serve. At most, that is: where there is less time, the last way needs its part."""
_PARTS = 3.5
"""Into so many parts the time is divided, each of them the most that such an address has."""

_TICK = 0.1


@dataclass(frozen=True, slots=True)
class Route:
    """One way to a node's sshd.

    Attributes:
        endpoint: where the last hop connects to.
        label: ``host:port`` or ``host:port via PEER``.
        through: returns the connection whose far end connects on; None connects from here.
        place: held while the attempt is under way; bounds what goes through one gateway at a time.
    """

    endpoint: Endpoint
    label: str
    through: Callable[[Deadline], Transport] | None = None
    place: Callable[[], AbstractContextManager[Any]] = field(default=nullcontext)


Work = Callable[[socket.socket | Channel, Endpoint, Progress], T]
"""What to do with a stream to the sshd: log in, or only look at the host key. Closes the stream itself if it fails."""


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
    """Open a connection to *entry*, as :func:`race` finds a way; return it and the way's label.

    *channel_seconds* is how long opening a command channel over it may take later.
    """

    def find_route() -> tuple[NodeConnection, str]:
        if isinstance(identity, KeyFileError):
            raise unreachable(entry.name, [("", login_failure(identity, Stage.RESOLVING))])
        if not known.keys(entry.name):
            raise unreachable(entry.name, [("", key_unknown(known))])
        return race(entry.name, routes, partial(authenticate, identity), deadline, detours=detours)

    def authenticate(
        key: Identity, stream: socket.socket | Channel, endpoint: Endpoint, progress: Progress
    ) -> NodeConnection:
        connection = NodeConnection(endpoint, entry.user, stream, channel_seconds=channel_seconds)
        try:
            connection.login(entry.name, key, known, deadline, progress)
        except BaseException:
            connection.close()
            raise
        return connection

    return call_logged(entry.name, "find route", find_route, lambda found: found[1])


def race(
    node: str,
    routes: Sequence[Route],
    work: Work[T],
    deadline: Deadline,
    *,
    detours: Callable[[], Sequence[Route] | None] = lambda: None,
) -> tuple[T, str]:
    """Do *work* over the first of *routes* on which it succeeds; return its result and the label of the way it took.

    An address gets a short lead before the next is tried beside it, a longer one if it took the connection; one that
    fails frees the next at once, and one whose sshd has introduced itself holds the others back. One that is closed in
    our face is tried once more: an sshd that is short of places (MaxStartups) closes some at random.

    Args:
        node: its name, for the error.
        routes: best first.
        detours: asked for more ways when *routes* are used up: some, an empty sequence (ask again) or None (no more).

    Raises:
        Unreachable: no way led there in time, or one failed for a reason that no other way can change.
    """
    if not deadline.left:
        raise unreachable(node, [("", OVERRUN[Stage.CONNECTING])])
    waiting = deque(routes)
    running: list[_Attempt[T]] = []
    failures: dict[str, Failure | None] = {}
    finished: queue.SimpleQueue[_Attempt[T]] = queue.SimpleQueue()
    retried: list[Route] = []
    hope = True
    next_start = 0.0
    lead = min(LEAD_ACCEPTED, deadline.left / _PARTS)
    try:
        while deadline.left:
            now = time.monotonic()
            free = now >= next_start and not any(one.holds(now, lead) for one in running)
            if free and hope and not waiting:
                more = detours()
                waiting.extend(more or ())
                hope = more is not None and not more
            if free and waiting:
                attempt = _Attempt(waiting.popleft(), work, deadline, finished)
                failures[attempt.route.label] = None
                running.append(attempt)
                attempt.start()
                next_start = now + LEAD
            if not (running or waiting or hope):
                break
            try:
                ended = finished.get(timeout=min(deadline.left, _TICK if waiting or hope else deadline.left))
            except queue.Empty:
                continue
            running.remove(ended)
            if ended.error is None:
                ended.log(node, "connected")
                return ended.value, ended.route.label  # type: ignore[return-value]
            failure = login_failure(ended.error, ended.progress.stage)
            ended.log(node, f"error: {failure.text}")
            failures[ended.route.label] = failure
            if failure.reason in FINAL:
                break
            next_start = 0.0
            if failure.reason is UnreachableReason.CLOSED and ended.route not in retried:
                retried.append(ended.route)
                next_start = 0.0 if waiting else time.monotonic() + LEAD
                waiting.append(ended.route)
    finally:
        for attempt in running:
            attempt.log(node, "abandoned" if deadline.left else f"error: {OVERRUN[attempt.progress.stage].text}")
            attempt.abandon()
    for attempt in running:
        failures[attempt.route.label] = OVERRUN[attempt.progress.stage]
    raise unreachable(node, [(label, failure) for label, failure in failures.items() if failure is not None])


class _Attempt(Generic[T]):
    """One route being tried in a thread of its own."""

    def __init__(
        self, route: Route, work: Work[T], deadline: Deadline, finished: queue.SimpleQueue[_Attempt[T]]
    ) -> None:
        self.route = route
        self.progress = Progress()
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

    def holds(self, now: float, lead: float) -> bool:
        """Does it hold other ways back, *now* on the monotonic clock, beyond the lead that any has?"""
        accepted = self.progress.stage >= Stage.GREETING and now - self._started < lead
        return self.progress.greeted or accepted

    def abandon(self) -> None:
        """Nobody waits for it any more: whatever it has open, or opens yet, is hung up."""
        with self._lock:
            self._abandoned = True
            stream = self._stream
        if stream is not None:
            hang_up(stream)

    def _run(self) -> None:
        try:
            with self.route.place():
                through = None
                if self.route.through is not None:
                    self.progress.stage = Stage.GATEWAY
                    through = self.route.through(self._deadline)
                stream = dial(self.route.endpoint, self._deadline, self.progress, through)
                with self._lock:
                    self._stream = stream
                    abandoned = self._abandoned
                if abandoned:
                    hang_up(stream)
                    return
                self.value = self._work(stream, self.route.endpoint, self.progress)
        except Exception as error:
            self.error = error
        self._finished.put(self)
