"""The checks that every kill sweep shares.

A kill leaves a run in one of three states, which are read from the journal files without the product's help:

- No node has a journal of the run. The cluster must be untouched.
- The journal is closed. The cluster must be as the undisturbed run leaves it.
- The journal is open. The sweep must resume, undo or clean the run, and asserts the result itself.

A killed process changes nothing, so the first two states are checked at every moment of the undisturbed run, also where
only a sample of the moments is killed.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from tests.support.stage import Stage
from tests.support.swept import SAMPLE, SAMPLING, SWEPT, moments

_CLOSING = frozenset({"done", "partly", "refused", "undone", "cleaned"})
"""Deliberately not imported from the product, whose judgement is under test."""
_AFTER_FIRST_SCRIPT = 2
"""A stage rebuilds its world from its files after each script, so worlds are comparable only from this moment on."""


def ends_closed(phases: Iterable[tuple[str, str]]) -> bool:
    """Check whether journal entries, given in order as (step, phase), leave their run closed."""
    of_run = [phase for step, phase in phases if not step]
    return bool(of_run) and of_run[-1] in _CLOSING


def _runs_on_nodes(stage: Stage) -> dict[str, bool]:
    """Return each run that a node has a header of, and whether the journal on any node is closed."""
    closed: dict[str, bool] = {}
    for header in stage.root.glob("nodes/*/pvefleet/runs/*/header"):
        journal = header.with_name("journal")
        entries = map(json.loads, filter(None, journal.read_text().splitlines())) if journal.exists() else ()
        run = header.parent.name
        closed[run] = closed.get(run, False) or ends_closed((entry["step"], entry["phase"]) for entry in entries)
    return closed


def _snapshot(stage: Stage) -> tuple[object, ...]:
    """Return the native commands that ran so far and the state of the cluster."""
    return tuple(stage.asked), stage.world.fingerprint


class KillPoints:
    """The moments of an undisturbed run. Run the procedure with ``process`` first, then iterate over ``each()``."""

    def __init__(self, stage: Stage) -> None:
        self.process = stage.process("one", at_moment=self._record)
        self._stage = stage
        self._earlier_runs = _runs_on_nodes(stage).keys()
        self._before = _snapshot(stage)
        self._open: set[int] = set()
        self._finished: dict[int, tuple[object, ...]] = {}

    def _record(self, moment: int) -> None:
        closed = [closed for run, closed in _runs_on_nodes(self._stage).items() if run not in self._earlier_runs]
        if moment <= _AFTER_FIRST_SCRIPT:
            self._before = (self._before[0], self._stage.world.fingerprint)
        if not closed:
            assert _snapshot(self._stage) == self._before, f"moment {moment}: the cluster changed without a journal"
        elif all(closed):
            # Commands may have effects that are still due: the last node closes a shutdown before it powers off.
            commands, world = _snapshot(self._stage)
            self._finished[moment] = (commands,) if self._stage._due else (commands, world)
        else:
            self._open.add(moment)

    def select(self, sample: int = SAMPLE, *, anchored: bool = False) -> list[int]:
        """Check the moments with a closed journal, and return the moments at which to kill."""
        end = _snapshot(self._stage)
        for moment, snapshot in self._finished.items():
            assert snapshot == end[: len(snapshot)], f"moment {moment}: the journal is closed too early"
        assert self._open, "no kill leaves a run to resume"
        selected = set(moments(self.process.moments, sample, anchored=anchored))
        if self._open.isdisjoint(selected):
            selected.add(SAMPLING.random().choice(sorted(self._open)))
        return sorted(selected)

    @contextmanager
    def expect_takeover(self, moment: int) -> Iterator[None]:
        """Check that the block takes over a run if, and only if, a kill at *moment* leaves the run open."""
        before = SWEPT.total()
        yield
        if moment in self._open:
            assert SWEPT.total() > before, f"moment {moment}: the run is open, but was not resumed"
        else:
            assert SWEPT.total() == before, f"moment {moment}: a run was resumed, but none is open"

    def each(self, sample: int = SAMPLE, *, anchored: bool = False) -> Iterator[int]:
        """Yield the moments at which to kill. The body of the loop must take over the run wherever it is open."""
        for moment in self.select(sample, anchored=anchored):
            with self.expect_takeover(moment):
                yield moment
