"""A live run silences only what its current step expects, and a run that has stopped is an alert."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.findings.links import LINK_FLAPPED
from pvefleet.engine import expected_findings, planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.agent.alerts.announcement import Announced, Announcement, read_announcement
from pvefleet.features.agent.alerts.run_silence import AnnouncementCopy
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.maintenance.reboot_nodes import Reboot
from tests.support.alerting import Watcher
from tests.support.drain_stage import make_drain_stage
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs import units
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

RUN = "20261121T032104Z-reboot"
STOPPED = ("firing", "RUN-W-0001", RUN)


def hold_lease(world: World, *, state: str = "taken", idle: int = 5, acts: bool = False) -> None:
    header = json.dumps({"procedure": "node.reboot", "nodes": list(world.nodes)})
    entry = json.dumps({"phase": state, "at": "2026-11-21T03:21:04Z"})
    text = f"lease {RUN}\t1\tops@desk\nheader {header}\nsaid {entry}\nquiet {idle}\n" + "acts\n" * acts
    for node in world.nodes.values():
        node.overrides["held-run"] = (0, text, "")


def rebooting(*, age: float = 5, seconds: float = 1200) -> list[AnnouncementCopy]:
    expected = tuple(Announced(entry.codes, entry.subject, seconds) for entry in expected_findings.outage("pve02"))
    return [AnnouncementCopy(RUN, age, Announcement(1, 7, expected))]


@pytest.fixture
def agent() -> Watcher:
    """The agent of a cluster in which a run is rebooting pve02."""
    world = World(5)
    hold_lease(world)
    world.kill("pve02")
    return Watcher(world, announcements=rebooting())


def test_reboot_run_silences_the_alert_for_the_rebooting_node_but_not_for_unrelated_faults(agent: Watcher) -> None:
    assert agent.settle() == []

    agent.world.kill("pve03")
    agent.world.cut.add(("pve04", 1))
    assert agent.settle() == [("firing", "NOD-E-0001", "pve03"), ("firing", "LNK-W-0001", "pve04/link1")]


def test_reboot_run_silences_the_lost_quorum_alert_only_if_no_other_node_is_down() -> None:
    two, three = World(2), World(3)
    for world in (two, three):
        hold_lease(world)
        world.kill("pve02")
    three.kill("pve03")

    assert "QUO-E-0001" not in [code for _, code, _ in Watcher(two, announcements=rebooting()).settle()]
    assert Watcher(three, announcements=rebooting()).settle() == [("firing", "QUO-E-0001", "lab")]


def test_run_stops_silencing_alerts_when_the_timeout_of_its_step_expires(agent: Watcher) -> None:
    agent.announcements = rebooting(age=20, seconds=15)

    assert agent.settle() == [("firing", "NOD-E-0001", "pve02")]


def test_newer_list_of_a_runs_expected_findings_overrides_an_older_one_that_silenced_an_alert(agent: Watcher) -> None:
    agent.announcements = [AnnouncementCopy(RUN, 9, Announcement(2, 1, ())), *rebooting()]

    assert agent.settle() == [("firing", "NOD-E-0001", "pve02")]


def test_runs_list_of_expected_findings_silences_no_alert_if_it_is_dated_in_the_future(agent: Watcher) -> None:
    agent.announcements = rebooting(age=-3600)

    assert agent.settle() == [("firing", "NOD-E-0001", "pve02")]


@pytest.mark.parametrize(
    ("state", "age"), [("stuck", 5), ("paused", 5), ("taken", 200)], ids=["stuck", "paused", "killed"]
)
def test_stuck_paused_or_killed_run_raises_an_alert_and_no_longer_silences_other_alerts(
    agent: Watcher, state: str, age: int
) -> None:
    hold_lease(agent.world, state=state, idle=age)
    agent.announcements = rebooting(age=age)

    assert sorted(agent.settle()) == [("firing", "NOD-E-0001", "pve02"), STOPPED]


@pytest.mark.parametrize(("age", "acts"), [(5, False), (600, True)], ids=["waiting", "in a long command"])
def test_run_that_is_still_active_raises_no_alert_although_its_journal_is_idle(
    agent: Watcher, age: int, acts: bool
) -> None:
    hold_lease(agent.world, idle=2000, acts=acts)
    agent.announcements = rebooting(age=age)

    assert agent.settle() == []


def test_expected_finding_stays_silenced_after_its_run_only_with_outlive_run() -> None:
    agent = Watcher(World(3), raised=[LINK_FLAPPED.finding("pve01-pve02/link1", "flapped")])
    lingering = Announced((LINK_FLAPPED,), "pve02", 3600, outlive_run=True)
    agent.announcements = [AnnouncementCopy(RUN, 600, Announcement(1, 9, (lingering,)))]
    assert agent.settle() == []

    agent.announcements = [AnnouncementCopy(RUN, 5, Announcement(1, 9, (replace(lingering, outlive_run=False),)))]
    assert len(agent.settle()) == 1


@pytest.mark.parametrize("text", ["", "{", "[]", '{"epoch": 1}', '{"epoch": 1, "number": 1, "expected": [], "new": 1}'])
def test_damaged_expected_findings_file_of_a_run_is_parsed_as_absent(text: str) -> None:
    assert read_announcement(text) is None


@dataclass
class Watched:
    """Runs a procedure with the real engine, and lets an agent check the cluster whenever it has changed."""

    stage: Stage
    agent: Watcher
    silenced: set[str] = field(default_factory=set)
    unexpected: set[str] = field(default_factory=set)
    _seen: tuple[str, str] = ("", "")

    def run(self, procedure: Any) -> RunState:
        configure_alerts(self.stage)
        self.agent.settle()
        known = set(self.agent.state.tracked)
        hold_lease(self.stage.world)
        state = start(self.stage, procedure, self._check)
        self.unexpected -= known
        return state

    def _check(self, _moment: int) -> None:
        files = sorted(self.stage.root.glob("nodes/*/pvefleet/runs/*/expected"))
        announcements = [found for file in files if (found := read_announcement(file.read_text()))]
        latest = max(announcements, key=lambda found: found.number, default=None)
        seen = (self.stage.world.fingerprint, str([entry.codes for entry in latest.expected] if latest else ""))
        if seen == self._seen:
            return
        self._seen = seen
        self.agent.announcements = [AnnouncementCopy(RUN, 0, found) for found in announcements]
        self.agent.check(self.stage.now - NOW + 183 - self.agent.seconds)
        self.silenced |= self.agent.snapshot().silenced
        self.unexpected |= {key for key, entry in self.agent.state.tracked.items() if entry.present_for is not None}


def configure_alerts(stage: Stage) -> None:
    for name in stage.world.nodes:
        settings = stage.root / "nodes" / name / "pvefleet/alerts/settings.json"
        settings.parent.mkdir(parents=True)
        settings.touch()


def start(stage: Stage, procedure: Any, on_kill_point: Callable[[int], None] | None = None) -> RunState:
    site = stage.process("one", on_kill_point=on_kill_point).run_context()
    return runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, RUN).state


@pytest.mark.slow
def test_node_reboot_silences_the_alerts_for_the_findings_that_it_causes(tmp_path: Path) -> None:
    stage = make_drain_stage(tmp_path / "stage")
    watched = Watched(stage, Watcher(stage.world))

    assert watched.run(Reboot(("pve02",))) is RunState.DONE
    # The stage, unlike a real LRM, does not arm the watchdog again after maintenance.
    assert watched.unexpected <= {"HAV-W-0028 pve02"}
    assert watched.silenced >= {"NOD-E-0001 pve02", "HAV-W-0009 pve02"}


@pytest.mark.slow
def test_corosync_restart_silences_the_alerts_for_every_finding_that_it_causes(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3))
    watched = Watched(stage, Watcher(stage.world))

    assert watched.run(RestartCorosync(("pve02",))) is RunState.DONE
    assert watched.unexpected == set()
    assert "COR-E-0001 pve02" in watched.silenced
    final = read_announcement((stage.root / f"nodes/pve01/pvefleet/runs/{RUN}/expected").read_text())
    assert final is not None
    assert {entry.outlive_run for entry in final.expected} == {True}


def test_a_run_writes_no_expected_findings_file_if_no_node_has_alerts_configured(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", World(3))

    assert start(stage, RestartCorosync(("pve02",))) is RunState.DONE
    assert list(stage.root.rglob("expected")) == []


@pytest.mark.slow
def test_waiting_run_rewrites_its_expected_findings_file_without_extending_the_alert_silence(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage")
    stage.on("^systemctl .*start .*corosync", lambda call: units.stop(stage, call.name, "corosync") or "")
    configure_alerts(stage)
    file, deadlines = stage.root / f"nodes/pve01/pvefleet/runs/{RUN}/expected", dict[int, float]()

    def note_deadline(_moment: int) -> None:
        if file.exists() and (found := read_announcement(file.read_text())) and found.expected:
            deadlines.setdefault(found.number, stage.now + found.expected[0].seconds)

    assert start(stage, RestartCorosync(("pve02",)), note_deadline) is RunState.STUCK

    first, *renewed = deadlines.values()
    assert renewed
    assert max(renewed) <= first
    final = read_announcement(file.read_text())
    assert final is not None
    assert final.expected == ()
