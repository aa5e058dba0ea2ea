"""A change of HA settings announces a forced stop, and ends by verifying the state of its guests."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.features.ha.manage_resources import AddGuests, DisableGuests, SetGuests
from tests.support.in_memory.world import World
from tests.support.scenarios.ha_manage_guests import CONF, make_ha_guests_stage, plan_ha_change, run


@pytest.mark.parametrize(
    "procedure",
    [SetGuests("102", state="stopped"), SetGuests("102", state="disabled"), AddGuests("100", state="stopped")],
    ids=str,
)
def test_the_plan_of_an_ha_stop_announces_that_ha_stops_a_vm_by_force(tmp_path: Path, procedure: Any) -> None:
    finding = plan_ha_change(make_ha_guests_stage(tmp_path).process("one"), procedure).report.findings[0]

    assert "HA stops a VM by force after 60 s" in finding.message
    assert "qm shutdown" in finding.fix


def test_the_plan_of_an_ha_stop_announces_no_forced_stop_for_a_container(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.world.ct(110, "pve01", "hostname: dns\n", status="running")
    stage.world.add("ct:110", "pve01")

    (finding,) = plan_ha_change(stage.process("one"), SetGuests("110", state="stopped")).report.findings

    assert "force" not in finding.message
    assert "after 60 s keeps running" in finding.message


def test_plan_names_a_longer_shutdown_timeout_that_ha_ignores(tmp_path: Path) -> None:
    stage = make_ha_guests_stage(tmp_path)
    stage.world.vm(110, "pve01", f"{CONF}startup: down=600\n", status="running")
    stage.world.add("vm:110", "pve01")

    (finding,) = plan_ha_change(stage.process("one"), SetGuests("110", state="stopped")).report.findings

    assert "HA ignores the shutdown timeout (down=600) of vm:110" in finding.message


@pytest.mark.slow
@pytest.mark.parametrize(
    ("procedure", "status"), [(DisableGuests("102"), "stopped"), (SetGuests("102", state="stopped"), "running")]
)
def test_an_ha_settings_change_fails_when_the_guest_does_not_end_in_the_planned_state(
    tmp_path: Path, procedure: Any, status: str
) -> None:
    stage = make_ha_guests_stage(tmp_path)
    world = stage.world
    wrong = World(3)
    wrong.vm(102, "pve03", status=status)
    processes = {"guest-processes": wrong.answer("pve03", "guest-processes")}
    stage.after("^ha-manager", lambda _: stage.call_later(5.0, lambda: world["pve03"].overrides.update(processes)))

    report = run(stage, procedure)

    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert "VM 102" in report.steps[-1].why
