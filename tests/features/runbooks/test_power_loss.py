"""Test when the power-loss runbook is suggested, and which guests its printed page starts."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.features.runbooks.list_show_print_command import list_runbooks, printable_runbook
from pvefleet.features.status.sources.recent_boot_tasks import TASKS_AFTER_RECENT_BOOT
from tests.support.drain_stage import SHARED_DISK_CONF, make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.power_loss import boot, lose_power


def suggested_runbooks(world: World) -> list[str]:
    return [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits]


@pytest.mark.slow
def test_power_loss_runbook_is_suggested_before_the_runbook_for_the_resulting_stale_lock() -> None:
    world = make_drain_world()
    world.vm(120, "pve01", SHARED_DISK_CONF.format(120) + "lock: migrate\n")
    lose_power(world)

    assert suggested_runbooks(world) == ["power-loss", "guest-locked"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("tasks", "uptime", "is_offered"),
    [
        (("vzdump",), 600, True),
        (("startall", "stopall", "qmshutdown"), 600, False),
        ((), 600, False),
        (("startall",), 9000, False),
    ],
    ids=["startall rotated out", "clean shutdown", "first boot", "separate crash"],
)
def test_power_loss_runbook_is_suggested_only_if_all_nodes_crashed_at_the_same_time(
    tasks: tuple[str, ...], uptime: int, *, is_offered: bool
) -> None:
    world = make_drain_world()
    lose_power(world)
    boot(world, "pve03", tasks, uptime)

    assert suggested_runbooks(world) == ["power-loss"] * is_offered


@pytest.mark.slow
def test_power_loss_runbook_is_not_suggested_if_only_one_rebooted_node_is_reachable() -> None:
    world = make_drain_world()
    lose_power(world)
    world.kill("pve02")
    assert "power-loss" in suggested_runbooks(world)

    world.kill("pve03")
    assert "power-loss" not in suggested_runbooks(world)


@pytest.mark.parametrize(("uptime", "output"), [("86399.99", "complete\ntask\n"), ("86400.01", "complete\n")])
def test_task_index_is_read_for_power_loss_detection_only_within_a_day_of_the_boot(
    tmp_path: Path, uptime: str, output: str
) -> None:
    (tmp_path / "uptime").write_text(f"{uptime} 1.00\n")
    (tmp_path / "index").write_text("task\n")
    script = TASKS_AFTER_RECENT_BOOT.sources[0].shell.replace("/proc/", "").replace("/var/log/pve/tasks", ".")

    assert (
        subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True).stdout == output
    )


def test_printed_power_loss_runbook_waits_for_ceph_and_starts_non_ha_guests_in_startup_order() -> None:
    world = make_ceph_world()
    world.vm(120, "pve03", SHARED_DISK_CONF.format(120) + "startup: order=1\n", status="running")

    steps = printable_runbook(fleet_of(world), "power-loss", settings=(), language="en").copies[0].steps

    started = [
        command.line.rstrip("; }").split()[-1] for step in steps for command in step.native if " start " in command.line
    ]
    assert started == ["120", "100", "102", "110"]
    assert "placement groups are active" in repr(steps[1].after)
