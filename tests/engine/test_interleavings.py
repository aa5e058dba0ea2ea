"""Failover and the way back, while anything happens at any moment: the node dies, is cut off and returns, replication
runs, guests are shut down and get snapshots, and the tool is killed.

Whatever happens in whatever order: no guest runs twice, no configuration is lost or doubled, and no write that only one
disk has is overwritten without a word.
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

from pvefleet.app.registry import procedure_class
from pvefleet.core.errors import Refused, Superseded
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.journal import last_epoch
from pvefleet.failover.decide import FailoverOptions
from pvefleet.failover.procedure import Failover
from pvefleet.failover.salvage import Salvage
from pvefleet.migration.migrate import Failback
from tests.support.living_stage import LivingStage, living
from tests.support.stage import Killed, Process
from tests.support.swept import SAMPLING, SWEPT
from tests.support.takeover import open_runs

PROCEDURES: dict[str, Any] = {
    "failover": Failover(FailoverOptions("pve02"), (("pve02", "a test says so"),)),
    "salvage": Salvage("pve02"),
    "failback": Failback("pve02", "@all"),
}
MOMENT = st.integers(0, 140)
"""When the tool is killed, or something else happens; a failover has about a hundred moments."""
NEVER = 10_000
"""A moment that does not come."""
EVENTS = ("it returns", "it dies", "time passes", "guests rest")
MEANWHILE = st.dictionaries(MOMENT, st.sampled_from(EVENTS), max_size=4)
"""What happens while a process of the tool is at work, and when."""


class Interleavings(RuleBasedStateMachine):
    """One history of a cluster."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(tempfile.mkdtemp(prefix="interleavings-"))
        self.stage: LivingStage = living(self.folder / "stage")
        self.processes = 0

    @initialize()
    def begin(self) -> None:
        """Something is on the disks."""
        self.stage.write()

    def teardown(self) -> None:
        """Count it."""
        SWEPT["histories of failover and failback"] += 1
        shutil.rmtree(self.folder)

    @property
    def apart(self) -> bool:
        """Is pve02 cut off?"""
        return self.stage.world["pve02"].part == 1

    @property
    def moved(self) -> bool:
        """Is any guest away from home?"""
        return set(self.stage.places.values()) != {"pve02"}

    @property
    def left_open(self) -> bool:
        """Does any node hold a run's lease?"""
        return any(self.stage.root.glob("nodes/*/pvefleet/lease"))

    @precondition(lambda self: not self.stage.dead and not self.apart and not self.moved)
    @rule(cut=st.integers(0, 3), broken=st.sampled_from([0, 100, 101]), kill=MOMENT, meanwhile=MEANWHILE)
    def incident(self, cut: int, broken: int, kill: int, meanwhile: Mapping[int, str]) -> None:
        """pve02 dies, or is only cut off, and its guests are taken over; one of them may not start any more."""
        self.stage.fails(broken)
        self._time_passes()
        self.stage.die() if cut else self.stage.isolate()
        self._change("failover", kill, meanwhile)

    @precondition(lambda self: (self.stage.dead or self.apart) and "pve02" in self.stage.places.values())
    @rule(kill=MOMENT, meanwhile=MEANWHILE)
    def fail_over_again(self, kill: int, meanwhile: Mapping[int, str]) -> None:
        """Somebody else tries it, who knows nothing of the first."""
        self._change("failover", kill, meanwhile)

    @precondition(lambda self: self.left_open)
    @rule(how=st.sampled_from([runs.resume, runs.undo, runs.clean]), kill=MOMENT, meanwhile=MEANWHILE)
    def take_up(self, how: Callable[..., Any], kill: int, meanwhile: Mapping[int, str]) -> None:
        """Somebody else goes on with what is open, takes it back, or cleans up."""
        process = self._process(kill, meanwhile)

        def go() -> None:
            site = process.site()
            known = journal_copies.read_runs(site)
            for found in open_runs(known):
                epoch = max([last_epoch(found.entries), *(one.epoch for one in known.leases)]) + 1
                procedure = runs.procedure_of(found.header, procedure_class(found.header.procedure))
                how(found, procedure, site, epoch, [site.nodes[name] for name in found.header.nodes])

        self._try(go)

    @precondition(lambda self: self.stage.dead or self.apart)
    @rule()
    def node_returns(self) -> None:
        """It is switched on, or heard again; guests write, and the schedulers have their passes."""
        self._return()
        self._time_passes()

    @rule()
    def guests_rest(self) -> None:
        """They are shut down, and get their nightly snapshot."""
        self.stage.rest()

    @precondition(lambda self: not self.stage.dead and not self.apart and self.moved)
    @rule(what=st.sampled_from(["salvage", "failback"]), kill=MOMENT, meanwhile=MEANWHILE)
    def go_back(self, what: str, kill: int, meanwhile: Mapping[int, str]) -> None:
        """The node has returned, and is to have its guests again."""
        self._change(what, kill, meanwhile)
        self._time_passes()

    @invariant()
    def nothing_runs_twice(self) -> None:
        """Not now, and at no moment since the beginning."""
        assert self.stage.twice == []

    @invariant()
    def nothing_is_lost_or_doubled(self) -> None:
        """Two guests, two configurations."""
        assert sorted(vmid for _, _, vmid in self.stage.cluster.shared.confs) == [100, 101]

    @invariant()
    def nothing_is_overwritten_without_a_word(self) -> None:
        """By no copy and by no migration."""
        assert self.stage.eaten == []

    def _change(self, what: str, kill: int, meanwhile: Mapping[int, str]) -> None:
        procedure, process = PROCEDURES[what], self._process(kill, meanwhile)
        if isinstance(procedure, Failover):
            procedure = replace(procedure, begun=str(self.processes))

        def go() -> None:
            site = process.site()
            plan = planning.plan(procedure, site.observe(procedure.reads), ())
            if plan.report.steps and not plan.report.refusals:
                runs.start(plan, site, f"20261121-0321{self.processes:02d}-0001")

        self._try(go)

    def _time_passes(self) -> None:
        """Guests write, the schedulers have a pass, and guests write again."""
        self.stage.write()
        self.stage.pass_time(60)
        self.stage.tick()
        self.stage.write()

    def _process(self, kill: int, meanwhile: Mapping[int, str]) -> Process:
        self.processes += 1

        def happens(moment: int) -> None:
            match meanwhile.get(moment):
                case "it returns" if self.stage.dead or self.apart:
                    self._return()
                case "it dies" if not self.stage.dead:
                    self.stage.die()
                case "time passes":
                    self._time_passes()
                case "guests rest":
                    self.stage.rest()

        return self.stage.process(f"number-{self.processes}", kill_at=kill, at_moment=happens)

    def _return(self) -> None:
        if self.stage.dead:
            self.stage.come_back()
        else:
            self.stage.heal()

    def _try(self, go: Callable[[], None]) -> None:
        with contextlib.suppress(Killed, Refused, Superseded):
            go()
        self.stage.pass_time(30)


@pytest.mark.slow
def test_the_history_in_which_a_snapshot_hid_what_a_guest_had_written() -> None:
    """One guest does not start, which keeps the run open; the other one writes, and is off when all is taken back."""
    history = Interleavings()
    history.begin()
    history.incident(cut=1, broken=101, kill=NEVER, meanwhile={})
    assert history.stage.runs == {100: "pve03"}, "there has to be something to take back"

    history.stage.write()
    history.guests_rest()
    history.take_up(runs.undo, NEVER, {})
    history.node_returns()

    history.nothing_is_overwritten_without_a_word()
    history.nothing_runs_twice()
    history.teardown()


TestInterleavings = pytest.mark.sweep(pytest.mark.timeout(3600)(Interleavings.TestCase))
TestInterleavings.settings = settings(
    max_examples=1000 if SAMPLING.complete else 30,
    stateful_step_count=12,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
