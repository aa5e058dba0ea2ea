"""A long power failure: prod shuts down, dr takes over, and the power returns."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.core.errors import Refused
from pvefleet.core.program import PROGRAM
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.cluster_power import cluster_command
from pvefleet.features.ha.disarm import ArmHa, DisarmHa
from pvefleet.model.advice import last_line as choice
from tests.support.in_memory.stage import Stage
from tests.support.site_stage import switch_on
from tests.support.staged_fleet import fleet_for_stage
from tests.support.standby import (
    SiteWorld,
    command_report,
    problem_codes,
    run_standby_command,
    two_clusters,
    with_other_cluster,
)

pytestmark = pytest.mark.slow

YES = ChangeOptions(yes=True)


def site_problems(world: SiteWorld) -> set[str]:
    codes = problem_codes(command_report(world, "cluster.status"))
    return {code for code in codes if code.startswith(("SBY", "HLD", "SIT"))}


class PoweredOnSite:
    """prod after a shutdown. Nothing starts VM 100 at boot, and VM 101 is an HA resource."""

    def __init__(self, directory: Path, version: str = "9.2.11") -> None:
        self.standby = two_clusters()
        self.prod: SiteWorld = self.standby.other
        self.prod.edit(100, "onboot: 1", "onboot: 0")
        for node in self.prod.nodes.values():
            node.version = version
        self.stage = Stage(directory / "stage", self.prod)
        self.fleet = with_other_cluster(fleet_for_stage(self.stage, directory / "workstation"), self.prod)
        run_change(self.fleet, cluster_command.shutdown(self.fleet, stop_rest=False), replace(YES, confirm="prod"))
        switch_on(self.stage)

    def start(self, *accept: str) -> Any:
        return cluster_command.start(self.fleet, "10", replace(YES, accept=accept))

    def last_line(self) -> str:
        return choice.last_line(command_report(self.prod, "cluster.status").findings)[-1].command.removeprefix(
            f"{PROGRAM} "
        )


@pytest.mark.parametrize("version", ["9.2.11", "9.1.1"])
def test_the_advice_starts_only_the_guests_that_the_standby_has_not_taken_over(tmp_path: Path, version: str) -> None:
    site = PoweredOnSite(tmp_path, version)
    site.standby.take_over(100)
    site.standby.take_over(101)
    site.standby.hold(101, site="prod", from_backup=True)
    site.standby.set_status("running", 101)

    with pytest.raises(Refused, match="blocked by SBY-E-0006"):
        site.start()
    assert site.last_line() == "-H @prod guest.shutdown 100,101 --hold-for dr"
    assert run_standby_command(site.stage.process("operator"), site.last_line()).state is RunState.DONE
    assert site.last_line() == "cluster.start"
    assert site.start().state is RunState.DONE
    site.stage.advance_time(60)

    assert (site.prod.running, site.standby.running) == ({102}, {100, 101})
    assert site.prod.holds[101]["ha_state"] == "started"
    assert site_problems(site.prod) == set()


@pytest.mark.parametrize("version", ["9.2.11", "9.1.1"])
def test_ha_is_armed_only_after_a_guest_that_the_standby_runs_is_held(tmp_path: Path, version: str) -> None:
    site = PoweredOnSite(tmp_path, version)
    site.standby.take_over(101)

    with pytest.raises(Refused, match="blocked by SBY-E-0006"):
        run_change(site.fleet, ArmHa(), YES)
    run_standby_command(site.stage.process("operator"), site.last_line())
    assert run_change(site.fleet, ArmHa(), YES).state is RunState.DONE
    site.stage.advance_time(60)

    assert 101 not in site.prod.running


def test_ha_arm_needs_no_standby_while_all_ha_guests_are_running(tmp_path: Path) -> None:
    site = PoweredOnSite(tmp_path)
    site.start()
    run_change(site.fleet, DisarmHa(), YES)
    site.standby.lose()

    assert run_change(site.fleet, ArmHa(), YES).state is RunState.DONE


def test_an_unreachable_standby_is_a_risk_that_can_be_accepted(tmp_path: Path) -> None:
    site = PoweredOnSite(tmp_path)
    site.standby.lose()
    with pytest.raises(Refused, match="blocked by SBY-W-0014"):
        site.start()

    assert site.start("SBY-W-0014=dr is powered off").state is RunState.DONE

    assert site.prod.running == {100, 101, 102}


def test_no_finding_remains_after_the_returned_guests_are_destroyed_on_the_standby() -> None:
    standby = two_clusters()
    standby.take_over(100)
    standby.hold(100, site="prod")
    del standby.shared.confs["pve01", "qemu", 100]
    standby.update_guest_lists(100)

    assert site_problems(standby) == site_problems(standby.other) == set()
