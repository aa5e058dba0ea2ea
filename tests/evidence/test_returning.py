"""What speaks against switching a node on: one thing at a time goes wrong in a cluster that would take it back."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.engine.journal import Entry, read_entries, read_header
from pvefleet.engine.journal_copies import KnownRun, KnownRuns
from pvefleet.evidence.power_on_checks import READS, last_lrm_update, power_on_findings
from tests.released.journals import Left
from tests.support.fixes import objection
from tests.support.replication_world import HOUR
from tests.support.scenarios.evidence_returning import Cluster
from tests.support.world import NOW

ENTRY = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22))
RELEASED = Path(__file__).parents[1] / "fixtures/released/3c29f6f/runs"
BEFORE, SINCE = "2026-11-18T03:00:00Z", "2026-11-18T12:00:00Z"
"""Before the last word of pve02, and after it: the world's time is half past eleven."""


def well() -> Cluster:
    """pve02 was shut down an hour ago; its guest 100 went to pve03 before, and is replicated back."""
    world = Cluster(3)
    world.kill("pve02")
    world.ha.agent_ages["pve02"] = HOUR
    world.job("100-0", "pve02", on="pve03", synced=HOUR)
    return world


def run(
    procedure: str, now: RunState | None = RunState.DONE, *, at: str = SINCE, number: int = 1, **changed: str
) -> KnownRun:
    """A genuine run, which ended as *now* says; in its options, premise and journal words are *changed*."""
    left = Left.read(RELEASED / f"{procedure}.json")
    journal = next(text for files in left.nodes.values() for name, text in files.items() if name.endswith("/journal"))
    header = read_header(left.header)
    options, premise = header.options, header.premise
    for before, after in changed.items():
        options, premise, journal = (text.replace(before, after) for text in (options, premise, journal))
    name = f"20261118-12000{number}-0001"
    header = replace(header, id=name, started=at, options=options, premise=premise)
    end = (Entry(1, 99, at, "", str(now)),) if now else ()
    return KnownRun(header, (*read_entries(journal), *end))


def said(world: Cluster, *runs: KnownRun, unread: tuple[str, ...] = ("pve02",)) -> list[str]:
    known = KnownRuns(tuple(runs), (), tuple((name, "no answer") for name in unread), ())
    found = list(power_on_findings(world.facts(*READS), ENTRY, known))
    assert [objection(one) for one in found] == [""] * len(found)
    return [f"{one.code}:{one.subject}" for one in found]


FORCED = {'"forced": false': '"forced": true'}
REMOVED = {"pve04": "pve02"}


def unlisted(world: Cluster) -> None:
    world.alone.add("pve02")


@dataclass(frozen=True)
class Danger:
    """One thing that is wrong, and what is said of it."""

    finding: str
    spoil: Callable[[Cluster], object] = lambda _world: None
    runs: tuple[KnownRun, ...] = ()
    unread: tuple[str, ...] = ("pve02",)


def two_left_without_quorum(world: Cluster) -> None:
    world.kill("pve03")


def all_off(world: Cluster) -> None:
    for name in world.nodes:
        world.kill(name)


def frozen(world: Cluster) -> None:
    for name in ("pve01", "pve03"):
        world[name].corosync = "frozen"


def local_mode(world: Cluster) -> None:
    world["pve01"].overrides["members"] = (0, '{\n"nodename": "pve01",\n"version": 3\n}\n', "")


def recovered(world: Cluster) -> None:
    """HA has started it on pve03, and the scheduler there has turned its job round."""
    world.job("104-0", "pve02", on="pve03", synced=None, tried=60, fails=1, error="no route to host")


def moved_by_hand(world: Cluster) -> None:
    """The job still leads to the copy that the guest runs from now."""
    world.job("104-0", "pve03", on="pve03", source="pve02", synced=None)


def owner_unread(world: Cluster) -> None:
    world["pve03"].unreachable = UnreachableReason.TIMEOUT


DANGERS = {
    "its run removed it": Danger("REM-W-0006:pve02", unlisted, (run("cluster.remove", **REMOVED),)),
    "removed by hand": Danger("REM-W-0006:pve02", lambda world: (unlisted(world), world.left.append("pve02"))),
    "removed, and one that missed it still lists it": Danger(
        "REM-W-0006:pve02", two_left_without_quorum, (run("cluster.remove", **REMOVED),)
    ),
    "not known": Danger("CFG-W-0006:pve02", unlisted),
    "fewer votes expected now": Danger("QUO-W-0003:pve02", lambda world: setattr(world, "expected", 2)),
    "pmxcfs in local mode": Danger("QUO-W-0003:pve02", local_mode),
    "votes expected since": Danger("QUO-W-0003:pve02", runs=(run("cluster.expected"),)),
    "votes expected, and given up": Danger("QUO-W-0003:pve02", runs=(run("cluster.expected", RunState.CLEANED),)),
    "failed over by forced quorum": Danger("QUO-W-0003:pve02", runs=(run("guest.failover", **FORCED),)),
    "another one removed by forced quorum": Danger(
        "QUO-W-0003:pve02", runs=(run("cluster.remove", **{'"votes": 0': '"votes": 2'}),)
    ),
    "nobody answers": Danger("QUO-W-0003:pve02", all_off),
    "nobody says how many votes are expected": Danger("QUO-W-0003:pve02", frozen),
    "nobody's journals were read": Danger("QUO-W-0003:pve02", unread=("pve01", "pve02", "pve03")),
    "being failed over": Danger("RUN-W-0001:20261118-120001-0001", runs=(run("guest.failover", None),)),
    "being removed": Danger(
        "RUN-W-0001:20261118-120001-0001", runs=(run("cluster.remove", None, at=BEFORE, **REMOVED),)
    ),
    "votes being lowered": Danger(
        "RUN-W-0001:20261118-120001-0001", runs=(run("cluster.expected", RunState.STOPPED, at=BEFORE),)
    ),
    "recovered by HA": Danger("FOV-W-0020:104", recovered),
    "moved by hand": Danger("FOV-W-0020:104", moved_by_hand),
    "who would replicate to it is not read": Danger("FOV-W-0024:pve03", owner_unread),
}


@pytest.mark.parametrize("danger", DANGERS.values(), ids=DANGERS)
def test_each_danger_is_told_and_nothing_else(danger: Danger) -> None:
    world = well()
    assert said(world) == []

    danger.spoil(world)

    assert said(world, *danger.runs, unread=danger.unread) == [danger.finding]


HARMLESS = {
    "quorum was forced before it was last heard": (run("cluster.expected", at=BEFORE),),
    "everybody was back since": (run("cluster.expected-restore", number=2), run("cluster.expected")),
    "that was taken back": (run("cluster.expected", RunState.UNDONE),),
    "its guests were moved by a majority": (run("guest.failover"),),
    "it was removed, and has joined again": (
        run("cluster.join", number=2, pve03="pve02"),
        run("cluster.remove", **REMOVED),
    ),
    "another one was removed": (run("cluster.remove"),),
    "another one is being failed over": (run("guest.failover", None, pve02="pve03"),),
}


@pytest.mark.parametrize("runs", HARMLESS.values(), ids=HARMLESS)
def test_what_is_no_danger_keeps_no_node_off(runs: tuple[KnownRun, ...]) -> None:
    assert said(well(), *runs) == []


def test_a_node_that_has_nothing_of_the_cluster_any_more_may_come_back() -> None:
    world = well()
    unlisted(world)
    assert said(world, run("cluster.reset", number=2, pve03="pve02"), run("cluster.remove", **REMOVED)) == []


def test_a_member_brings_nothing_that_the_others_do_not_know() -> None:
    """Before a cycle: it is not away yet."""
    world = Cluster(3)
    world.kill("pve03")
    world.expected = 2
    assert said(world, run("cluster.expected")) == []


def test_a_job_that_is_off_overwrites_nothing() -> None:
    world = well()
    world.job("104-0", "pve02", on="pve03", synced=None, disable=True)
    assert said(world) == []


def test_where_the_whole_site_is_off_the_first_node_can_be_answered_for() -> None:
    world = well()
    all_off(world)
    (found,) = power_on_findings(world.facts(*READS), ENTRY, KnownRuns((), (), (), ()))
    assert found.fix.endswith("--accept QUO-W-0003:pve02='the whole site was off'")


def test_the_guests_that_would_start_twice_are_named() -> None:
    known = KnownRuns((run("guest.failover", **FORCED),), (), (), ())
    (found,) = power_on_findings(well().facts(*READS), ENTRY, known)
    assert "100, 101" in found.evidence[-1]


def test_the_last_word_of_a_node_is_its_agents() -> None:
    facts = well().facts(*READS)
    assert last_lrm_update(facts, "pve02") == int(NOW - HOUR)
    assert last_lrm_update(facts, "pve09") is None
