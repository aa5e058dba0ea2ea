"""Run a function on many nodes in parallel, with limited concurrency, ordered results and a timeout per node."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Protocol, TypeVar

from pvefleet.core.errors import LocalFailure, NodeError, ProcessingFailure, PvefleetError, TimedOut
from pvefleet.core.node import Node, Outcome
from pvefleet.transport.local_failure import as_local_failure, resource_failure

T = TypeVar("T")
_T_co = TypeVar("_T_co", covariant=True)


class PendingResult(Protocol[_T_co]):
    """Waits for the result of background work. Raises TimeoutError if that takes longer than *timeout* seconds."""

    def __call__(self, timeout: float | None = None) -> _T_co: ...


def fan_out(
    nodes: Sequence[Node],
    work: Callable[[Node], T],
    *,
    limit: int,
    seconds: float,
    on_outcome: Callable[[Outcome[T]], None] = lambda _: None,
) -> tuple[Outcome[T], ...]:
    """Call *work* for every node, each in its own thread, with at most *limit* nodes at a time.

    A node that has not finished *seconds* after its own start is abandoned, and the next node starts. The abandoned
    thread is a daemon, so it does not keep the process from exiting. *on_outcome* is called with each outcome as it
    arrives.

    Returns:
        One outcome per node, in the order given. A PvefleetError from *work* becomes that node's error, and keeps its
        exit code. A ValueError becomes a ProcessingFailure: one node's odd output must not cost the other results.

    Raises:
        LocalFailure: *work* raised any other exception. This is raised only after all nodes have had their turn, so
            that cleanup work reaches as many nodes as possible.
    """
    if limit < 1:
        raise ValueError(f"limit must be at least 1, not {limit}")
    finished: queue.SimpleQueue[tuple[int, Outcome[T]]] = queue.SimpleQueue()
    outcomes: dict[int, Outcome[T]] = {}
    local_failures: list[LocalFailure] = []
    deadlines: dict[int, float] = {}
    waiting = list(enumerate(nodes))[::-1]
    while len(outcomes) < len(nodes):
        while waiting and len(deadlines) < limit:
            index, node = waiting.pop()
            deadlines[index] = time.monotonic() + seconds
            arguments = (index, node, work, finished, local_failures)
            try:
                threading.Thread(target=_run_on_node, args=arguments, name=f"fan-out-{node.name}", daemon=True).start()
            except RuntimeError as error:
                raise as_local_failure(error) from error
        oldest = next(iter(deadlines))
        try:
            index, outcome = finished.get(timeout=max(0.0, deadlines[oldest] - time.monotonic()))
        except queue.Empty:
            index, outcome = oldest, _timeout_outcome(nodes[oldest], seconds)
        if index in deadlines:
            del deadlines[index]
            outcomes[index] = outcome
            on_outcome(outcome)
    if local_failures:
        raise local_failures[0]
    return tuple(outcomes[index] for index in range(len(nodes)))


def start_in_background(work: Callable[[], T]) -> PendingResult[T]:
    """Start *work* in a daemon thread. Return a function that waits for its result."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="beside", daemon=True).start()
    return future.result


def _run_on_node(
    index: int,
    node: Node,
    work: Callable[[Node], T],
    finished: queue.SimpleQueue[tuple[int, Outcome[T]]],
    local_failures: list[LocalFailure],
) -> None:
    start = time.monotonic()
    value: T | None = None
    error: NodeError | None = None
    try:
        value = work(node)
    except LocalFailure as problem:
        local_failures.append(problem)
    except NodeError as problem:
        error = problem
        if failure := resource_failure(problem):
            local_failures.append(failure)
    except PvefleetError as problem:
        error = NodeError(node.name, problem.message, hint=problem.advice)
        error.exit_code = problem.exit_code
        error.__cause__ = problem
    except ValueError as problem:
        error = ProcessingFailure(node.name, as_local_failure(problem).message)
        error.__cause__ = problem
    except Exception as problem:
        unexpected = as_local_failure(problem)
        unexpected.__cause__ = problem
        local_failures.append(unexpected)
    finished.put((index, Outcome(node.name, value, error, time.monotonic() - start, node.via)))


def _timeout_outcome(node: Node, seconds: float) -> Outcome[T]:
    error = TimedOut(node.name, f"the request to {node.name} timed out after {seconds:g} s", seconds=seconds)
    return Outcome(node.name, None, error, seconds, node.via)
