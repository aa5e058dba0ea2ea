"""Tests for adding, removing and readdressing corosync links on an in-memory cluster.

The tests also kill, resume and undo these changes, and cut a link while they run.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from parsers import corosync_conf
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.corosync.change_links import AddLink
from pvefleet.features.corosync.link_edit import link_addresses, link_numbers
from tests.support import kill_sweep
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.interrupted_runs import resume_open_run
from tests.support.plans import facts_for
from tests.support.scenarios.corosync_change_links import (
    CHANGES,
    NEW_ADDRESSES,
    LinkChangeCase,
    make_link_change_stage,
    successful_address_probe,
)
from tests.support.scenarios.corosync_set_totem import config_versions

RUN = "20261121-032104-0001"


@pytest.fixture(params=CHANGES)
def change(request: pytest.FixtureRequest) -> LinkChangeCase:
    return CHANGES[request.param]


def plan_change(process: Process, change: LinkChangeCase) -> planning.Planned:
    return planning.plan(change.procedure, facts_for(change.procedure, process.run_context()), ())


def start(process: Process, change: LinkChangeCase) -> RunReport:
    plan = plan_change(process, change)
    assert plan.report.refusals == ()
    return runs.start(plan, process.run_context(), RUN)


def link_networks(stage: Stage) -> dict[int, str]:
    """Return the network of each link, and assert that corosync.conf and the running corosync agree."""
    conf = corosync_conf.read(stage.world.shared_conf("pve01"))
    found = {link: link_addresses(conf, link) for link in link_numbers(conf)}
    assert stage.world.running_links() == found
    return {link: addresses["pve01"].rpartition(".")[0] for link, addresses in found.items()}


def assert_single_config_version(stage: Stage) -> int:
    (version,) = config_versions(stage)
    return version


@pytest.mark.slow
def test_link_change_is_applied_on_all_nodes_and_leaves_no_temporary_files(
    change: LinkChangeCase, tmp_path: Path
) -> None:
    stage = make_link_change_stage(tmp_path / "stage", change)

    report = start(stage.process("one"), change)

    assert report.state is RunState.DONE, report.steps
    assert link_networks(stage) == change.after
    assert assert_single_config_version(stage) == change.version
    assert stage.leftover_files() == []


@pytest.mark.slow
def test_link_change_keeps_at_least_one_corosync_link_running_at_all_times(
    change: LinkChangeCase, tmp_path: Path
) -> None:
    stage = make_link_change_stage(tmp_path / "stage", change)
    link_counts: list[int] = []

    def count(_moment: int) -> None:
        link_counts.append(len(stage.world.running_links()))

    start(stage.process("one", on_kill_point=count), change)

    assert min(link_counts) >= 1


def sweep(change: LinkChangeCase, directory: Path, check: Callable[[Stage, int], None]) -> None:
    """Kill the change at each kill point of an uninterrupted run, and call *check* on the resulting cluster."""
    kill_sweep.sweep(directory, partial(make_link_change_stage, change=change), partial(start, change=change), check)


def make_resume_check(change: LinkChangeCase) -> Callable[[Stage, int], None]:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(change.procedure))
        if report is not None:
            assert report.state is RunState.DONE, (kill_point, report.steps)
            assert link_networks(stage) == change.after, kill_point
            assert assert_single_config_version(stage) == change.version, kill_point
            assert stage.leftover_files() == [], kill_point

    return check


def make_undo_check(change: LinkChangeCase) -> Callable[[Stage, int], None]:
    def check(stage: Stage, kill_point: int) -> None:
        report = resume_open_run(stage.process("two"), type(change.procedure), runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, (kill_point, report.steps)
            assert link_networks(stage) == change.before, kill_point
            assert_single_config_version(stage)
            assert stage.leftover_files() == [], kill_point

    return check


@pytest.mark.sweep
def test_link_change_killed_at_any_point_completes_when_another_process_resumes_it(
    change: LinkChangeCase, tmp_path: Path
) -> None:
    sweep(change, tmp_path, make_resume_check(change))


@pytest.mark.sweep
def test_link_change_killed_at_any_point_is_reverted_when_another_process_undoes_it(
    change: LinkChangeCase, tmp_path: Path
) -> None:
    sweep(change, tmp_path, make_undo_check(change))


@pytest.mark.slow
def test_add_link_takes_missing_addresses_from_hosts_toml_for_cluster_members_only(tmp_path: Path) -> None:
    """hosts.toml also has addresses of nodes that have not joined yet. Command-line addresses take precedence."""
    command_line_addresses = {"pve01": NEW_ADDRESSES["pve01"]}
    inventory_addresses = NEW_ADDRESSES | {"pve01": "10.79.0.101", "pve09": "10.79.0.9"}
    change = replace(
        CHANGES["add"],
        procedure=AddLink(
            link=1, asked=successful_address_probe(), addresses=command_line_addresses, usual=inventory_addresses
        ),
    )
    stage = make_link_change_stage(tmp_path / "stage", change)

    assert start(stage.process("one"), change).state is RunState.DONE
    assert link_addresses(corosync_conf.read(stage.world.shared_conf("pve01")), 1) == NEW_ADDRESSES


@pytest.mark.slow
def test_add_link_needs_manual_intervention_if_the_new_link_does_not_connect(tmp_path: Path) -> None:
    """The addresses exist, but no packet passes. The run reports the link, and the rollback timer stays armed."""
    change = CHANGES["add"]
    stage = make_link_change_stage(tmp_path / "stage", change)
    stage.world.cut.add(("pve03", 1))

    report = start(stage.process("one"), change)

    assert report.state is RunState.STUCK
    assert report.exit_code == 21
    (write,) = [step for step in report.steps if step.id.startswith("write/")]
    assert "link 1" in write.why
    assert stage.leftover_files() != []


@pytest.mark.slow
def test_change_link_tolerates_a_brief_link_outage_between_its_two_reloads(tmp_path: Path) -> None:
    """Only one link is left at that point, and a busy node may lose it for a second. The run must not stop halfway."""
    change = CHANGES["change"]
    stage = make_link_change_stage(tmp_path / "stage", change)
    process = stage.process("one")
    down: list[int] = []

    def cut_link_briefly(moment: int) -> None:
        if not down and any(event.step.startswith("cancel/") and event.phase == "done" for event in process.events):
            down.append(moment)
            stage.world.cut.add(("pve03", 0))
            stage.call_later(1.0, lambda: stage.world.cut.discard(("pve03", 0)))

    process.on_kill_point = cut_link_briefly
    report = start(process, change)

    assert down
    assert report.state is RunState.DONE, report.steps
    assert link_networks(stage) == change.after
    assert stage.leftover_files() == []
