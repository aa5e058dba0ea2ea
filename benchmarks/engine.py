"""What the engine itself costs: per step, and to take up a run with a long journal. The nodes answer at once."""

from __future__ import annotations

import itertools
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, TypeVar

from benchmarks.commands import BenchError
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.rivals import short_folder
from benchmarks.sampling import Sample
from pvefleet.cluster.run import RunState
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.finding import Finding
from pvefleet.core.node import CommandResult, Node, Outcome
from pvefleet.engine import journal, journal_copies, planning, runs
from pvefleet.engine.journal import Entry, Header
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.engine.run_context import RunContext
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.cluster import assemble
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.corosync import COROSYNC
from pvefleet.facts.section import Section
from pvefleet.fleet.fanout import fan_out
from tests.support.world import World

T = TypeVar("T")

_NODES = (3, 16)
_STEPS = 200
_MOST_PER_STEP = 0.030
_ENTRIES = 10_000
_MOST_TO_RESUME = 1.0
_RUN = "20260101-000000-0001"
_STAMP = "2026-01-01T00:00:00Z"
_INTENT = re.compile(rb'"step":"step/(\d+)","phase":"intent"')


def measure(plan: Plan) -> Findings:
    """Play runs of many steps, and resume one that has them nearly all behind it."""
    rows, goals = [], []
    for count in _NODES:
        plan.report(f"engine on {count} nodes")
        overhead = Sample(tuple(_per_step(count) for _ in range(plan.rounds)))
        what = f"a step on {count} in-memory nodes"
        rows.append(Row(what, overhead, f"a run of {_STEPS} steps, per step"))
        goals.append(at_most(f"{what} within 30 ms", overhead.median, _MOST_PER_STEP, " s"))
        taking_up = Sample(tuple(_to_resume(count) for _ in range(plan.rounds)))
        what = f"a run with {_ENTRIES:,} entries in {count + 1} copies resumed"
        rows.append(Row(what, taking_up, "read and merge the journals, run the last step"))
        goals.append(at_most(f"{what} within 1 s", taking_up.median, _MOST_TO_RESUME, " s"))
    remark = "Plan, lease, local journal, threads and checks, without polling or network time."
    return Findings((Table("Engine", rows, remark=remark),), tuple(goals))


def _per_step(count: int) -> float:
    with short_folder() as name:
        cluster = _Cluster(count, Path(name))
        _Steps.cluster = cluster
        began = time.perf_counter()
        report = runs.start(planning.plan(_Steps(_STEPS), cluster.facts, ()), cluster.site(), _RUN)
        seconds = time.perf_counter() - began
    if report.state is not RunState.DONE or cluster.acted != _STEPS:
        raise BenchError(f"the run of {_STEPS} steps ended {report.state}")
    return seconds / _STEPS


def _to_resume(count: int) -> float:
    steps = _ENTRIES // 2 + 1
    with short_folder() as name:
        cluster = _Cluster(count, Path(name))
        _Steps.cluster = cluster
        cluster.acted = steps - 1
        header, entries = _nearly_done(cluster, steps)
        cluster.kept = f"{header.line}\n", "".join(f"{entry.line}\n" for entry in entries)
        journal_copies.write_header(cluster.folder, header)
        journal_copies.append_entries(cluster.folder, _RUN, entries)
        # The round before has read the same lines; a process that resumes has not.
        journal.clear_cache()
        site = cluster.site()
        began = time.perf_counter()
        (known,) = journal_copies.read_runs(site, _RUN).runs
        report = runs.resume(known, _Steps(steps), site, 2, tuple(site.nodes.values()))
        seconds = time.perf_counter() - began
    if report.state is not RunState.DONE or len(known.entries) != _ENTRIES:
        raise BenchError(f"the run with {len(known.entries)} entries ended {report.state}")
    return seconds


def _nearly_done(cluster: _Cluster, steps: int) -> tuple[Header, list[Entry]]:
    header = Header(
        format=1,
        id=_RUN,
        procedure=_Steps.name,
        cluster=cluster.facts.cluster,
        options="{}",
        premise=f'{{"count": {steps}}}',
        nodes=tuple(cluster.nodes),
        owner="somebody@somewhere",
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
    """Nodes that answer every script at once, and facts that were read once.

    Attributes:
        count: how many nodes.
        folder: this machine's own.
        acted: how many steps have acted.
        kept: header and journal that every node keeps.
    """

    count: int
    folder: Path
    acted: int = 0
    kept: tuple[str, str] = ("", "")
    facts: ClusterFacts = field(init=False)
    nodes: dict[str, Node] = field(init=False)

    def __post_init__(self) -> None:
        self.facts = assemble(World(self.count).look(COROSYNC))
        self.nodes = {node.name: _Prompt(node.name, self) for node in self.facts.nodes}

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
            runs_dir=self.folder,
            owner="somebody@somewhere",
            on_event=lambda _event: None,
        )


class _Prompt:
    """A node that has done what it is told before it is told."""

    def __init__(self, name: str, cluster: _Cluster) -> None:
        self.name = name
        self.via = ""
        self._cluster = cluster

    def run(self, argv: Sequence[str], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer at once."""
        del timeout
        acts = _INTENT.search(stdin)
        if acts:
            self._cluster.acted = int(acts[1])
        header, entries = self._cluster.kept
        if b"nonce=$1" not in stdin or not header:
            return CommandResult(0, b"", b"")
        nonce = argv[3]
        text = f"@{nonce} file\n{_RUN}/header\n{header}@{nonce} file\n{_RUN}/journal\n{entries}@{nonce} end\n"
        return CommandResult(0, text.encode(), b"")

    def close(self) -> None:
        """Nothing is open."""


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
    """So many steps, each of which shows at once.

    Attributes:
        count: how many.
        cluster: where; the one that is measured just now.
    """

    name: ClassVar[str] = "bench.steps"
    reads: ClassVar[frozenset[Section]] = frozenset()
    premise_type: ClassVar[type[_Premise]] = _Premise
    cluster: ClassVar[_Cluster]

    count: int

    @property
    def summary(self) -> str:
        return "do so many steps"

    def findings(self, _facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, _facts: ClusterFacts) -> _Premise:
        return _Premise(self.count)

    def lanes(self, premise: _Premise) -> Iterator[Lane]:
        yield Lane(tuple(self._step(number) for number in range(1, premise.count + 1)))

    def _step(self, number: int) -> Step:
        cluster = self.cluster
        names = list(cluster.nodes)

        def shows(_: ClusterFacts) -> Verdict:
            return MET if cluster.acted >= number else unmet("not yet")

        return Step(
            id=f"step/{number}",
            title=f"step {number}",
            reads=frozenset(),
            gate=(),
            act=(Command(names[number % len(names)], ("true",), 5.0),),
            done=(shows,),
            timeout=5.0,
        )
