"""Test the impact summary above a plan's prompt, and the advice for guests that cannot leave a node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import journal_copies
from pvefleet.features.maintenance.command import undrain_from_journals
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.maintenance.shutdown_node import Shutdown
from pvefleet.features.migration.ha_migrate import MigrateGuest, RelocateGuest
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage
from tests.support.fixes import fix_problem
from tests.support.in_memory.stage import Stage
from tests.support.scenarios.drain import plan, run

DEVICE = "hostpci0: 0000:01:00.0\n"
ISO = "ide2: local:iso/a.iso,media=cdrom\n"
SNAPSHOT = "scsi1: local:105/vm-105-disk-1.qcow2\n\n[before]\nscsi1: local:105/vm-105-disk-1.qcow2\n"
LIVE = "no downtime (live migration): VM 100, VM 103"
RESTART = "short downtime (restart migration): CT 102"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_drain_stage(tmp_path / "stage")


def add_vm(stage: Stage, vmid: int, lines: str) -> None:
    stage.world.vm(vmid, "pve02", SHARED_DISK_CONF.format(vmid) + lines, status="running")


@pytest.mark.parametrize(
    ("procedure", "expected"),
    [
        (Drain("pve02", stop_rest=True), (LIVE, RESTART, "shut down until node.undrain: VM 105")),
        (Shutdown("pve02", stop_rest=True), (LIVE, RESTART, "shut down until node.undrain: VM 105")),
        (
            Reboot(("pve02",), stop_rest=True),
            (LIVE, "short downtime for each restart migration: CT 102", "shut down until pve02 has rebooted: VM 105"),
        ),
        (Drain("pve03"), ("no running guest is affected",)),
        (Migrate("pve03", "100-103"), (LIVE, RESTART)),
        (Migrate("pve03", "101"), ("no downtime (already stopped): VM 101",)),
        (MigrateGuest("103", "pve03"), ("no downtime (live migration): VM 103",)),
        (
            RelocateGuest("103", "pve03"),
            ("down until restarted on the target: VM 103", "HA stops a VM by force after 60 s"),
        ),
    ],
)
def test_plan_impact_lists_each_affected_guest_with_its_downtime(
    stage: Stage, procedure: Any, expected: tuple[str, ...]
) -> None:
    add_vm(stage, 105, DEVICE)

    assert plan(stage, procedure).impact == expected


@pytest.mark.slow
def test_an_undrain_names_the_guests_that_migrate_back_or_start(stage: Stage) -> None:
    add_vm(stage, 105, DEVICE)
    run(stage, Drain("pve02", stop_rest=True))

    undrain = undrain_from_journals(journal_copies.read_runs(stage.process("later").run_context()).runs, "pve02")

    assert plan(stage, undrain).impact == (LIVE, RESTART, "started again: VM 105")


@pytest.mark.parametrize(
    ("lines", "advice", "options"),
    [
        (SNAPSHOT, "Plan a downtime for VM 105", " --stop-rest"),
        (ISO, "Add --eject", " --eject"),
        (DEVICE, "Detach the host device", " --stop-rest"),
        (ISO + DEVICE, "Detach the host device", " --stop-rest"),
        ("lock: snapshot\n", "Remove the stale lock of VM 105", ""),
    ],
    ids=["snapshot", "ISO image", "device", "ISO image and device", "stale lock"],
)
def test_a_refused_reboot_suggests_only_the_option_that_helps(
    stage: Stage, lines: str, advice: str, options: str
) -> None:
    add_vm(stage, 105, lines)

    (finding,) = plan(stage, Reboot(("pve02",))).blocking_findings

    assert finding.code == "DRN-E-0001"
    assert finding.fix.startswith(advice)
    for option in ("--stop-rest", "--eject", "--suspend-rules"):
        assert (option in finding.fix) is (option in options)
    assert finding.commands[-1] == f"fab node.reboot pve02{options} --plan"
    assert fix_problem(finding) == ""


def test_command_suggested_by_a_refused_shutdown_keeps_the_given_options(stage: Stage) -> None:
    add_vm(stage, 105, ISO)
    add_vm(stage, 106, DEVICE)

    (finding,) = plan(stage, Shutdown("pve02", eject=True)).blocking_findings

    assert "guest 106" in finding.fix
    assert "105" not in finding.fix
    assert finding.commands[-1] == "fab node.shutdown pve02 --eject --stop-rest --plan"


def test_failback_moves_an_ha_resource_through_ha(stage: Stage) -> None:
    report = plan(stage, Failback("pve03", "103"))

    assert [(row.guest, row.target) for row in report.guests] == [(103, "pve03")]
    assert [step.id for step in report.steps] == ["migrate/vm:103"]
