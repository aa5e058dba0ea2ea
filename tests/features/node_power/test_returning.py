"""Tests the findings that block powering on a node. Each case adds one problem to a cluster where it is safe."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.engine.acceptance import assess_risks
from pvefleet.engine.journal import Entry, read_entries, read_header
from pvefleet.engine.journal_copies import KnownRun, KnownRuns, append_entries, read_runs, write_header
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.node_power.power_on_checks import READS, last_lrm_update, power_on_findings
from tests.released.journals import InterruptedRun
from tests.support.fixes import fix_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import World, make_storage_world

ENTRY = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22))
RELEASED = Path(__file__).parents[2] / "fixtures/released/3c29f6f/runs"
BEFORE, SINCE = "2026-11-18T03:00:00Z", "2026-11-18T12:00:00Z"
"""Times before and after the last LRM status update of pve02. The time in the cluster model is 11:30."""


def safe_cluster() -> World:
    """Return a cluster in which pve02 was shut down an hour ago.

    Its guest 100 was moved to pve03 before that, and has a replication job back to pve02.
    """
    world = make_storage_world(3)
    world.kill("pve02")
    world.ha.lrm_ages["pve02"] = HOUR
    world.job("100-0", "pve02", on="pve03", synced=HOUR)
    return world


def recorded_run(
    procedure: str, state: RunState | None = RunState.DONE, *, at: str = SINCE, number: int = 1, **replacements: str
) -> KnownRun:
    """Return a recorded run that ended in *state*, with *replacements* applied to its options, premise and journal."""
    left = InterruptedRun.read(RELEASED / f"{procedure}.json")
    journal = next(text for files in left.nodes.values() for name, text in files.items() if name.endswith("/journal"))
    header = read_header(left.header)
    options, premise = header.options, header.premise
    for before, after in replacements.items():
        options, premise, journal = (text.replace(before, after) for text in (options, premise, journal))
    name = f"20261118-12000{number}-0001"
    header = replace(header, id=name, started=at, options=options, premise=premise)
    end = (Entry(1, 99, at, "", str(state)),) if state else ()
    return KnownRun(header, (*read_entries(journal), *end))


def finding_keys(world: World, *runs: KnownRun, unread: tuple[str, ...] = ("pve02",)) -> list[str]:
    known = KnownRuns(tuple(runs), (), tuple((name, "no answer") for name in unread), ())
    findings = list(power_on_findings(world.facts(*READS), ENTRY, known))
    assert [fix_problem(finding) for finding in findings] == [""] * len(findings)
    return [f"{finding.code}:{finding.subject}" for finding in findings]


FORCED = {'"forced": false': '"forced": true'}
REMOVED = {"pve04": "pve02"}


def remove_from_node_list(world: World) -> None:
    world.standalone_nodes.add("pve02")


@dataclass(frozen=True)
class Danger:
    """One problem, and the finding that it causes."""

    finding: str
    apply: Callable[[World], object] = lambda _world: None
    runs: tuple[KnownRun, ...] = ()
    unread: tuple[str, ...] = ("pve02",)


def two_left_without_quorum(world: World) -> None:
    world.kill("pve03")


def all_off(world: World) -> None:
    for name in world.nodes:
        world.kill(name)


def frozen(world: World) -> None:
    for name in ("pve01", "pve03"):
        world[name].corosync = "frozen"


def local_mode(world: World) -> None:
    world["pve01"].overrides["members"] = (0, '{\n"nodename": "pve01",\n"version": 3\n}\n', "")


def recovered(world: World) -> None:
    """Add a guest that HA has recovered on pve03, where the scheduler has reversed its replication job."""
    world.job("104-0", "pve02", on="pve03", synced=None, tried=60, fails=1, error="no route to host")


def moved_by_hand(world: World) -> None:
    """Add a manually moved guest whose replication job still targets the node on which the guest now runs."""
    world.job("104-0", "pve03", on="pve03", source="pve02", synced=None)


def owner_unread(world: World) -> None:
    world["pve03"].unreachable = UnreachableReason.TIMEOUT


DANGERS = {
    "its run removed it": Danger(
        "REM-W-0006:pve02", remove_from_node_list, (recorded_run("cluster.remove", **REMOVED),)
    ),
    "removed by hand": Danger(
        "REM-W-0006:pve02", lambda world: (remove_from_node_list(world), world.removed_nodes.append("pve02"))
    ),
    "removed, and one that missed it still lists it": Danger(
        "REM-W-0006:pve02", two_left_without_quorum, (recorded_run("cluster.remove", **REMOVED),)
    ),
    "not known": Danger("CFG-W-0006:pve02", remove_from_node_list),
    "fewer votes expected now": Danger("QUO-W-0003:pve02", lambda world: setattr(world, "expected", 2)),
    "pmxcfs in local mode": Danger("QUO-W-0003:pve02", local_mode),
    "votes expected since": Danger("QUO-W-0003:pve02", runs=(recorded_run("cluster.expected"),)),
    "votes expected, and given up": Danger(
        "QUO-W-0003:pve02", runs=(recorded_run("cluster.expected", RunState.CLEANED),)
    ),
    "failed over by forced quorum": Danger("QUO-W-0003:pve02", runs=(recorded_run("guest.failover", **FORCED),)),
    "another one removed by forced quorum": Danger(
        "QUO-W-0003:pve02", runs=(recorded_run("cluster.remove", **{'"votes": 0': '"votes": 2'}),)
    ),
    "nobody answers": Danger("QUO-W-0003:pve02", all_off),
    "nobody says how many votes are expected": Danger("QUO-W-0003:pve02", frozen),
    "nobody's journals were read": Danger("QUO-W-0003:pve02", unread=("pve01", "pve02", "pve03")),
    "being failed over": Danger("RUN-W-0001:20261118-120001-0001", runs=(recorded_run("guest.failover", None),)),
    "being removed": Danger(
        "RUN-W-0001:20261118-120001-0001", runs=(recorded_run("cluster.remove", None, at=BEFORE, **REMOVED),)
    ),
    "votes being lowered": Danger(
        "RUN-W-0001:20261118-120001-0001", runs=(recorded_run("cluster.expected", RunState.STOPPED, at=BEFORE),)
    ),
    "a failover lacks a field": Danger("OUT-W-0002:pve02", runs=(recorded_run("guest.failover", forced="other"),)),
    "a removal has a field of another type": Danger(
        "OUT-W-0002:pve02", runs=(recorded_run("cluster.remove", **{'"votes": 0': '"votes": null'}),)
    ),
    "a premise is not JSON": Danger("OUT-W-0002:pve02", runs=(recorded_run("cluster.expected", **{'"absent"': ""}),)),
    "recovered by HA": Danger("FOV-W-0020:104", recovered),
    "moved by hand": Danger("FOV-W-0020:104", moved_by_hand),
    "who would replicate to it is not read": Danger("FOV-W-0024:pve03", owner_unread),
}


@pytest.mark.parametrize("danger", DANGERS.values(), ids=DANGERS)
def test_each_power_on_danger_produces_exactly_its_own_finding(danger: Danger) -> None:
    world = safe_cluster()
    assert finding_keys(world) == []

    danger.apply(world)

    assert finding_keys(world, *danger.runs, unread=danger.unread) == [danger.finding]


HARMLESS = {
    "quorum was forced before it was last heard": (recorded_run("cluster.expected", at=BEFORE),),
    "everybody was back since": (recorded_run("cluster.expected-restore", number=2), recorded_run("cluster.expected")),
    "that was taken back": (recorded_run("cluster.expected", RunState.UNDONE),),
    "its guests were moved by a majority": (recorded_run("guest.failover"),),
    "it was removed, and has joined again": (
        recorded_run("cluster.join", number=2, pve03="pve02"),
        recorded_run("cluster.remove", **REMOVED),
    ),
    "a newer version has added a field": (recorded_run("guest.failover", **{'"forced"': '"new": 1, "forced"'}),),
    "another one was removed": (recorded_run("cluster.remove"),),
    "another one is being failed over": (recorded_run("guest.failover", None, pve02="pve03"),),
}


@pytest.mark.parametrize("runs", HARMLESS.values(), ids=HARMLESS)
def test_harmless_runs_in_the_journals_do_not_block_a_power_on(runs: tuple[KnownRun, ...]) -> None:
    assert finding_keys(safe_cluster(), *runs) == []


def test_an_open_run_that_cannot_be_decoded_blocks_the_power_on_of_any_node() -> None:
    run = recorded_run("guest.failover", None, pve02="pve03", lost="other")

    assert finding_keys(safe_cluster(), run) == [f"RUN-W-0001:{run.header.id}", "OUT-W-0002:pve02"]


@pytest.mark.parametrize(
    ("procedure", "file", "damaged_copies", "expected"),
    [
        ("cluster.remove", "header", 2, ["OUT-W-0002"]),
        ("cluster.remove", "journal", 2, ["OUT-W-0002"]),
        ("cluster.remove", "header", 1, []),
        ("cluster.remove", "journal", 1, []),
        ("snapshot.create", "journal", 2, []),
    ],
)
def test_a_relevant_run_without_a_parsable_copy_blocks_a_power_on(
    tmp_path: Path, procedure: str, file: str, damaged_copies: int, expected: list[str]
) -> None:
    stage, run = Stage(tmp_path, safe_cluster()), recorded_run(procedure)
    facts = stage.world.facts(*READS)
    directories = [stage.root / "nodes" / node / "pvefleet/runs" for node in ("pve01", "pve03")]
    for directory in directories:
        write_header(directory, replace(run.header, fingerprint=facts.fingerprint))
        append_entries(directory, run.header.id, run.entries)
    for directory in directories[:damaged_copies]:
        (directory / run.header.id / file).write_text('{"format": 99}\n')

    findings = list(power_on_findings(facts, ENTRY, read_runs(stage.process("operator").run_context())))

    assert [finding.code for finding in assess_risks(findings, ()).blocking] == expected


def test_a_removed_node_may_be_powered_on_after_its_cluster_state_was_reset() -> None:
    world = safe_cluster()
    remove_from_node_list(world)
    assert (
        finding_keys(
            world, recorded_run("cluster.reset", number=2, pve03="pve02"), recorded_run("cluster.remove", **REMOVED)
        )
        == []
    )


def test_lowered_expected_votes_do_not_block_the_power_cycle_of_a_current_member() -> None:
    """This is the situation before a power cycle, when the node is still online."""
    world = make_storage_world(3)
    world.kill("pve03")
    world.expected = 2
    assert finding_keys(world, recorded_run("cluster.expected")) == []


def test_a_disabled_replication_job_does_not_block_powering_on_its_target() -> None:
    world = safe_cluster()
    world.job("104-0", "pve02", on="pve03", synced=None, disable=True)
    assert finding_keys(world) == []


def test_power_on_suggests_an_accept_for_the_first_node_when_all_nodes_are_off() -> None:
    world = safe_cluster()
    all_off(world)
    (finding,) = power_on_findings(world.facts(*READS), ENTRY, KnownRuns((), (), (), ()))
    assert finding.fix.endswith("--accept QUO-W-0003:pve02='the whole site was off'")


def test_power_on_after_a_forced_failover_names_the_guests_that_could_start_twice() -> None:
    known = KnownRuns((recorded_run("guest.failover", **FORCED),), (), (), ())
    (finding,) = power_on_findings(safe_cluster().facts(*READS), ENTRY, known)
    assert "100, 101" in finding.evidence[-1]


def test_last_lrm_update_returns_the_status_timestamp_or_none_for_an_unknown_node() -> None:
    facts = safe_cluster().facts(*READS)
    assert last_lrm_update(facts, "pve02") == int(NOW - HOUR)
    assert last_lrm_update(facts, "pve09") is None
