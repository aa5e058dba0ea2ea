"""When the runbook for a power loss is offered, and which guests its printed page starts."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.boot_records import TASKS_AFTER_RECENT_BOOT
from pvefleet.runbooks.list_show_print_command import list_runbooks, printable_runbook
from tests.support.drain_stage import CONF, inhabited, with_ceph
from tests.support.fleets import fleet_of
from tests.support.power_loss import boot, lose_power
from tests.support.world import World


def offered(world: World) -> list[str]:
    return [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits]


def test_a_power_loss_comes_before_the_stale_lock_that_it_has_left() -> None:
    world = inhabited()
    world.vm(120, "pve01", CONF.format(120) + "lock: migrate\n")
    lose_power(world)

    assert offered(world) == ["power-loss", "guest-locked"]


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
def test_every_node_must_have_crashed_in_the_same_outage(
    tasks: tuple[str, ...], uptime: int, *, is_offered: bool
) -> None:
    world = inhabited()
    lose_power(world)
    boot(world, "pve03", tasks, uptime)

    assert offered(world) == ["power-loss"] * is_offered


@pytest.mark.slow
def test_a_lone_node_that_its_watchdog_has_reset_is_no_power_loss() -> None:
    world = inhabited()
    lose_power(world)
    world.kill("pve02")
    assert "power-loss" in offered(world)

    world.kill("pve03")
    assert "power-loss" not in offered(world)


@pytest.mark.parametrize(("uptime", "output"), [("86399.99", "complete\ntask\n"), ("86400.01", "complete\n")])
def test_the_tasks_are_read_only_for_a_day_after_the_boot(tmp_path: Path, uptime: str, output: str) -> None:
    (tmp_path / "uptime").write_text(f"{uptime} 1.00\n")
    (tmp_path / "index").write_text("task\n")
    script = TASKS_AFTER_RECENT_BOOT.sources[0].shell.replace("/proc/", "").replace("/var/log/pve/tasks", ".")

    assert (
        subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True).stdout == output
    )


def test_the_page_waits_for_ceph_and_starts_the_running_non_ha_guests_in_order() -> None:
    world = with_ceph()
    world.vm(120, "pve03", CONF.format(120) + "startup: order=1\n", status="running")

    steps = printable_runbook(fleet_of(world), "power-loss", settings=(), language="en").copies[0].steps

    started = [
        command.line.rstrip("; }").split()[-1] for step in steps for command in step.native if " start " in command.line
    ]
    assert started == ["120", "100", "102", "110"]
    assert "placement groups are active" in repr(steps[1].after)
