"""Drains and reboots from the command line's side: which nodes are meant, and what earlier runs have left."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions, run_change
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import UsageError
from pvefleet.maintenance import command
from pvefleet.maintenance.drain_node import Drain
from pvefleet.maintenance.undrain_node import Undrain
from tests.support.drain_stage import cluster
from tests.support.staged_fleet import fleet_on


@pytest.mark.slow
def test_another_machine_brings_back_what_this_one_has_drained(tmp_path: Path) -> None:
    stage = cluster(tmp_path / "stage")
    drained = run_change(fleet_on(stage, tmp_path / "one"), Drain("pve02"), ChangeOptions(yes=True))
    assert isinstance(drained, RunReport)
    assert drained.state is RunState.DONE
    fleet = fleet_on(stage, tmp_path / "two")
    there = replace(fleet, targets=tuple(one for one in fleet.entries if one.name == "pve02"))

    assert command.undrain(there) == Undrain("pve02", ((100, "pve01"), (102, "pve01")), evacuated=(103,))


def test_a_reboot_is_of_the_nodes_that_are_named_and_knows_where_it_runs(tmp_path: Path) -> None:
    fleet = fleet_on(cluster(tmp_path / "stage"), tmp_path)

    reboot = command.reboot(fleet, stop_rest=True, eject=False)

    assert (reboot.nodes, reboot.drain_options.stop_rest) == (("pve01", "pve02", "pve03"), True)
    assert reboot.here == fleet.environment.hostname()


def test_maintenance_is_a_drain_or_its_end(tmp_path: Path) -> None:
    fleet = fleet_on(cluster(tmp_path / "stage"), tmp_path)
    there = replace(fleet, targets=tuple(one for one in fleet.entries if one.name == "pve02"))

    assert command.maintenance(there, "on") == Drain("pve02")
    assert command.maintenance(there, "off") == Undrain("pve02", (), ())
    with pytest.raises(UsageError, match="on or off, not 'pause'"):
        command.maintenance(there, "pause")
