"""Links added, removed and given other addresses in memory: killed, resumed, taken back, and cut on the way."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from parsers import corosync_conf
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.corosync.change_links import AddLink
from pvefleet.corosync.link_edit import link_addresses, link_numbers
from pvefleet.engine import planning, runs
from tests.support import branches
from tests.support.conf_stage import ConfStage
from tests.support.scenarios.corosync_change_links import CHANGES, NEW, Change, asked, staged
from tests.support.stage import Process
from tests.support.takeover import take_up

RUN = "20261121-032104-0001"


@pytest.fixture(params=CHANGES)
def change(request: pytest.FixtureRequest) -> Change:
    return CHANGES[request.param]


def planned(process: Process, change: Change) -> planning.Planned:
    return planning.plan(change.procedure, process.site().observe(change.procedure.reads), ())


def start(process: Process, change: Change) -> RunReport:
    plan = planned(process, change)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def nets(stage: ConfStage) -> dict[int, str]:
    """Link to the net of its addresses, as the file has it and as corosync runs it: both are the same."""
    conf = corosync_conf.read(stage.record.read_text())
    found = {link: link_addresses(conf, link) for link in link_numbers(conf)}
    assert stage.world.running_links() == found
    return {link: addresses["pve01"].rpartition(".")[0] for link, addresses in found.items()}


def one_version(stage: ConfStage) -> int:
    files = [stage.record, *(stage.own(name) for name in stage.world.nodes)]
    held = {corosync_conf.read(path.read_text()).config_version for path in files}
    (version,) = held | {node.config_version for node in stage.world.nodes.values()}
    return version


@pytest.mark.slow
def test_it_is_made_everywhere_and_nothing_is_left_behind(change: Change, tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", change)

    report = start(stage.process("one"), change)

    assert report.state is RunState.DONE, report.steps
    assert nets(stage) == change.after
    assert one_version(stage) == change.version
    assert stage.left_behind() == []


@pytest.mark.slow
def test_nobody_is_without_a_link_at_any_time(change: Change, tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", change)
    fewest: list[int] = []

    def count(_moment: int) -> None:
        fewest.append(len(stage.world.running_links()))

    start(stage.process("one", at_moment=count), change)

    assert min(fewest) >= 1


def sweep(change: Change, folder: Path, check: Callable[[ConfStage, int], None]) -> None:
    """Kill the change at the moments of an undisturbed one, and let *check* go on from there."""
    branches.sweep(folder, partial(staged, change=change), partial(start, change=change), check)


def resumed(change: Change) -> Callable[[ConfStage, int], None]:
    def check(stage: ConfStage, moment: int) -> None:
        report = take_up(stage.process("two"), type(change.procedure))
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert nets(stage) == change.after, moment
            assert one_version(stage) == change.version, moment
            assert stage.left_behind() == [], moment

    return check


def undone(change: Change) -> Callable[[ConfStage, int], None]:
    def check(stage: ConfStage, moment: int) -> None:
        report = take_up(stage.process("two"), type(change.procedure), runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, (moment, report.steps)
            assert nets(stage) == change.before, moment
            one_version(stage)
            assert stage.left_behind() == [], moment

    return check


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_elsewhere_it_ends_as_if_undisturbed(change: Change, tmp_path: Path) -> None:
    sweep(change, tmp_path, resumed(change))


@pytest.mark.sweep
def test_killed_at_any_moment_and_undone_elsewhere_it_is_as_it_was(change: Change, tmp_path: Path) -> None:
    sweep(change, tmp_path, undone(change))


@pytest.mark.slow
def test_the_addresses_of_hosts_toml_serve_whoever_is_in_the_cluster(tmp_path: Path) -> None:
    """It also has those of nodes that are still to join; what was typed comes first."""
    typed = {"pve01": NEW["pve01"]}
    usual = NEW | {"pve01": "10.79.0.101", "pve09": "10.79.0.9"}
    change = replace(CHANGES["add"], procedure=AddLink(link=1, asked=asked(), addresses=typed, usual=usual))
    stage = staged(tmp_path / "stage", change)

    assert start(stage.process("one"), change).state is RunState.DONE
    assert link_addresses(corosync_conf.read(stage.record.read_text()), 1) == NEW


@pytest.mark.slow
def test_a_link_that_does_not_connect_is_seen_and_everything_stops(tmp_path: Path) -> None:
    """The addresses are there, but nothing goes through: the run says so, and the fallback stays set."""
    change = CHANGES["add"]
    stage = staged(tmp_path / "stage", change)
    stage.world.cut.add(("pve03", 1))

    report = start(stage.process("one"), change)

    assert report.state is RunState.STUCK
    assert report.exit_code == 21
    (write,) = [step for step in report.steps if step.id.startswith("write/")]
    assert "link 1" in write.why
    assert stage.left_behind() != []


@pytest.mark.slow
def test_between_two_reloads_a_link_that_is_down_for_a_moment_stops_nothing(tmp_path: Path) -> None:
    """Only one link is left then, and a busy node may lose it for a second: half-way is no place to stop."""
    change = CHANGES["change"]
    stage = staged(tmp_path / "stage", change)
    process = stage.process("one")
    down: list[int] = []

    def blink(moment: int) -> None:
        if not down and any(event.step.startswith("cancel/") and event.phase == "done" for event in process.events):
            down.append(moment)
            stage.world.cut.add(("pve03", 0))
            stage.later(1.0, lambda: stage.world.cut.discard(("pve03", 0)))

    process.at_moment = blink
    report = start(process, change)

    assert down
    assert report.state is RunState.DONE, report.steps
    assert nets(stage) == change.after
    assert stage.left_behind() == []
