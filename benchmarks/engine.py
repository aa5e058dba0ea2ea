"""Measure the engine's overhead per step, and the time to resume a long run, on nodes that respond instantly."""

from __future__ import annotations

import itertools
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, TypeVar

from benchmarks.commands import BenchError
from benchmarks.other_tools import short_temp_directory
from benchmarks.plan import Plan
from benchmarks.report import Results, Row, Table
from benchmarks.sampling import Sample
from pvefleet.core.finding import Finding
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine import journal, journal_copies, planning, runs
from pvefleet.engine.commands import Command
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunState
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import ActionStep, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.quorum.corosync import COROSYNC
from pvefleet.facts.section import Section
from pvefleet.model.cluster import reconcile
from pvefleet.model.verdict import MET, Verdict, unmet
from pvefleet.transport.fanout import fan_out
from tests.support.in_memory.world import World

T = TypeVar("T")

_NODES = (3, 16)
_STEPS = 200
_ENTRIES = 10_000
_RUN = "20260101-000000-0001"
_STAMP = "2026-01-01T00:00:00Z"
_INTENT = re.compile(rb'"step":"step/(\d+)","phase":"intent"')


def measure(plan: Plan) -> Results:
    """Time runs with many steps, and the resumption of a run that has only one step left."""
    rows = []
    for count in _NODES:
        plan.report(f"engine on {count} nodes")
        overhead = Sample(tuple(_time_per_step(count) for _ in range(plan.rounds)))
        label = f"a step on {count} in-memory nodes"
        rows.append(Row(label, overhead, f"a run of {_STEPS} steps, per step"))
        resume_times = Sample(tuple(_time_resume(count) for _ in range(plan.rounds)))
        label = f"a run with {_ENTRIES:,} entries in {count + 1} copies resumed"
        rows.append(Row(label, resume_times, "read and merge the journals, run the last step"))
    remark = "Plan, lease, local journal, threads and checks, without polling or network time."
    return Results((Table("Engine", rows, remark=remark),))


def _time_per_step(count: int) -> float:
    with short_temp_directory() as name:
        cluster = _Cluster(count, Path(name))
        _Steps.cluster = cluster
        began = time.perf_counter()
        report = runs.start(planning.plan(_Steps(_STEPS), cluster.facts, ()), cluster.site(), _RUN)
        seconds = time.perf_counter() - began
    if report.state is not RunState.DONE or cluster.acted != _STEPS:
        raise BenchError(f"the run of {_STEPS} steps ended in state {report.state}")
    return seconds / _STEPS


def _time_resume(count: int) -> float:
    steps = _ENTRIES // 2 + 1
    with short_temp_directory() as name:
        cluster = _Cluster(count, Path(name))
        _Steps.cluster = cluster
        cluster.acted = steps - 1
        header, entries = _nearly_finished_journal(cluster, steps)
        cluster.kept = f"{header.line}\n", "".join(f"{entry.line}\n" for entry in entries)
        journal_copies.write_header(cluster.runs_dir, header)
        journal_copies.append_entries(cluster.runs_dir, _RUN, entries)
        # The previous round has parsed the same lines, but a process that resumes a run starts with an empty cache.
        journal._entry.cache_clear()
        site = cluster.site()
        began = time.perf_counter()
        (known,) = journal_copies.read_runs(site, _RUN).runs
        report = runs.resume(known, _Steps(steps), site, 2, tuple(site.nodes.values()))
        seconds = time.perf_counter() - began
    if report.state is not RunState.DONE or len(known.entries) != _ENTRIES:
        raise BenchError(f"the run with {len(known.entries)} entries ended in state {report.state}")
    return seconds


def _nearly_finished_journal(cluster: _Cluster, steps: int) -> tuple[Header, list[Entry]]:
    header = Header(
        format=1,
        id=_RUN,
        procedure=_Steps.name,
        cluster=cluster.facts.cluster,
        options="{}",
        premise=f'{{"count": {steps}}}',
        nodes=tuple(cluster.nodes),
        owner="bench@workstation",
        started=_STAMP,
        accepted=(),
        confirmed="",
    )
    ticks = itertools.count(1)
    return header, [
        Entry(1, next(ticks), _STAMP, f"step/{number}", phase)
        for number in range(1, steps)
        for phase in (Phase.INTENT, Phase.DONE)
    ]


@dataclass
class _Cluster:
    """An in-memory cluster with fixed facts, whose nodes respond instantly.

    Attributes:
        count: the number of nodes.
        runs_dir: the local directory for run journals.
        acted: the number of steps that have run their action.
        kept: the header and the journal that every node stores.
    """

    count: int
    runs_dir: Path
    acted: int = 0
    kept: tuple[str, str] = ("", "")
    facts: ClusterFacts = field(init=False)
    nodes: dict[str, Node] = field(init=False)

    def __post_init__(self) -> None:
        self.facts = reconcile(World(self.count).poll(COROSYNC))
        self.nodes = {node.name: _InstantNode(node.name, self) for node in self.facts.nodes}

    def site(self) -> RunContext:
        def on_nodes(work: Callable[[Node], T], nodes: Sequence[Node], seconds: float) -> tuple[Outcome[T], ...]:
            return fan_out(nodes, work, limit=32, seconds=seconds)

        def observe(_: frozenset[Section]) -> ClusterFacts:
            return self.facts

        return RunContext(
            cluster=self.facts.cluster,
            nodes=self.nodes,
            observe=observe,
            on_nodes=on_nodes,
            time=_Time(),
            runs_dir=self.runs_dir,
            owner="bench@workstation",
            on_event=lambda _event: None,
        )


class _InstantNode:
    """A node on which every command completes instantly."""

    def __init__(self, name: str, cluster: _Cluster) -> None:
        self.name = name
        self.via = ""
        self._cluster = cluster

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Return the command's result without any delay."""
        del timeout
        intent = _INTENT.search(stdin)
        if intent:
            self._cluster.acted = int(intent[1])
        header, entries = self._cluster.kept
        if b"nonce=$1" not in stdin or not header:
            return CommandResult(0, b"", b"")
        nonce = argv[3]
        text = f"@{nonce} file\n{_RUN}/header\n{header}@{nonce} file\n{_RUN}/journal\n{entries}@{nonce} end\n"
        return CommandResult(0, text.encode(), b"")

    def close(self) -> None:
        """Do nothing, because the node has no connection."""


class _Time:
    def monotonic(self) -> float:
        return time.monotonic()

    def pause(self, seconds: float) -> None:
        time.sleep(seconds)

    def timestamp(self) -> str:
        return _STAMP

    def nonce(self) -> str:
        return "feedface"


@dataclass(frozen=True, slots=True)
class _Premise:
    count: int


@dataclass(frozen=True, slots=True)
class _Steps(Procedure[_Premise]):
    """A procedure whose steps are each verified immediately.

    Attributes:
        count: the number of steps.
        cluster: the cluster that is currently being measured.
    """

    name: ClassVar[str] = "bench.steps"
    reads: ClassVar[frozenset[Section]] = frozenset()
    cluster: ClassVar[_Cluster]

    count: int

    @property
    def summary(self) -> str:
        return "run the benchmark steps"

    def findings(self, _facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, _facts: ClusterFacts) -> _Premise:
        return _Premise(self.count)

    def lanes(self, premise: _Premise) -> Iterator[Lane]:
        yield Lane(tuple(self._step(number) for number in range(1, premise.count + 1)))

    def _step(self, number: int) -> Step:
        cluster = self.cluster
        names = list(cluster.nodes)

        def has_acted(_: ClusterFacts) -> Verdict:
            return MET if cluster.acted >= number else unmet("not yet")

        return ActionStep(
            id=f"step/{number}",
            title=f"step {number}",
            gate=(),
            act=(Command(names[number % len(names)], ("true",), 5.0),),
            done=(has_acted,),
            timeout=5.0,
        )
