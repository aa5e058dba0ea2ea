"""The checks that every kill sweep shares.

A kill leaves a run in one of three states, which are read from the journal files without the product's help:

- No node has a journal of the run. The cluster must be untouched.
- The journal is closed. The cluster must be as the uninterrupted run leaves it.
- The journal is open. The sweep must resume, undo or clean the run, and asserts the result itself.

A killed process changes nothing, so the first two states are checked at every kill point of the uninterrupted run, even
if only a sample of the kill points is tested.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from tests.support.in_memory.programs import corosync
from tests.support.in_memory.stage import Stage
from tests.support.sweep_sampling import SAMPLE, SAMPLING, SWEPT, sample_kill_points

_CLOSING = frozenset({"done", "partly", "refused", "undone", "cleaned"})
"""Deliberately not imported from the product, whose judgement is under test."""
_AFTER_FIRST_SCRIPT = 2
"""The first script adds answers from the node's files, so states are comparable only from this kill point on."""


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
    """Return the native commands that ran so far and the state of the cluster. A timer runs the power-off later."""
    return tuple(call for call in stage.commands_run if call[1] != "systemctl poweroff"), stage.world.fingerprint


class KillPoints:
    """The kill points of an uninterrupted run. Run the procedure with ``process``, then iterate over ``each()``."""

    def __init__(self, stage: Stage) -> None:
        self.process = stage.process("one", on_kill_point=self._record)
        self._stage = stage
        self._earlier_runs = _runs_on_nodes(stage).keys()
        corosync.settle(stage)
        self._before = _snapshot(stage)
        self._open: set[int] = set()
        self._finished: dict[int, tuple[object, ...]] = {}

    def _record(self, kill_point: int) -> None:
        closed = [closed for run, closed in _runs_on_nodes(self._stage).items() if run not in self._earlier_runs]
        if kill_point <= _AFTER_FIRST_SCRIPT:
            self._before = (self._before[0], self._stage.world.fingerprint)
        if not closed:
            assert _snapshot(self._stage) == self._before, f"moment {kill_point}: the cluster changed without a journal"
        elif all(closed):
            # Commands may have effects that are still due: the last node closes a shutdown before it powers off.
            commands, world = _snapshot(self._stage)
            self._finished[kill_point] = (commands,) if self._stage._due else (commands, world)
        else:
            self._open.add(kill_point)

    def select(self, sample: int = SAMPLE, *, anchored: bool = False) -> list[int]:
        """Check the kill points with a closed journal, and return the kill points to test."""
        end = _snapshot(self._stage)
        for kill_point, snapshot in self._finished.items():
            assert snapshot == end[: len(snapshot)], f"moment {kill_point}: the journal is closed too early"
        assert self._open, "no kill leaves a run to resume"
        selected = set(sample_kill_points(self.process.kill_points_passed, sample, anchored=anchored))
        if self._open.isdisjoint(selected):
            selected.add(SAMPLING.random().choice(sorted(self._open)))
        return sorted(selected)

    @contextmanager
    def expect_takeover(self, kill_point: int) -> Iterator[None]:
        """Check that the block takes over a run if, and only if, a kill at *kill_point* leaves the run open."""
        before = SWEPT.total()
        yield
        if kill_point in self._open:
            assert SWEPT.total() > before, f"moment {kill_point}: the run is open, but was not resumed"
        else:
            assert SWEPT.total() == before, f"moment {kill_point}: a run was resumed, but none is open"

    def each(self, sample: int = SAMPLE, *, anchored: bool = False) -> Iterator[int]:
        """Yield the kill points to test. The body of the loop must take over the run whenever it is open."""
        for kill_point in self.select(sample, anchored=anchored):
            with self.expect_takeover(kill_point):
                yield kill_point
