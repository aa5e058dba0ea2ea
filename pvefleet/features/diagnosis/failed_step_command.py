"""Collect and journal the evidence about failed steps: the native error, the suspects, and earlier failures.

The run's state is journaled before this begins, so nothing here can change its outcome.
"""

from __future__ import annotations

import json
import logging
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property

from pvefleet.core.failure import Failure
from pvefleet.core.failure_reason import first_specific_error
from pvefleet.core.formatting import listed
from pvefleet.core.node import Node
from pvefleet.engine import guard, journal_copies
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FAILURES, Entry
from pvefleet.engine.repeated_failures import acted_twice, seconds_since_same_failure
from pvefleet.engine.reports.step_failure import StepFailure
from pvefleet.engine.run_advice import find_causes
from pvefleet.engine.scheduler import Scheduler
from pvefleet.engine.state_machine import Phase, Stopped
from pvefleet.engine.timeline import unix_time
from pvefleet.facts.section import Reads
from pvefleet.features.changes.describe import suspect_lines
from pvefleet.features.changes.differences import node_states
from pvefleet.features.changes.sources.section import CHANGES
from pvefleet.features.changes.suspects import suspects
from pvefleet.features.diagnosis.failing_objects import (
    Probe,
    failing_object,
    native_output,
    probes,
    reads_for,
    step_nodes,
)
from pvefleet.model.cluster import Cluster

_LOG = logging.getLogger(__name__)
_MAX_EXAMINED = 3
_OUTPUT_LINES = 6
_MAX_LINE = 400
_PROBE_TIMEOUT = 8.0
_WRITE_TIMEOUT = 5.0
_JOURNAL_MARGIN = 3


def journal_failures(scheduler: Scheduler, stops: Sequence[Stopped], observe: Callable[[Reads], Cluster]) -> None:
    """Add the evidence about the first failed steps to the journal. What cannot be read or written is left out."""
    stuck = [stop for stop in stops if stop.phase is Phase.STUCK]
    collector = _Collector(scheduler, stuck, observe)
    failures = [collector.from_journal(stop) for stop in stuck[:_MAX_EXAMINED]]
    try:
        for index, stop in enumerate(stuck[:_MAX_EXAMINED]):
            for known in collector.examine(stop, failures[index]):
                failures[index] = known
    except (Exception, KeyboardInterrupt) as error:
        # Neither a defect nor an impatient operator may cost the report of the run.
        _LOG.debug("the search for suspects has failed", exc_info=True)
        why = "interrupted" if isinstance(error, KeyboardInterrupt) else str(error) or type(error).__name__
        failures[index] = replace(failures[index], unread=f"the search for suspects has stopped: {why}")
    with suppress(KeyboardInterrupt):
        _append(scheduler, collector.holders, failures)


def _append(scheduler: Scheduler, holders: Sequence[Node], failures: Sequence[StepFailure]) -> None:
    context, last = scheduler.context, scheduler.entries[-1]
    # The time of the last entry keeps the search out of the run's duration.
    entry = Entry(last.epoch, last.number + 1, last.at, FAILURES, Phase.RESULT, json.dumps(encode(tuple(failures))))
    scheduler.entries.append(entry)
    with suppress(OSError):
        journal_copies.append_entries(context.runs_dir, scheduler.lease.run, [entry])
    script, arguments = guard.annotate_script(entry.line), scheduler.lease.arguments(2)
    context.run_script(holders, script, *arguments, timeout=_WRITE_TIMEOUT)


@dataclass
class _Collector:
    """Reads each source at most once for all failed steps, and only if one of them needs it."""

    scheduler: Scheduler
    stuck: Sequence[Stopped]
    observe: Callable[[Reads], Cluster]

    @cached_property
    def _unreachable(self) -> frozenset[str]:
        latest = self.scheduler.poller.latest
        return frozenset(node.name for node in (latest.nodes if latest else ()) if not node.responded)

    @cached_property
    def holders(self) -> list[Node]:
        """The nodes whose journal has just been written. Any other node could cost a timeout."""
        missed = self._unreachable | self.scheduler.incomplete_copies
        return [node for node in self.scheduler.holders if node.name not in missed]

    @cached_property
    def _with_earlier_entries(self) -> tuple[Entry, ...]:
        context = replace(self.scheduler.context, nodes={node.name: node for node in self.holders})
        others = (run for run in journal_copies.read_runs(context).runs if run.header.id != self.scheduler.lease.run)
        earlier = [run for run in others if not run.is_runbook][::-1]
        return *(entry for run in earlier for entry in run.entries), *self.scheduler.journal

    def from_journal(self, stop: Stopped) -> StepFailure:
        """Return what is known without another poll."""
        step, journal = stop.step.id, self.scheduler.journal
        nodes = step_nodes(stop.step, stop.why, self.scheduler.context.nodes)
        repeated = acted_twice(step, journal) or seconds_since_same_failure(step, journal) is not None
        unreachable = tuple(node for node in nodes if node in self._unreachable)
        return StepFailure(step, nodes=nodes, unreachable=unreachable, repeated=repeated)

    def examine(self, stop: Stopped, known: StepFailure) -> Iterator[StepFailure]:
        """Yield *known* with more evidence after each source, the fastest first. A known cause needs no suspects."""
        if seconds_since_same_failure(known.step, self._with_earlier_entries) is not None:
            yield (known := replace(known, repeated=True))
        if known.unreachable:
            return
        reads = Reads().union(*(reads_for(other.step) for other in self.stuck[:_MAX_EXAMINED]))
        cluster = self.observe(reads or frozenset({CHANGES}))
        failure, tasks = failing_object(cluster, stop.step, stop.why)
        output = native_output(cluster, stop.step)
        known = replace(
            known,
            object=failure.kind.value,
            name=failure.name,
            nodes=failure.nodes,
            unreachable=tuple(node for node in failure.nodes if not cluster.responding_node(node)),
            repeated=known.repeated or len(tasks) > 1,
            error=first_specific_error(output or (tasks[-1].errors if tasks else ()))[:_MAX_LINE],
            output=tuple(line[:_MAX_LINE] for line in output[-_OUTPUT_LINES:]),
        )
        yield known
        if known.unreachable or stop.step.id in find_causes([other.step for other in self.stuck], self.observe):
            return
        yield (known := self._with_probe(known, failure))
        failure = replace(failure, errors=(*failure.errors, known.error))
        yield self._with_suspects(known, failure, float(tasks[0].ended_at or 0) if tasks else 0.0)

    def _with_probe(self, known: StepFailure, failure: Failure) -> StepFailure:
        """Run the probes until one of them gives a reason."""
        for probe in probes(failure) if failure.nodes else ():
            if probe.argv[0] == "journalctl":
                # Older lines have nothing to do with this step.
                probe = replace(probe, argv=(*probe.argv, f"--since=-{self._seconds_since_intent(known.step)}s"))
            if error := first_specific_error(self._run_probe(probe))[:_MAX_LINE]:
                return replace(known, error=error, probe=shlex.join(probe.argv), probe_node=probe.node)
        return known

    def _seconds_since_intent(self, step: str) -> int:
        journal = self.scheduler.journal
        intents = (entry for entry in reversed(journal) if entry.step == step and entry.phase == Phase.INTENT)
        began = next(intents, journal[0]).at
        return max(0, unix_time(self.scheduler.context.time.timestamp()) - unix_time(began)) + _JOURNAL_MARGIN

    def _run_probe(self, probe: Probe) -> list[str]:
        script = f'{guard.SET_ENVIRONMENT}exec "$@" 2>&1\n'
        nodes = [node for node in self.holders if node.name == probe.node]
        outcomes = self.scheduler.context.run_script(nodes, script, *probe.argv, timeout=_PROBE_TIMEOUT)
        return [line for outcome in outcomes if outcome.value for line in outcome.value.text.splitlines()]

    def _with_suspects(self, known: StepFailure, failure: Failure, first_task_ended_at: float) -> StepFailure:
        cluster = self.observe(frozenset({CHANGES}))
        states = node_states(cluster)
        if missing := [node for node in failure.nodes or self.scheduler.context.nodes if node not in states]:
            known = replace(known, unread=f"the changes on {listed(missing)} could not be read")
        nodes = [node for node in failure.nodes or states if node in states]
        if not nodes:
            return known
        now = states[nodes[0]].now
        first_failed_at = now - (seconds_since_same_failure(known.step, self._with_earlier_entries) or 0)
        failure = replace(failure, nodes=tuple(nodes), first_failed_at=min(first_failed_at, first_task_ended_at or now))
        # Each node of a migration is compared with the other one too, because the cluster may have no third node.
        siblings = [node for node in states if node != nodes[0]]
        lines = suspect_lines(suspects(states, failure, siblings, cluster.names), now)
        return replace(known, suspects=tuple(line[:_MAX_LINE] for line in lines))
