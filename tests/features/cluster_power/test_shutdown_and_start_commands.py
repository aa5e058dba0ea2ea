"""Test the ``cluster.shutdown`` and ``cluster.start`` commands: waiting for nodes, BMCs and closing the earlier run."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint, PasswordSource
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.cluster_power import cluster_command
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from tests.support.in_memory.call import Call
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.ha import HaState
from tests.support.joining import kill_if
from tests.support.scenarios.drain import running_guests
from tests.support.scenarios.drain_shutdown_cluster import SITE_PLACEMENT
from tests.support.site_stage import all_nodes_are_off, make_site_stage, switch_on
from tests.support.staged_fleet import fleet_for_stage

YES = ChangeOptions(yes=True)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_site_stage(tmp_path / "stage")


def shut_down(stage: Stage, directory: Path) -> None:
    fleet = fleet_for_stage(stage, directory)
    report = run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), replace(YES, confirm="lab"))
    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


@pytest.mark.slow
def test_cluster_start_on_another_workstation_waits_for_the_nodes_and_restarts_the_guests(
    stage: Stage, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    shut_down(stage, tmp_path / "one")
    stage.call_later(300, stage.power_on)

    report = cluster_command.start(fleet_for_stage(stage, tmp_path / "two"), "10", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT
    message = "power on pve01, pve02, pve03 now; waiting up to 10m for pve01, pve02, pve03"
    assert message in capsys.readouterr().err


_IPMITOOL = """\
#!/bin/sh
here=${0%/*}
for word; do :; done
case $word in
status) echo "Chassis Power is $(cat "$here/power" 2>/dev/null || echo off)" ;;
*) echo "$word" >"$here/power" ;;
esac
"""


def with_bmc(fleet: Fleet, directory: Path, name: str) -> Fleet:
    """Give a node a BMC that a local ``ipmitool`` script emulates."""
    (directory / "ipmitool").write_text(_IPMITOOL)
    (directory / "ipmitool").chmod(0o755)
    variables = {**fleet.environment.variables, "SECRET": "hunter2", "PATH": f"{directory}:/usr/bin:/bin"}
    object.__setattr__(fleet.environment, "variables", variables)
    bmc = BmcEntry("ipmitool", Endpoint("127.0.0.1", 623), "fleet", PasswordSource("env", ("SECRET",)))
    entries = tuple(replace(entry, bmc=bmc) if entry.name == name else entry for entry in fleet.entries)
    return replace(fleet, entries=entries, targets=entries)


@pytest.mark.slow
@pytest.mark.parametrize("workstation", ["one", "two"])
def test_cluster_start_uses_the_bmc_only_on_the_workstation_that_recorded_the_shutdown(
    stage: Stage, tmp_path: Path, workstation: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """While all nodes are off, another workstation cannot know whether quorum was forced since the shutdown."""
    shut_down(stage, tmp_path / "one")
    fleet = with_bmc(fleet_for_stage(stage, tmp_path / workstation), tmp_path, "pve02")
    stage.call_later(300, stage.power_on)

    report = cluster_command.start(fleet, "10", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert (tmp_path / "power").exists() is (workstation == "one")
    by_hand = "pve01, pve03" if workstation == "one" else "pve01, pve02, pve03"
    assert f"power on {by_hand} now; " in capsys.readouterr().err


@pytest.mark.slow
def test_last_node_of_a_cluster_shutdown_records_the_run_as_done_and_releases_the_locks(
    stage: Stage, tmp_path: Path
) -> None:
    shut_down(stage, tmp_path / "one")
    switch_on(stage)

    known = journal_copies.read_runs(run_context_for(fleet_for_stage(stage, tmp_path / "two")))

    assert [run_state(run.entries) for run in known.runs] == [RunState.DONE]
    assert not known.leases
    assert not list((stage.root / "locks").iterdir()), "the lock could not be removed later, without quorum"


@pytest.mark.slow
def test_cluster_start_times_out_waiting_for_a_node_that_stays_off(stage: Stage, tmp_path: Path) -> None:
    shut_down(stage, tmp_path / "one")
    stage.call_later(60, lambda: switch_on(stage, "pve01", "pve02"))
    began = stage.now

    with pytest.raises(Refused, match="timed out waiting for pve03") as refused:
        cluster_command.start(fleet_for_stage(stage, tmp_path / "one"), "5", YES)

    assert "--accept SIT-W-0001:pve03=" in refused.value.hint
    assert stage.now - began < 400


@pytest.mark.slow
def test_cluster_start_with_plan_does_not_wait_for_powered_off_nodes(stage: Stage, tmp_path: Path) -> None:
    shut_down(stage, tmp_path / "one")
    began = stage.now

    with pytest.raises(Refused, match="cannot reach pve01, pve02, pve03"):
        cluster_command.start(fleet_for_stage(stage, tmp_path / "one"), "30", ChangeOptions(plan=True))
    assert stage.now - began < 60

    switch_on(stage)
    planned = cluster_command.start(fleet_for_stage(stage, tmp_path / "one"), "30", ChangeOptions(plan=True))
    assert isinstance(planned, PlanReport)
    assert planned.refusals == ()


@pytest.mark.slow
def test_cluster_start_closes_a_shutdown_run_that_was_interrupted_at_the_last_power_off(
    stage: Stage, tmp_path: Path
) -> None:
    """The last node lost power before it could close the run, so it still holds the lease."""
    fleet = fleet_for_stage(stage, tmp_path / "one")

    def kill_after_the_last_node(_call: Call) -> None:
        stage.call_later(0, lambda: kill_if(all_nodes_are_off(stage)))

    hook = stage.after("^systemctl poweroff", kill_after_the_last_node)
    with pytest.raises(Killed):
        run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), replace(YES, confirm="lab"))
    for journal in stage.root.glob("nodes/*/pvefleet/runs/*/journal"):
        lines = journal.read_text().splitlines(keepends=True)
        journal.write_text("".join(line for line in lines if '"phase":"done","why":"the last' not in line))
    run = next((stage.root / "nodes/pve03/pvefleet/runs").iterdir()).name
    (stage.root / "nodes/pve03/pvefleet/lease").write_text(f"{run}\t1\tsomebody\n")
    hook.remove()
    switch_on(stage)

    report = cluster_command.start(fleet_for_stage(stage, tmp_path / "two"), "5", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert running_guests(stage) == SITE_PLACEMENT
    assert not journal_copies.read_runs(run_context_for(fleet_for_stage(stage, tmp_path / "three"))).leases


def test_cluster_shutdown_and_start_reject_a_node_selection_or_an_invalid_wait(stage: Stage, tmp_path: Path) -> None:
    fleet = fleet_for_stage(stage, tmp_path)
    single_node = replace(fleet, targets=fleet.entries[:1], named=True)

    with pytest.raises(UsageError, match=r"cluster\.shutdown applies to the whole cluster"):
        cluster_command.shutdown(single_node, stop_rest=False)
    with pytest.raises(UsageError, match=r"cluster\.start applies to the whole cluster"):
        cluster_command.start(single_node, "5", YES)
    with pytest.raises(UsageError, match="--wait requires a whole number of minutes, not 'soon'"):
        cluster_command.start(fleet, "soon", YES)


def test_cluster_shutdown_command_passes_on_all_nodes_and_the_local_host_name(stage: Stage, tmp_path: Path) -> None:
    fleet = fleet_for_stage(stage, tmp_path)

    procedure = cluster_command.shutdown(fleet, stop_rest=True)

    assert procedure == ShutdownCluster(
        ("pve01", "pve02", "pve03"), stop_rest=True, here=fleet.environment.hostname(), key=procedure.key
    )


@pytest.mark.slow
def test_node_that_was_dead_before_the_cluster_shutdown_is_not_waited_for_at_the_start(
    stage: Stage, tmp_path: Path
) -> None:
    stage.world.ha = HaState(lrm_statuses=stage.world.ha.lrm_statuses)
    stage.world.armed.clear()
    stage.world.kill("pve03")
    fleet = fleet_for_stage(stage, tmp_path / "one")
    accepted = replace(YES, confirm="lab", accept=("SIT-W-0001:pve03=its power supply is dead",))

    report = run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), accepted)

    assert isinstance(report, RunReport)
    assert (report.state, all_nodes_are_off(stage)) == (RunState.DONE, True)

    switch_on(stage, "pve01", "pve02")
    began = stage.now
    with pytest.raises(Refused, match="SIT-W-0001"):
        cluster_command.start(fleet_for_stage(stage, tmp_path / "two"), "30", YES)
    assert stage.now - began < 60
