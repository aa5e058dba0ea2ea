"""Tests for ``cluster.expected --hold``.

When a corosync reload resets the expected votes, the task collects new evidence and sets them again. It does so until a
node rejoins or the operator interrupts it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, Refused
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.features.corosync.expected_votes import command as module
from pvefleet.features.corosync.expected_votes.command import HoldExpectedVotes
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.transport.environment import Environment
from tests.support.in_memory.world import World

HOLD = HoldExpectedVotes(SetExpectedVotes(1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled"))))
CONFIRMED_OPTIONS = ChangeOptions(confirm="pve02 is off, pve03 is off")


@dataclass(frozen=True)
class ChangeResult:
    """The result of one simulated change."""

    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class ScriptedEnvironment(Environment):
    """An environment that runs the next scripted event instead of sleeping."""

    then: Iterator[Callable[[], None]] = field(default_factory=lambda: iter(()))

    def pause(self, seconds: float) -> None:
        """Run the next event. After the last event, simulate Ctrl-C."""
        event = next(self.then, None)
        if event is None:
            raise KeyboardInterrupt
        event()


@dataclass(frozen=True, slots=True)
class ModelFleet(Fleet):
    """A fleet that reads its facts from a cluster model."""

    world: World = field(default_factory=lambda: World(3))

    def facts(self, *sections: Section) -> ClusterFacts:
        names = {entry.name for entry in self.entries}
        facts = self.world.facts(*sections)
        return module.replace(facts, nodes=tuple(node for node in facts.nodes if node.name in names))


class Scenario:
    """A three-node cluster in which pve02 and pve03 are down. Changes of the expected votes are simulated."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = World(3)
        for name in ("pve02", "pve03"):
            self.world.kill(name)
        self.asked: list[ChangeOptions] = []
        self.answers: list[ChangeResult | Refused] = []
        monkeypatch.setattr(module, "run_change", self._change)

    def _change(self, _fleet: Fleet, procedure: SetExpectedVotes, options: ChangeOptions) -> Any:
        self.asked.append(options)
        answer = self.answers.pop(0) if self.answers else ChangeResult()
        if isinstance(answer, Refused):
            raise answer
        self.world.expected = procedure.votes
        return answer

    def held(self, *events: Callable[[], None], options: ChangeOptions = CONFIRMED_OPTIONS) -> Any:
        entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in self.world.nodes)
        fleet = ModelFleet(
            ScriptedEnvironment({}, False, then=iter(events)), "lab", entries, entries, (), Policy(), world=self.world
        )
        return HOLD.run(fleet, options)

    def reload(self) -> None:
        self.world.expected = None

    def nothing(self) -> None:
        """Let one polling interval pass without an event."""

    def back(self) -> None:
        self.world["pve02"].corosync = "running"


@pytest.fixture
def scenario(monkeypatch: pytest.MonkeyPatch) -> Scenario:
    return Scenario(monkeypatch)


def collect_until_interrupted(reports: Iterator[Any]) -> list[Any]:
    collected = []
    try:
        for report in reports:
            collected.append(report)
    except KeyboardInterrupt:
        return collected
    pytest.fail("the hold ended without an interrupt")


def test_hold_sets_expected_votes_again_after_a_corosync_reload_without_a_prompt(scenario: Scenario) -> None:
    reports = collect_until_interrupted(
        scenario.held(scenario.nothing, scenario.reload, scenario.nothing, scenario.reload)
    )

    assert len(reports) == 3
    assert [(options.yes, options.confirm) for options in scenario.asked] == [
        (False, "pve02 is off, pve03 is off"),
        (True, "pve02 is off, pve03 is off"),
        (True, "pve02 is off, pve03 is off"),
    ]


def test_holding_expected_votes_ends_when_a_missing_node_rejoins(
    scenario: Scenario, capsys: pytest.CaptureFixture[str]
) -> None:
    assert len(list(scenario.held(scenario.nothing, scenario.back))) == 1
    assert "stopped holding expected votes: pve02 rejoined" in capsys.readouterr().err


def test_holding_expected_votes_is_refused_if_a_node_was_online_between_two_polls(scenario: Scenario) -> None:
    """The node may be running and only isolated again. The operator's statement that it is off is out of date."""

    def rejoin_and_disconnect() -> None:
        scenario.world.changed_at += 300
        scenario.reload()

    with pytest.raises(Refused, match="was online again"):
        list(scenario.held(scenario.nothing, rejoin_and_disconnect, scenario.nothing))
    assert len(scenario.asked) == 1


def test_expected_votes_are_not_held_after_a_dry_run_or_a_run_that_stopped(scenario: Scenario) -> None:
    scenario.answers = [ChangeResult(), ChangeResult(ExitCode.STOPPED_MIDWAY)]

    assert scenario.held(options=ChangeOptions(plan=True)) == ChangeResult()
    assert scenario.held() == ChangeResult(ExitCode.STOPPED_MIDWAY)


def test_holding_expected_votes_retries_a_transient_refusal_and_ends_on_a_lasting_one(scenario: Scenario) -> None:
    refused = Refused("no node says which members it sees")
    scenario.answers = [ChangeResult(), refused, refused, ChangeResult()]
    assert len(collect_until_interrupted(scenario.held(scenario.reload, *[scenario.nothing] * 3))) == 2

    scenario.answers = [ChangeResult(), *[refused] * 9]
    with pytest.raises(Refused):
        list(scenario.held(scenario.reload, *[scenario.nothing] * 9))
    assert len(scenario.answers) == 4


def test_holding_expected_votes_ends_with_the_report_of_a_repeat_that_stops_midway(scenario: Scenario) -> None:
    scenario.answers = [ChangeResult(), ChangeResult(ExitCode.STOPPED_MIDWAY)]

    assert list(scenario.held(scenario.reload, scenario.nothing))[-1] == ChangeResult(ExitCode.STOPPED_MIDWAY)
