"""A site that goes off and comes back, from the command line's side: who is waited for, and which run is over."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions, run_change, run_context_for
from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.cluster_power import cluster_command
from pvefleet.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint, PasswordSource
from pvefleet.engine import journal_copies
from pvefleet.engine.journal import run_state
from pvefleet.fleet.fleet import Fleet
from tests.support.ha_world import HaState
from tests.support.scenarios.drain import running
from tests.support.scenarios.drain_shutdown_cluster import HOME
from tests.support.site_stage import SiteStage, site
from tests.support.stage import Killed
from tests.support.staged_fleet import fleet_on

YES = ChangeOptions(yes=True)


@pytest.fixture
def stage(tmp_path: Path) -> SiteStage:
    return site(tmp_path / "stage")


def off(stage: SiteStage, folder: Path) -> None:
    fleet = fleet_on(stage, folder)
    report = run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), replace(YES, confirm="lab"))
    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE


@pytest.mark.slow
def test_another_machine_waits_for_the_nodes_and_starts_what_ran(
    stage: SiteStage, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    off(stage, tmp_path / "one")
    stage.later(300, stage.switch_on)

    report = cluster_command.start(fleet_on(stage, tmp_path / "two"), "10", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert running(stage) == HOME
    said = "power on pve01, pve02, pve03 now; waiting up to 10m for pve01, pve02, pve03"
    assert said in capsys.readouterr().err


_IPMITOOL = """\
#!/bin/sh
here=${0%/*}
for word; do :; done
case $word in
status) echo "Chassis Power is $(cat "$here/power" 2>/dev/null || echo off)" ;;
*) echo "$word" >"$here/power" ;;
esac
"""


def with_bmc(fleet: Fleet, folder: Path, name: str) -> Fleet:
    """Give a node a BMC that is a program on this machine."""
    (folder / "ipmitool").write_text(_IPMITOOL)
    (folder / "ipmitool").chmod(0o755)
    variables = {**fleet.environment.variables, "SECRET": "hunter2", "PATH": f"{folder}:/usr/bin:/bin"}
    object.__setattr__(fleet.environment, "variables", variables)
    bmc = BmcEntry("ipmitool", Endpoint("127.0.0.1", 623), "fleet", PasswordSource("env", ("SECRET",)))
    entries = tuple(replace(one, bmc=bmc) if one.name == name else one for one in fleet.entries)
    return replace(fleet, entries=entries, targets=entries)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["one", "two"])
def test_who_has_a_bmc_is_switched_on_where_the_shutdown_is_known(
    stage: SiteStage, tmp_path: Path, where: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Another machine cannot know, while all is dark, that quorum was never set by hand since."""
    off(stage, tmp_path / "one")
    fleet = with_bmc(fleet_on(stage, tmp_path / where), tmp_path, "pve02")
    stage.later(300, stage.switch_on)

    report = cluster_command.start(fleet, "10", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert (tmp_path / "power").exists() is (where == "one")
    by_hand = "pve01, pve03" if where == "one" else "pve01, pve02, pve03"
    assert f"power on {by_hand} now; " in capsys.readouterr().err


@pytest.mark.slow
def test_the_last_node_knows_that_the_run_is_over(stage: SiteStage, tmp_path: Path) -> None:
    off(stage, tmp_path / "one")
    stage.switch_on()

    known = journal_copies.read_runs(run_context_for(fleet_on(stage, tmp_path / "two")))

    assert [run_state(one.entries) for one in known.runs] == [RunState.DONE]
    assert not known.leases
    assert not list((stage.root / "locks").iterdir()), "without quorum nobody could have taken the lock away"


@pytest.mark.slow
def test_who_does_not_come_is_given_up_after_the_time(stage: SiteStage, tmp_path: Path) -> None:
    off(stage, tmp_path / "one")
    stage.later(60, lambda: stage.switch_on("pve01", "pve02"))
    began = stage.now

    with pytest.raises(Refused, match="timed out waiting for pve03") as refused:
        cluster_command.start(fleet_on(stage, tmp_path / "one"), "5", YES)

    assert "--accept SIT-W-0001:pve03=" in refused.value.hint
    assert stage.now - began < 400


@pytest.mark.slow
def test_a_plan_switches_nothing_on_and_waits_for_nobody(stage: SiteStage, tmp_path: Path) -> None:
    off(stage, tmp_path / "one")
    began = stage.now

    with pytest.raises(Refused, match="cannot reach pve01, pve02, pve03"):
        cluster_command.start(fleet_on(stage, tmp_path / "one"), "30", ChangeOptions(plan=True))
    assert stage.now - began < 60

    stage.switch_on()
    planned = cluster_command.start(fleet_on(stage, tmp_path / "one"), "30", ChangeOptions(plan=True))
    assert isinstance(planned, PlanReport)
    assert planned.refusals == ()


@pytest.mark.slow
def test_a_shutdown_whose_end_nobody_saw_is_brought_to_it(stage: SiteStage, tmp_path: Path) -> None:
    """Somebody pulled the last plug by hand: that node still has the lease."""
    fleet = fleet_on(stage, tmp_path / "one")
    goes_down = stage.goes_down

    def pulled(node: str, *, again: bool) -> None:
        goes_down(node, again=again)
        if stage.is_dark:
            raise Killed

    stage.goes_down = pulled  # type: ignore[method-assign]
    with pytest.raises(Killed):
        run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), replace(YES, confirm="lab"))
    for journal in stage.root.glob("nodes/*/pvefleet/runs/*/journal"):
        lines = journal.read_text().splitlines(keepends=True)
        journal.write_text("".join(one for one in lines if '"phase":"done","why":"the last' not in one))
    run = next((stage.root / "nodes/pve03/pvefleet/runs").iterdir()).name
    (stage.root / "nodes/pve03/pvefleet/lease").write_text(f"{run}\t1\tsomebody\n")
    stage.goes_down = goes_down  # type: ignore[method-assign]
    stage.switch_on()

    report = cluster_command.start(fleet_on(stage, tmp_path / "two"), "5", YES)

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert running(stage) == HOME
    assert not journal_copies.read_runs(run_context_for(fleet_on(stage, tmp_path / "three"))).leases


def test_both_are_about_the_whole_cluster(stage: SiteStage, tmp_path: Path) -> None:
    fleet = fleet_on(stage, tmp_path)
    one = replace(fleet, targets=fleet.entries[:1], named=True)

    with pytest.raises(UsageError, match=r"cluster\.shutdown applies to the whole cluster"):
        cluster_command.shutdown(one, stop_rest=False)
    with pytest.raises(UsageError, match=r"cluster\.start applies to the whole cluster"):
        cluster_command.start(one, "5", YES)
    with pytest.raises(UsageError, match="--wait requires a whole number of minutes, not 'soon'"):
        cluster_command.start(fleet, "soon", YES)


def test_the_machine_it_runs_on_is_known(stage: SiteStage, tmp_path: Path) -> None:
    fleet = fleet_on(stage, tmp_path)

    found = cluster_command.shutdown(fleet, stop_rest=True)

    assert found == ShutdownCluster(
        ("pve01", "pve02", "pve03"), stop_rest=True, here=fleet.environment.hostname(), key=found.key
    )


@pytest.mark.slow
def test_a_node_that_was_dead_before_is_left_out_and_not_waited_for(stage: SiteStage, tmp_path: Path) -> None:
    stage.cluster.ha = HaState(agents=stage.cluster.ha.agents)
    stage.cluster.armed.clear()
    stage.world.kill("pve03")
    fleet = fleet_on(stage, tmp_path / "one")
    accepted = replace(YES, confirm="lab", accept=("SIT-W-0001:pve03=its power supply is dead",))

    report = run_change(fleet, cluster_command.shutdown(fleet, stop_rest=False), accepted)

    assert isinstance(report, RunReport)
    assert (report.state, stage.is_dark) == (RunState.DONE, True)

    stage.switch_on("pve01", "pve02")
    began = stage.now
    with pytest.raises(Refused, match="SIT-W-0001"):
        cluster_command.start(fleet_on(stage, tmp_path / "two"), "30", YES)
    assert stage.now - began < 60
