"""cluster.expected --hold: what a reload drops is set anew, on new evidence, until somebody is back or says stop."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from pvefleet.app.change import ChangeOptions
from pvefleet.core.errors import ExitCode, Refused
from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.corosync.expected_votes import command as module
from pvefleet.corosync.expected_votes.command import HoldExpectedVotes, hold_expected_votes
from pvefleet.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from tests.support.world import World

HELD = HoldExpectedVotes(SetExpectedVotes(1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled"))))
WISHES = ChangeOptions(confirm="pve02 is off, pve03 is off")


@dataclass(frozen=True)
class Answer:
    """What became of one change."""

    exit_code: ExitCode = ExitCode.OK


@dataclass(frozen=True, slots=True)
class Told(Environment):
    """An environment in which something happens whenever somebody waits."""

    then: Iterator[Callable[[], None]] = field(default_factory=lambda: iter(()))

    def pause(self, seconds: float) -> None:
        """Let the next thing happen; the operator interrupts behind the last."""
        happens = next(self.then, None)
        if happens is None:
            raise KeyboardInterrupt
        happens()


@dataclass(frozen=True, slots=True)
class Seen(Fleet):
    """A fleet whose nodes are those of a world."""

    world: World = field(default_factory=lambda: World(3))

    def facts(self, *sections: Section) -> ClusterFacts:
        """Look at them."""
        names = {entry.name for entry in self.entries}
        facts = self.world.facts(*sections)
        return module.replace(facts, nodes=tuple(node for node in facts.nodes if node.name in names))


class Scene:
    """Two of three are dead, and their votes are made up for."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world = World(3)
        for name in ("pve02", "pve03"):
            self.world.kill(name)
        self.asked: list[ChangeOptions] = []
        self.answers: list[Answer | Refused] = []
        monkeypatch.setattr(module, "run_change", self._change)

    def _change(self, _fleet: Fleet, procedure: SetExpectedVotes, options: ChangeOptions) -> Any:
        self.asked.append(options)
        answer = self.answers.pop(0) if self.answers else Answer()
        if isinstance(answer, Refused):
            raise answer
        self.world.expected = procedure.votes
        return answer

    def held(self, *then: Callable[[], None], options: ChangeOptions = WISHES) -> Any:
        entries = tuple(NodeEntry(name, name, "lab", Endpoint("", 0)) for name in self.world.nodes)
        fleet = Seen(Told({}, False, then=iter(then)), "lab", entries, entries, (), Policy(), world=self.world)
        return hold_expected_votes(fleet, HELD, options)

    def reload(self) -> None:
        self.world.expected = None

    def nothing(self) -> None:
        """Two seconds pass."""

    def back(self) -> None:
        self.world["pve02"].corosync = "running"


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    return Scene(monkeypatch)


def until_interrupted(reports: Iterator[Any]) -> list[Any]:
    found = []
    try:
        for report in reports:
            found.append(report)
    except KeyboardInterrupt:
        return found
    pytest.fail("it ended by itself")


def test_a_reload_has_the_votes_set_anew_without_asking_again(scene: Scene) -> None:
    reports = until_interrupted(scene.held(scene.nothing, scene.reload, scene.nothing, scene.reload))

    assert len(reports) == 3
    assert [(one.yes, one.confirm) for one in scene.asked] == [
        (False, "pve02 is off, pve03 is off"),
        (True, "pve02 is off, pve03 is off"),
        (True, "pve02 is off, pve03 is off"),
    ]


def test_it_ends_once_one_of_them_is_back(scene: Scene, capsys: pytest.CaptureFixture[str]) -> None:
    assert len(list(scene.held(scene.nothing, scene.back))) == 1
    assert "stopped holding expected votes: pve02 rejoined" in capsys.readouterr().err


def test_who_was_back_between_two_looks_is_not_taken_for_off_any_more(scene: Scene) -> None:
    """It may live, and only be cut off again: the word that was given for it is of before."""

    def back_and_cut_off() -> None:
        scene.world.changed_at += 300
        scene.reload()

    with pytest.raises(Refused, match="was online again"):
        list(scene.held(scene.nothing, back_and_cut_off, scene.nothing))
    assert len(scene.asked) == 1


def test_a_plan_or_a_run_that_stopped_holds_nothing(scene: Scene) -> None:
    scene.answers = [Answer(), Answer(ExitCode.STOPPED_MIDWAY)]

    assert scene.held(options=ChangeOptions(plan=True)) == Answer()
    assert scene.held() == Answer(ExitCode.STOPPED_MIDWAY)


def test_a_refusal_may_be_of_the_moment_and_ends_it_only_where_it_stays(scene: Scene) -> None:
    refused = Refused("no node says which members it sees")
    scene.answers = [Answer(), refused, refused, Answer()]
    assert len(until_interrupted(scene.held(scene.reload, *[scene.nothing] * 3))) == 2

    scene.answers = [Answer(), *[refused] * 9]
    with pytest.raises(Refused):
        list(scene.held(scene.reload, *[scene.nothing] * 9))
    assert len(scene.answers) == 4


def test_setting_them_anew_that_stops_midway_is_the_last_word(scene: Scene) -> None:
    scene.answers = [Answer(), Answer(ExitCode.STOPPED_MIDWAY)]

    assert list(scene.held(scene.reload, scene.nothing))[-1] == Answer(ExitCode.STOPPED_MIDWAY)
