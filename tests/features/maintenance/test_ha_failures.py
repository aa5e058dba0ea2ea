"""A drain or undrain stops early, and gives the cause, if HA cannot do what the plan needs."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from parsers import ha_resources_cfg
from pvefleet.engine.commands import REFUSED
from pvefleet.engine.demands import poll_for
from pvefleet.engine.first_polls import first_poll
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.guests.tasks import GUEST_TASKS
from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha.crm_commands import crm_move_command
from pvefleet.features.ha.move_request import MIGRATE, MoveRequest
from pvefleet.features.ha.resource_steps import settings_of
from pvefleet.features.maintenance import checks, stop_steps
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.guest_verdicts import StoppedGuest
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world, make_empty_world, with_storages
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.drain import run, running_guests

ERROR = "ERROR: storage migration for 'local-zfs:vm-103-disk-0' failed - checksum mismatch"


def failed_migrations(*ages: int, running_again: bool = False) -> str:
    """Return the task listing of pve02, with a failed migration of VM 103 for each age in seconds."""
    upids = {age: f"UPID:pve02:00000BAD:00001234:{int(NOW) - age - 2:08X}:qmigrate:103:root@pam:" for age in ages}
    index = [f"{upid} {int(NOW) - age:08X} migration aborted" for age, upid in upids.items()]
    index += [f"UPID:pve02:00000BAD:00001234:{int(NOW):08X}:qmigrate:103:root@pam: 0"] if running_again else []
    logs = [f"log {upid}\n| {ERROR}\n| TASK ERROR: migration aborted" for upid in upids.values()]
    return "\n".join((*index, *logs, ""))


@pytest.mark.parametrize(
    ("tasks", "stops"),
    [
        (failed_migrations(5), False),
        (failed_migrations(25, 5), True),
        (failed_migrations(25, 5, running_again=True), False),
        (failed_migrations(925, 905), False),
    ],
    ids=["first failure", "second failure", "another attempt is running", "earlier failures"],
)
def test_drain_reports_a_failed_ha_migration_and_stops_waiting_after_a_repeated_failure(
    tasks: str, stops: bool
) -> None:
    world = make_drain_world()
    world.maintenance("pve02", drained=False)
    world["pve02"].overrides["guest-task-logs"] = (0, tasks, "")

    verdict = checks.ha_guests_have_left(world.facts(HA, GUEST_TASKS), node="pve02")

    assert "checksum mismatch" in verdict.why
    assert (verdict.met, verdict.final) == (False, stops)


@pytest.mark.slow
def test_drain_skips_maintenance_mode_when_an_idle_crm_would_not_process_the_request(tmp_path: Path) -> None:
    world = make_empty_world()
    world.vm(100, "pve02", SHARED_DISK_CONF.format(100), status="running")
    world.ha.manager, world.armed = {}, set()
    for node in world.nodes.values():
        node.version = "8.2.4"
    stage = Stage(tmp_path, with_storages(world))

    report = run(stage, Drain("pve02"))

    assert report.state is RunState.DONE, report.steps
    assert "maintenance/pve02" not in {step.id for step in report.steps}
    assert running_guests(stage)[100] != "pve02"


def test_ha_move_reports_the_crm_log_line_when_negative_affinity_rejects_the_move(tmp_path: Path) -> None:
    line = (
        "crm command 'migrate vm:100 pve02' error - service 'vm:101' on node 'pve02' in negative affinity with "
        "service 'vm:100'"
    )
    for name, body in (("ha-manager", ":"), ("sleep", ":"), ("journalctl", f'echo "{line}"')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    argv = crm_move_command("pve01", "migrate", "vm:100", "pve02").argv

    result = subprocess.run(
        argv, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True, text=True, check=False
    )

    assert (result.returncode, result.stdout.strip()) == (REFUSED, line)


def test_negative_affinity_extends_to_guests_with_positive_affinity_to_the_other_guest() -> None:
    world = make_drain_world()
    world.vm(120, "pve03", SHARED_DISK_CONF.format(120), status="running")
    world.add("vm:110", "pve01")
    world.add("vm:120", "pve03")
    world.ha.rules = (
        "resource-affinity: apart\n\taffinity negative\n\tresources vm:103,vm:110\n\n"
        "resource-affinity: pair\n\taffinity positive\n\tresources vm:110,vm:120\n\n"
    )

    reason = MoveRequest(MIGRATE, "vm:103", "pve03").rejection_reason(world.facts(*first_poll("node.drain")), {})

    assert reason == "HA rule apart keeps vm:103 apart from vm:120, which is on pve03"


@pytest.mark.parametrize("vmid", [100, 103], ids=["non-HA guest", "HA guest"])
def test_stopped_guest_is_not_started_again_while_another_node_runs_it(vmid: int) -> None:
    world = make_drain_world()
    world["pve02"].vms[vmid] = "stopped"
    world["pve03"].unconfigured_vms.add(vmid)
    (resource,) = ha_resources_cfg.read(world.ha.resources)
    step = stop_steps.start_step(
        StoppedGuest(vmid, "qemu", "", settings_of(resource) if vmid == resource.vmid else None), "pve02", "pve01"
    )

    facts = poll_for(lambda reads: world.facts(*reads), step.gate)

    assert f"guest {vmid} is running on pve03" in {check(facts).why for check in step.gate}
