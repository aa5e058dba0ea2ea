"""Test how the drain and reboot commands build their procedures from the target nodes and from earlier runs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.core.errors import UsageError
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.features.maintenance import command
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.undrain_node import Undrain
from tests.support.drain_stage import make_drain_stage
from tests.support.staged_fleet import fleet_for_stage


@pytest.mark.slow
def test_undrain_on_another_workstation_finds_the_guests_that_the_drain_moved(tmp_path: Path) -> None:
    stage = make_drain_stage(tmp_path / "stage")
    drained = run_change(fleet_for_stage(stage, tmp_path / "one"), Drain("pve02"), ChangeOptions(yes=True))
    assert isinstance(drained, RunReport)
    assert drained.state is RunState.DONE
    fleet = fleet_for_stage(stage, tmp_path / "two")
    targeting_pve02 = replace(fleet, targets=tuple(entry for entry in fleet.entries if entry.name == "pve02"))

    assert command.undrain(targeting_pve02) == Undrain("pve02", ((100, "pve01"), (102, "pve01")), evacuated=(103,))


def test_reboot_command_passes_on_the_target_nodes_and_the_local_host_name(tmp_path: Path) -> None:
    fleet = fleet_for_stage(make_drain_stage(tmp_path / "stage"), tmp_path)

    reboot = command.reboot(fleet, stop_rest=True, eject=False)

    assert (reboot.nodes, reboot.drain_options.stop_rest) == (("pve01", "pve02", "pve03"), True)
    assert reboot.here == fleet.environment.hostname()


def test_maintenance_command_maps_on_to_drain_and_off_to_undrain(tmp_path: Path) -> None:
    fleet = fleet_for_stage(make_drain_stage(tmp_path / "stage"), tmp_path)
    targeting_pve02 = replace(fleet, targets=tuple(entry for entry in fleet.entries if entry.name == "pve02"))

    assert command.maintenance(targeting_pve02, "on") == Drain("pve02")
    assert command.maintenance(targeting_pve02, "off") == Undrain("pve02", (), ())
    with pytest.raises(UsageError, match="on or off, not 'pause'"):
        command.maintenance(targeting_pve02, "pause")
