"""Tests failover and failback under random interleavings of events.

The node dies, is isolated and returns, replication runs, guests are shut down and get snapshots, and pvefleet is
killed. In every order of events, no guest runs twice, no configuration is lost or duplicated, and no unreplicated data
is silently overwritten.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from pvefleet.cli.registry import procedure_class
from pvefleet.core.errors import Refused, Superseded
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.journal import last_epoch
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.migration.migrate_and_failback import Failback
from tests.support import write_tracking_stage as tracking
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import open_runs
from tests.support.plans import facts_for
from tests.support.sweep_sampling import SAMPLING, SWEPT
from tests.support.write_tracking_stage import make_write_tracking_stage

PROCEDURES: dict[str, Any] = {
    "failover": Failover(FailoverOptions("pve02"), (("pve02", "a test says so"),)),
    "salvage": Salvage("pve02"),
    "failback": Failback("pve02", "@all"),
}
KILL_POINT = st.integers(0, 140)
"""The kill point at which pvefleet is killed or an event occurs. A failover has about 100 kill points."""
NEVER = 10_000
"""A kill point that is never reached."""
EVENTS = ("it returns", "it dies", "time passes", "guests rest")
CONCURRENT_EVENTS = st.dictionaries(KILL_POINT, st.sampled_from(EVENTS), max_size=4)
"""The events that occur while a pvefleet process runs, by kill point."""


class Interleavings(RuleBasedStateMachine):
    """A state machine that generates one history of a cluster."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(tempfile.mkdtemp(prefix="interleavings-"))
        self.stage: Stage = make_write_tracking_stage(self.directory / "stage")
        self.processes = 0

    @initialize()
    def begin(self) -> None:
        """Write initial data to the guests' disks."""
        tracking.write(self.stage)

    def teardown(self) -> None:
        """Count the history for the sweep report, and remove its files."""
        SWEPT["histories of failover and failback"] += 1
        shutil.rmtree(self.directory)

    @property
    def dead(self) -> bool:
        return not self.stage.world["pve02"].is_powered

    @property
    def isolated(self) -> bool:
        """Whether pve02 is isolated from the other nodes."""
        return self.stage.world["pve02"].partition == 1

    @property
    def moved(self) -> bool:
        """Whether any guest is on a node other than pve02."""
        return set(self.stage.world.owners.values()) != {"pve02"}

    @property
    def left_open(self) -> bool:
        """Whether any node holds the lease of a run."""
        return any(self.stage.root.glob("nodes/*/pvefleet/lease"))

    @precondition(lambda self: not self.dead and not self.isolated and not self.moved)
    @rule(cut=st.integers(0, 3), broken=st.sampled_from([0, 100, 101]), kill=KILL_POINT, events=CONCURRENT_EVENTS)
    def incident(self, cut: int, broken: int, kill: int, events: Mapping[int, str]) -> None:
        """Kill or isolate pve02, and fail over its guests. The guest *broken* fails to start."""
        self.stage.world.obstacles = {("start", broken): "no such bridge"}
        self._write_and_replicate()
        tracking.die(self.stage) if cut else tracking.isolate(self.stage)
        self._change("failover", kill, events)

    @precondition(lambda self: (self.dead or self.isolated) and "pve02" in self.stage.world.owners.values())
    @rule(kill=KILL_POINT, events=CONCURRENT_EVENTS)
    def fail_over_again(self, kill: int, events: Mapping[int, str]) -> None:
        """Start a second failover, as an operator would who does not know about the first."""
        self._change("failover", kill, events)

    @precondition(lambda self: self.left_open)
    @rule(operation=st.sampled_from([runs.resume, runs.undo, runs.clean]), kill=KILL_POINT, events=CONCURRENT_EVENTS)
    def take_over(self, operation: Callable[..., Any], kill: int, events: Mapping[int, str]) -> None:
        """Resume, undo or abort the open runs from another process."""
        process = self._process(kill, events)

        def action() -> None:
            site = process.run_context()
            known = journal_copies.read_runs(site)
            for run in open_runs(known):
                epoch = max([last_epoch(run.entries), *(lease.epoch for lease in known.leases)]) + 1
                procedure = run.options_as(procedure_class(run.header.procedure))
                operation(run, procedure, site, epoch, [site.nodes[name] for name in run.header.nodes])

        self._try(action)

    @precondition(lambda self: self.dead or self.isolated)
    @rule()
    def node_returns(self) -> None:
        """Power on or reconnect pve02. Then let the guests write and the replication schedulers run."""
        self._return()
        self._write_and_replicate()

    @rule()
    def shut_down_and_snapshot_guests(self) -> None:
        """Shut down the guests, and take their nightly snapshot."""
        tracking.rest(self.stage)

    @precondition(lambda self: not self.dead and not self.isolated and self.moved)
    @rule(name=st.sampled_from(["salvage", "failback"]), kill=KILL_POINT, events=CONCURRENT_EVENTS)
    def salvage_or_fail_back(self, name: str, kill: int, events: Mapping[int, str]) -> None:
        """Run a salvage or a failback after pve02 has returned."""
        self._change(name, kill, events)
        self._write_and_replicate()

    @invariant()
    def nothing_is_lost_or_doubled(self) -> None:
        """Check that each guest has one configuration. The cluster itself notices a second start or lost writes."""
        assert sorted(vmid for _, _, vmid in self.stage.world.shared.confs) == [100, 101]

    def _change(self, name: str, kill: int, events: Mapping[int, str]) -> None:
        procedure, process = PROCEDURES[name], self._process(kill, events)
        if isinstance(procedure, Failover):
            procedure = replace(procedure, begun=str(self.processes))

        def action() -> None:
            site = process.run_context()
            plan = planning.plan(procedure, facts_for(procedure, site), ())
            if plan.report.steps and not plan.report.refusals:
                runs.start(plan, site, f"20261121-0321{self.processes:02d}-0001")

        self._try(action)

    def _write_and_replicate(self) -> None:
        """Let the guests write, the replication schedulers run, and the guests write again."""
        tracking.write(self.stage)
        self.stage.advance_time(60)
        tracking.run_replication(self.stage)
        tracking.write(self.stage)

    def _process(self, kill: int, events: Mapping[int, str]) -> Process:
        self.processes += 1

        def trigger_event(kill_point: int) -> None:
            match events.get(kill_point):
                case "it returns" if self.dead or self.isolated:
                    self._return()
                case "it dies" if not self.dead:
                    tracking.die(self.stage)
                case "time passes":
                    self._write_and_replicate()
                case "guests rest":
                    tracking.rest(self.stage)

        return self.stage.process(f"number-{self.processes}", kill_at=kill, on_kill_point=trigger_event)

    def _return(self) -> None:
        if self.dead:
            self.stage.power_on("pve02")
        else:
            tracking.heal(self.stage)

    def _try(self, action: Callable[[], None]) -> None:
        with contextlib.suppress(Killed, Refused, Superseded):
            action()
        self.stage.advance_time(30)


@pytest.mark.slow
def test_undo_of_a_failover_keeps_guest_writes_that_a_later_snapshot_hides() -> None:
    """One guest fails to start, which keeps the run open. The other guest writes, and is off during the undo."""
    history = Interleavings()
    history.begin()
    history.incident(cut=1, broken=101, kill=NEVER, events={})
    assert history.stage.world.running_on == {100: "pve03"}, "the undo needs a guest that has run"

    tracking.write(history.stage)
    history.shut_down_and_snapshot_guests()
    history.take_over(runs.undo, NEVER, {})
    history.node_returns()

    assert all(job.is_disabled for job in history.stage.world.replication_jobs.values() if job.guest == 100)
    history.teardown()


TestInterleavings = pytest.mark.sweep(pytest.mark.timeout(3600)(Interleavings.TestCase))
TestInterleavings.settings = settings(
    max_examples=1000 if SAMPLING.complete else 30,
    stateful_step_count=12,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
