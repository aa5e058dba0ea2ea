"""Lanes side by side in memory: bounded by what they use, one look for all, one's failure the others' matter or not."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.cluster.run import RunEvent, RunReport, RunState
from pvefleet.cluster.verdict import MET, Verdict, failed_permanently, unmet
from pvefleet.core.errors import ExitCode, Interrupted
from pvefleet.core.finding import Finding
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.guard import MAX_KEPT_RUNS
from pvefleet.engine.journal import Entry
from pvefleet.engine.procedure import Command, Lane, Procedure, Step, Use
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from tests.support.kill_points import KillPoints
from tests.support.stage import Killed, Process, Stage
from tests.support.takeover import take_up
from tests.support.world import World

RUN = "20261121-032104-0001"


@dataclass
class Crates:
    """What the lanes of these tests work on: each is packed by a command, and has been a while later.

    Attributes:
        seconds: how long packing takes.
        broken: crates whose packing fails for good.
        busy: crates that somebody else holds, until so many seconds have gone by.
        clumsy: crates whose first packings come to nothing, and how many.
    """

    seconds: float = 3.0
    broken: frozenset[str] = frozenset()
    busy: dict[str, float] = field(default_factory=dict)
    clumsy: Counter[str] = field(default_factory=Counter)
    packed: set[str] = field(default_factory=set)
    working: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    most: Counter[str] = field(default_factory=Counter)
    started: Counter[str] = field(default_factory=Counter)

    def effects(self, stage: Stage, node: str, argv: list[str]) -> None:
        if argv == ["watch"]:
            stage.pass_time(self.seconds)
        if argv[:2] != ["systemctl", "start"]:
            return
        crate = argv[2]
        self.started[crate] += 1
        self.working.add(crate)
        self.failed.discard(crate)
        self.most[node] = max(self.most[node], sum(home(one) == node for one in self.working))
        stage.later(self.seconds, lambda: self._end(crate))

    def _end(self, crate: str) -> None:
        self.working.discard(crate)
        if crate in self.broken or self.clumsy[crate] > 0:
            self.clumsy[crate] -= 1
            self.failed.add(crate)
        else:
            self.packed.add(crate)

    def is_packed(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        return MET if crate in self.packed else unmet(f"{crate} is not packed")

    def goes_well(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        if crate not in self.failed:
            return MET
        return (
            failed_permanently(f"{crate} has burst")
            if crate in self.broken
            else failed_permanently(f"{crate} slipped", undone=True, transient=True)
        )

    def is_free(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        return unmet(f"somebody holds {crate}") if crate in self.busy else MET


def home(crate: str) -> str:
    """The node that a crate is on."""
    return f"pve{int(crate.removeprefix('crate')) % 3 + 1:02d}"


@dataclass(frozen=True, slots=True)
class Premise:
    """Nothing: the options say it all."""


@dataclass(frozen=True, slots=True)
class Pack(Procedure[Premise]):
    """Pack crates, each in a lane of its own."""

    name: ClassVar[str] = "cluster.lanes"
    reads: ClassVar[frozenset[Section]] = frozenset()
    stops_all: ClassVar[bool] = False
    premise_type: ClassVar[type[Premise]] = Premise
    crates: ClassVar[Crates]

    count: int
    patience: float = 0.0
    watched: bool = False

    @property
    def summary(self) -> str:
        return "pack crates"

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        return Premise()

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for number in range(self.count):
            crate = f"crate{number}"
            step = Step(
                id=f"pack/{crate}",
                title=f"pack {crate}",
                gate=(partial(self.crates.is_free, crate=crate),),
                act=(Command(home(crate), ("systemctl", "start", crate), 5.0),),
                done=(partial(self.crates.is_packed, crate=crate),),
                settled=(partial(self.crates.goes_well, crate=crate),),
                watch=(Command("pve01", ("/bin/sh", "-c", 'echo watch >>"$STAGE_ASKED"'), 5.0),)
                if self.watched
                else (),
                timeout=30.0,
                gate_timeout=self.patience,
            )
            yield Lane((step,), (Use(f"node:{home(crate)}", 2),))


@dataclass(frozen=True, slots=True)
class PackAll(Pack):
    """The same, where one that fails stops the others."""

    stops_all: ClassVar[bool] = True


def staged(folder: Path, crates: Crates) -> Stage:
    stage = Stage(folder, World(3), crates.effects)
    Pack.crates = crates
    for crate, seconds in crates.busy.items():
        stage.later(seconds, partial(crates.busy.pop, crate))
    return stage


def start(process: Process, procedure: Pack) -> RunReport:
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def phases(report: RunReport) -> dict[str, str]:
    return {step.id.removeprefix("pack/"): step.phase for step in report.steps}


def test_as_many_at_once_as_there_is_room_for_and_looks_that_serve_all(tmp_path: Path) -> None:
    crates = Crates()
    stage = staged(tmp_path / "stage", crates)
    process = stage.process("one")

    report = start(process, Pack(30))

    assert report.state is RunState.DONE
    assert crates.started == dict.fromkeys(crates.packed, 1)
    assert crates.most == {"pve01": 2, "pve02": 2, "pve03": 2}
    # Each crate is a script that packs it; the journal is written for all that have ended together, on three nodes.
    scripts = process.moments // 2
    assert scripts < 30 + 3 * 30


def test_a_lane_that_fails_is_told_of_and_stops_no_other(tmp_path: Path) -> None:
    crates = Crates(broken=frozenset({"crate1"}))
    stage = staged(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(9))

    assert report.state is RunState.PARTLY
    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert phases(report) == {f"crate{n}": "stuck" if n == 1 else "done" for n in range(9)}
    assert next(step.why for step in report.steps if step.phase == "stuck") == "crate1 has burst"
    assert not journal_copies.read_runs(stage.process("two").site()).leases


def test_where_one_stops_all_the_others_begin_nothing_more(tmp_path: Path) -> None:
    crates = Crates(broken=frozenset({"crate1"}))
    stage = staged(tmp_path / "stage", crates)

    report = start(stage.process("one"), PackAll(12))

    assert report.state is RunState.STUCK
    assert len(crates.started) < 12
    assert phases(report)["crate11"] == "waiting"


@pytest.mark.parametrize("watched", [False, True])
def test_a_node_that_tells_when_there_is_something_new_saves_looks(tmp_path: Path, watched: bool) -> None:
    process = staged(tmp_path / "stage", Crates()).process("one")

    report = start(process, Pack(1, watched=watched))

    assert report.state is RunState.DONE
    assert any(event.event == "waiting" for event in process.events) is not watched


def test_what_is_held_by_somebody_is_waited_for_and_the_others_go_on(tmp_path: Path) -> None:
    crates = Crates(busy={"crate0": 40.0, "crate1": 1000.0})
    stage = staged(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(6, patience=100.0))

    assert phases(report) == {f"crate{n}": "refused" if n == 1 else "done" for n in range(6)}
    assert next(step.why for step in report.steps if step.phase == "refused") == "somebody holds crate1"
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_without_patience_a_plan_is_refused_where_no_lane_can_begin(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", Crates(busy=dict.fromkeys(("crate0", "crate1"), 50.0)))
    facts = stage.process("one").site().observe(frozenset())

    assert len(planning.plan(Pack(2), facts, ()).report.refusals) == 2
    assert planning.plan(Pack(3), facts, ()).report.refusals == ()
    assert planning.plan(Pack(2, patience=9.0), facts, ()).report.refusals == ()
    assert len(planning.plan(PackAll(3), facts, ()).report.refusals) == 2


@pytest.mark.parametrize(("times", "phase"), [(2, "done"), (9, "refused")])
def test_what_comes_to_nothing_is_tried_again_with_pauses_that_grow(tmp_path: Path, times: int, phase: str) -> None:
    crates = Crates(clumsy=Counter(crate0=times))
    stage = staged(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(1, patience=100.0))

    assert phases(report) == {"crate0": phase}
    assert crates.started["crate0"] == min(times + 1, 5)
    # Where nothing came of it, nothing was changed.
    assert report.exit_code is (ExitCode.OK if phase == "done" else ExitCode.REFUSED)


def test_interrupted_it_has_nothing_more_begin_on_the_nodes(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", Crates())
    process = stage.process("one")

    def interrupt(event: RunEvent) -> None:
        if event.phase == Phase.DONE:
            raise KeyboardInterrupt

    plan = planning.plan(Pack(9), process.site().observe(frozenset()), ())
    with pytest.raises(Interrupted, match="no further step starts"):
        runs.start(plan, replace(process.site(), on_event=interrupt), RUN)

    found = [stage.root / "nodes" / name / "pvefleet" / "runs" / RUN / "pause" for name in ("pve01", "pve02", "pve03")]
    assert all(path.exists() for path in found)

    report = take_up(stage.process("two"), Pack)
    assert report is not None
    assert report.state is RunState.DONE
    assert not any(path.exists() for path in found)


def test_old_runs_that_are_over_go_and_open_ones_stay(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", Crates())
    process = stage.process("one")
    places = [stage.root / "nodes" / "pve01" / "pvefleet" / "runs", process.folder]
    for place in places:
        for number in range(MAX_KEPT_RUNS + 4):
            entry = Entry(1, 1, "", "", RunState.STOPPED if number == 1 else RunState.DONE)
            (place / f"20250101-{number:06d}-0001").mkdir(parents=True)
            (place / f"20250101-{number:06d}-0001" / "journal").write_text(f"\n{entry.line}\n")

    start(process, Pack(1))

    for place in places:
        kept = sorted(path.name for path in place.iterdir())
        assert kept[:2] == ["20250101-000001-0001", "20250101-000005-0001"]
        assert len(kept) == MAX_KEPT_RUNS + 1


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_each_is_packed_once(tmp_path: Path) -> None:
    calm = staged(tmp_path / "calm", Crates())
    points = KillPoints(calm)
    start(points.process, Pack(4))

    for moment in points.each(points.process.moments):
        crates = Crates()
        stage = staged(tmp_path / f"killed-{moment}", crates)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=moment), Pack(4))
        report = take_up(stage.process("two"), Pack)
        assert report is None or report.state is RunState.DONE, moment
        assert set(crates.started.values()) <= {1}, moment
