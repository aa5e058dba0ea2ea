"""Tests parallel lanes in memory: concurrency limits, shared polls, retries, and the effect of a failed lane."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

import pytest

from pvefleet.core.errors import ExitCode, Interrupted
from pvefleet.core.finding import Finding
from pvefleet.engine import detached, journal_copies, planning, runs
from pvefleet.engine.commands import Command, Queued
from pvefleet.engine.guard import MAX_KEPT_RUNS
from pvefleet.engine.journal import Entry
from pvefleet.engine.lanes import Lane, Use
from pvefleet.engine.poller import Poller
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import RunEvent, RunReport, RunState
from pvefleet.engine.state_machine import Phase
from pvefleet.engine.steps import ActionStep, VerificationStep
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"


@dataclass
class Crates:
    """The toy workload of these tests. A command starts to pack a crate, and the crate is packed some time later.

    Attributes:
        seconds: how long packing takes.
        broken: the crates whose packing fails permanently.
        busy: the crates that another user holds, each with the seconds until it is released.
        transient_failures: for each crate, the number of initial attempts that fail without an effect.
    """

    seconds: float = 3.0
    broken: frozenset[str] = frozenset()
    busy: dict[str, float] = field(default_factory=dict)
    transient_failures: Counter[str] = field(default_factory=Counter)
    packed: set[str] = field(default_factory=set)
    working: set[str] = field(default_factory=set)
    failed: set[str] = field(default_factory=set)
    peak_concurrency: Counter[str] = field(default_factory=Counter)
    started: Counter[str] = field(default_factory=Counter)

    def pack(self, call: Call) -> str:
        stage, node, crate = call.stage, call.name, call.argv[2]
        self.started[crate] += 1
        self.working.add(crate)
        self.failed.discard(crate)
        self.peak_concurrency[node] = max(
            self.peak_concurrency[node], sum(node_of(other) == node for other in self.working)
        )
        stage.call_later(self.seconds, lambda: self._end(crate))
        return ""

    def _end(self, crate: str) -> None:
        self.working.discard(crate)
        if crate in self.broken or self.transient_failures[crate] > 0:
            self.transient_failures[crate] -= 1
            self.failed.add(crate)
        else:
            self.packed.add(crate)

    def is_packed(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        return MET if crate in self.packed else unmet(f"{crate} is not packed")

    def has_not_failed(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        if crate not in self.failed:
            return MET
        return (
            failed_permanently(f"{crate} has burst")
            if crate in self.broken
            else failed_permanently(f"{crate} slipped", undone=True, transient=True)
        )

    def is_free(self, _facts: ClusterFacts, *, crate: str) -> Verdict:
        return unmet(f"somebody holds {crate}") if crate in self.busy else MET


def node_of(crate: str) -> str:
    """Return the node that holds *crate*."""
    return f"pve{int(crate.removeprefix('crate')) % 3 + 1:02d}"


@dataclass(frozen=True, slots=True)
class Premise:
    """An empty premise, because the procedure depends only on its options."""


@dataclass(frozen=True, slots=True)
class Pack(Procedure[Premise]):
    """A procedure that packs crates, each in its own lane."""

    name: ClassVar[str] = "cluster.lanes"
    traits = Traits(stops_all=False)
    crates: ClassVar[Crates]

    count: int
    gate_timeout: float = 0.0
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
            step = ActionStep(
                id=f"pack/{crate}",
                title=f"pack {crate}",
                gate=(partial(self.crates.is_free, crate=crate),),
                act=(Command(node_of(crate), ("systemctl", "start", crate), 5.0),),
                done=(partial(self.crates.is_packed, crate=crate),),
                settled=(partial(self.crates.has_not_failed, crate=crate),),
                watch=(Command("pve01", ("sleep", str(self.crates.seconds)), 5.0),) if self.watched else (),
                timeout=30.0,
                gate_timeout=self.gate_timeout,
            )
            yield Lane((step,), (Use(f"node:{node_of(crate)}", 2),))


@dataclass(frozen=True, slots=True)
class PackAll(Pack):
    """A variant of Pack in which a failed lane stops all other lanes."""

    traits = Traits(stops_all=True)


@dataclass(frozen=True, slots=True)
class PackThenVerify(Pack):
    """A variant of Pack with queued lanes, and a last lane that needs a resource of each of the *awaited* lanes."""

    awaited: int = 0

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for number, lane in enumerate(Pack.lanes(self, premise)):
            yield replace(lane, uses=(Use(f"lane:{number}"),), queued=True)
        packed = partial(self.crates.is_packed, crate="crate0")
        step = VerificationStep(id="verify", title="verify crate0", done=(packed,), timeout=30.0)
        yield Lane((step,), tuple(Use(f"lane:{number}") for number in range(self.awaited)))


@dataclass(frozen=True, slots=True)
class PackInQueue(Pack):
    """A variant of Pack in which pve01 packs two crates at a time, and has three more in its queue."""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for number, lane in enumerate(Pack.lanes(self, premise)):
            queued = Queued(f"crate{number}", 60.0, 2)
            command = Command("pve01", ("systemctl", "start", f"crate{number}"), 5.0, queued=queued)
            step = replace(lane.steps[0], act=(command,), watch=(detached.watch_queue("pve01"),), timeout=600.0)
            yield Lane((step,), (Use("node:pve01", 5),), queued=True)


def make_stage(directory: Path, crates: Crates) -> Stage:
    stage = Stage(directory)
    stage.on("^systemctl start", crates.pack)
    Pack.crates = crates
    for crate, seconds in crates.busy.items():
        stage.call_later(seconds, partial(crates.busy.pop, crate))
    return stage


def start(process: Process, procedure: Pack) -> RunReport:
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def phases(report: RunReport) -> dict[str, str]:
    return {step.id.removeprefix("pack/"): step.phase for step in report.steps}


def test_lanes_run_up_to_the_per_node_limit_and_share_round_trips(tmp_path: Path) -> None:
    crates = Crates()
    stage = make_stage(tmp_path / "stage", crates)
    process = stage.process("one")

    report = start(process, Pack(30))

    assert report.state is RunState.DONE
    assert crates.started == dict.fromkeys(crates.packed, 1)
    assert crates.peak_concurrency == {"pve01": 2, "pve02": 2, "pve03": 2}
    # One script packs each crate. Lanes that end together share one journal write on each of the three nodes.
    scripts = process.kill_points_passed // 2
    assert scripts < 30 + 3 * 30


def test_a_failed_lane_is_reported_and_does_not_stop_other_lanes(tmp_path: Path) -> None:
    crates = Crates(broken=frozenset({"crate1"}))
    stage = make_stage(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(9))

    assert report.state is RunState.PARTLY
    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert phases(report) == {f"crate{n}": "stuck" if n == 1 else "done" for n in range(9)}
    assert next(step.why for step in report.steps if step.phase == "stuck") == "crate1 has burst"
    assert not journal_copies.read_runs(stage.process("two").run_context()).leases


def test_no_further_lane_starts_after_a_failure_if_the_procedure_sets_stops_all(tmp_path: Path) -> None:
    crates = Crates(broken=frozenset({"crate1"}))
    stage = make_stage(tmp_path / "stage", crates)

    report = start(stage.process("one"), PackAll(12))

    assert report.state is RunState.STUCK
    assert len(crates.started) < 12
    assert phases(report)["crate11"] == "waiting"


def test_a_lane_whose_gate_opens_after_a_failure_does_not_act_if_the_procedure_sets_stops_all(tmp_path: Path) -> None:
    crates = Crates(broken=frozenset({"crate1"}), busy={"crate0": 40.0})
    stage = make_stage(tmp_path / "stage", crates)

    report = start(stage.process("one"), PackAll(2, gate_timeout=100.0))

    assert report.state is RunState.STUCK
    assert (crates.busy, crates.started) == ({}, {"crate1": 1})


@pytest.mark.parametrize("watched", [False, True])
def test_a_step_with_a_watch_command_finishes_without_repeated_polls(tmp_path: Path, watched: bool) -> None:
    process = make_stage(tmp_path / "stage", Crates()).process("one")

    report = start(process, Pack(1, watched=watched))

    assert report.state is RunState.DONE
    assert any(event.event == "waiting" for event in process.events) is not watched


@pytest.mark.parametrize(("awaited", "watched"), [(3, True), (1, False)])
def test_queued_lanes_are_watched_together_unless_that_could_delay_a_waiting_lane(
    tmp_path: Path, awaited: int, watched: bool
) -> None:
    process = make_stage(tmp_path / "stage", Crates()).process("one")

    report = start(process, PackThenVerify(3, watched=True, awaited=awaited))

    assert report.state is RunState.DONE
    assert any(event.event == "waiting" for event in process.events) is not watched


def test_a_node_with_waiting_tasks_is_polled_rarely_and_never_becomes_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    crates, polls, poll = Crates(seconds=0.0), [], Poller.poll
    stage = make_stage(tmp_path / "stage", crates)
    began = stage.now

    def pack_slowly(call: Call) -> Work:
        yield 10.0
        return crates.pack(call)

    stage.on("^systemctl start", pack_slowly)
    monkeypatch.setattr(Poller, "poll", lambda self, reads: polls.append(reads) or poll(self, reads))

    report = start(stage.process("one"), PackInQueue(20))

    assert report.state is RunState.DONE
    assert stage.now - began < 105, "the crates take 100 s"
    assert len(polls) < 45, "one poll in 5 s, and one for the gates of each pair"


def test_a_blocked_lane_waits_up_to_its_gate_timeout_while_other_lanes_continue(tmp_path: Path) -> None:
    crates = Crates(busy={"crate0": 40.0, "crate1": 1000.0})
    stage = make_stage(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(6, gate_timeout=100.0))

    assert phases(report) == {f"crate{n}": "refused" if n == 1 else "done" for n in range(6)}
    assert next(step.why for step in report.steps if step.phase == "refused") == "somebody holds crate1"
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_a_plan_without_a_gate_timeout_is_refused_if_no_lane_can_start(tmp_path: Path) -> None:
    stage = make_stage(tmp_path / "stage", Crates(busy=dict.fromkeys(("crate0", "crate1"), 50.0)))
    facts = stage.process("one").run_context().observe(frozenset())

    assert len(planning.plan(Pack(2), facts, ()).report.refusals) == 2
    assert planning.plan(Pack(3), facts, ()).report.refusals == ()
    assert planning.plan(Pack(2, gate_timeout=9.0), facts, ()).report.refusals == ()
    assert len(planning.plan(PackAll(3), facts, ()).report.refusals) == 2


@pytest.mark.parametrize(("times", "phase"), [(2, "done"), (9, "refused")])
def test_a_step_that_fails_transiently_without_effect_is_tried_up_to_five_times(
    tmp_path: Path, times: int, phase: str
) -> None:
    crates = Crates(transient_failures=Counter(crate0=times))
    stage = make_stage(tmp_path / "stage", crates)

    report = start(stage.process("one"), Pack(1, gate_timeout=100.0))

    assert phases(report) == {"crate0": phase}
    assert crates.started["crate0"] == min(times + 1, 5)
    # The failed attempts changed nothing, so the run counts as refused.
    assert report.exit_code is (ExitCode.OK if phase == "done" else ExitCode.REFUSED)


def test_ctrl_c_pauses_the_run_on_all_nodes_and_a_resume_completes_it(tmp_path: Path) -> None:
    stage = make_stage(tmp_path / "stage", Crates())
    process = stage.process("one")

    def interrupt(event: RunEvent) -> None:
        if event.phase == Phase.DONE:
            raise KeyboardInterrupt

    plan = planning.plan(Pack(9), process.run_context().observe(frozenset()), ())
    with pytest.raises(Interrupted, match="no further step starts"):
        runs.start(plan, replace(process.run_context(), on_event=interrupt), RUN)

    pause_files = [
        stage.root / "nodes" / name / "pvefleet" / "runs" / RUN / "pause" for name in ("pve01", "pve02", "pve03")
    ]
    assert all(path.exists() for path in pause_files)

    report = resume_open_run(stage.process("two"), Pack)
    assert report is not None
    assert report.state is RunState.DONE
    assert not any(path.exists() for path in pause_files)


def test_starting_a_run_prunes_old_closed_runs_and_keeps_open_ones(tmp_path: Path) -> None:
    stage = make_stage(tmp_path / "stage", Crates())
    process = stage.process("one")
    directories = [stage.root / "nodes" / "pve01" / "pvefleet" / "runs", process.runs_directory]
    for directory in directories:
        for number in range(MAX_KEPT_RUNS + 4):
            entry = Entry(1, 1, "", "", RunState.STOPPED if number == 1 else RunState.DONE)
            (directory / f"20250101-{number:06d}-0001").mkdir(parents=True)
            (directory / f"20250101-{number:06d}-0001" / "journal").write_text(f"\n{entry.line}\n")

    start(process, Pack(1))

    for directory in directories:
        kept = sorted(path.name for path in directory.iterdir())
        assert kept[:2] == ["20250101-000001-0001", "20250101-000005-0001"]
        assert len(kept) == MAX_KEPT_RUNS + 1


@pytest.mark.sweep
def test_parallel_lanes_run_no_command_twice_when_killed_at_any_point_and_resumed(tmp_path: Path) -> None:
    undisturbed = make_stage(tmp_path / "calm", Crates())
    points = KillPoints(undisturbed)
    start(points.process, Pack(4))

    for kill_point in points.each(points.process.kill_points_passed):
        crates = Crates()
        stage = make_stage(tmp_path / f"killed-{kill_point}", crates)
        with pytest.raises(Killed):
            start(stage.process("one", kill_at=kill_point), Pack(4))
        report = resume_open_run(stage.process("two"), Pack)
        assert report is None or report.state is RunState.DONE, kill_point
        assert set(crates.started.values()) <= {1}, kill_point
