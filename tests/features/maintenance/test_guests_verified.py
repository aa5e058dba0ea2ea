"""Drains and reboots verify their guests, and account for HA guests that do not fail back."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine.reports.runs import RunState
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from tests.support.drain_stage import make_drain_stage, make_empty_world, with_storages
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.drain import memory_config, plan, run, running_guests
from tests.support.scenarios.drain_reboot import boot_counts
from tests.support.scenarios.step_failures import failure_reasons

GIB = 2**30


def with_ha_container(directory: Path) -> Stage:
    stage = make_drain_stage(directory)
    stage.world.add("ct:102", "pve02")
    return stage


@pytest.mark.slow
@pytest.mark.parametrize(
    "procedure", [Drain("pve02"), Reboot(("pve02", "pve01")), Shutdown("pve02")], ids=lambda procedure: procedure.name
)
def test_drain_reboot_and_shutdown_fail_when_an_ha_guest_starts_on_no_other_node(
    tmp_path: Path, procedure: Any
) -> None:
    stage = with_ha_container(tmp_path)
    stage.world.obstacles["start", 102] = "no such bridge"

    report = run(stage, procedure)

    assert report.exit_code != 0
    assert "CT 102" in failure_reasons(report)
    assert "fab ha.recover 102" in failure_reasons(report)
    assert "could not be read" not in failure_reasons(report)
    assert not [line for _, line in stage.commands_run if line.startswith("systemd-run")]


@pytest.mark.slow
def test_a_rolling_reboot_stops_when_a_guest_does_not_start_after_its_return(tmp_path: Path) -> None:
    stage = with_ha_container(tmp_path)

    def boot_without_the_container(node: str) -> None:
        stage.world.obstacles["start", 102] = "no such bridge"

    stage.after_boot.append(boot_without_the_container)

    report = run(stage, Reboot(("pve02", "pve01")))

    assert boot_counts(stage) == {"pve01": 1, "pve02": 2, "pve03": 1}
    assert report.exit_code != 0
    assert "CT 102" in failure_reasons(report)


def with_large_vm(directory: Path, **options: Any) -> Stage:
    """Return a cluster with the 30 GiB HA VM 105 on pve02. pve01 runs the CRM and is rebooted last."""
    world = with_storages(make_empty_world())
    world.vm(105, "pve02", memory_config(30), status="running")
    world.add("vm:105", "pve02", **options)
    return Stage(directory, world)


@pytest.mark.parametrize("options", [{"failback": "0"}, {"group": "sticky"}], ids=["failback 0", "nofailback group"])
def test_rolling_reboot_plan_tracks_a_guest_without_failback_from_node_to_node(tmp_path: Path, options: Any) -> None:
    stage = with_large_vm(tmp_path, **options)
    if "group" in options:
        stage.world.group("sticky", "pve01,pve02,pve03", more="\tnofailback 1\n")

    planned = plan(stage, Reboot(("pve02", "pve01")))

    assert [(row.source, row.target) for row in planned.guests] == [("pve02", "pve01"), ("pve01", "pve02")]
    assert "does not return to pve02" in planned.guests[0].why
    assert "except 105" in {step.id: step.title for step in planned.steps}["service/pve02"]


def test_rolling_reboot_is_refused_if_a_guest_without_failback_would_overfill_a_node_later(tmp_path: Path) -> None:
    """VM 105 stays on pve01 and could return to pve02. HA prefers pve03, which has fewer guests and no memory."""
    stage = with_large_vm(tmp_path, failback="0")
    for vmid in (120, 121):
        stage.world.vm(vmid, "pve02", "memory: 512\n", status="running")
    stage.world.vm(130, "pve03", "memory: 512\n", status="running")
    stage.world["pve03"].memory = 8 * GIB

    planned = plan(stage, Reboot(("pve02", "pve01")))

    assert planned.refusals == ("DRN-E-0001:pve01",)
    assert "not enough capacity on pve03" in planned.guests[-1].why


@pytest.mark.slow
def test_rolling_reboot_checks_capacity_again_before_each_node(tmp_path: Path) -> None:
    stage = with_large_vm(tmp_path)
    stage.world.vm(110, "pve01", memory_config(30), status="running")
    stage.world.add("vm:110", "pve01")
    stage.world.node_affinity("apart", "vm:105", "pve02,pve03", strict=True)

    def boot_with_less_memory(node: str) -> None:
        stage.world["pve02"].memory = stage.world["pve03"].memory = 8 * GIB

    stage.after_boot.append(boot_with_less_memory)

    report = run(stage, Reboot(("pve02", "pve01")))

    assert (running_guests(stage)[110], boot_counts(stage)["pve01"]) == ("pve01", 1)
    assert report.state is RunState.STOPPED
    assert "not enough capacity" in failure_reasons(report)
