"""A guest that the operator names is moved, or the command is refused."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_stage, make_drain_world
from tests.support.plans import facts_for


def planned(procedure: Any, line: str = "") -> PlanReport:
    """Plan with guests 110 and 111 on pve01, both on shared storage. *line* is added to guest 111."""
    world = make_drain_world()
    world.vm(111, "pve01", SHARED_DISK_CONF.format(111) + line, status="running")
    return planning.plan(procedure, facts_for(procedure, world), ()).report


@pytest.mark.slow
def test_failback_moves_a_named_guest_on_shared_storage(tmp_path: Path) -> None:
    stage, failback = make_drain_stage(tmp_path / "stage"), Failback("pve02", "110")
    site = stage.process("failback").run_context()

    report = runs.start(planning.plan(failback, facts_for(failback, site), ()), site, "20261121-032104-0001")

    assert report.state is RunState.DONE
    assert stage.world["pve02"].vms.get(110) == "running"


def test_failback_without_a_selector_leaves_guests_on_shared_storage_alone() -> None:
    report = planned(Failback("pve02", "@all"))

    assert (report.guests, report.refusals) == ((), ())


def test_failback_refuses_a_named_guest_with_local_disks_and_no_job() -> None:
    report = planned(Failback("pve02", "111"), "scsi1: local:111/vm-111-disk-1.raw,size=1G\n")

    assert report.refusals
    assert [guest.why for guest in report.guests] == ["the guest has no replication job to pve02"]


@pytest.mark.parametrize(
    "procedure",
    [
        Failback("pve02", "110,111"),
        Failback("pve02", "110-111"),
        Migrate("pve02", "110,vm111"),
        Switchover("pve02", "110,111"),
    ],
)
def test_a_move_is_refused_if_one_named_guest_would_stay(procedure: Any) -> None:
    (refusal,) = planned(procedure, "hostpci0: 0000:01:00.0\n").refusals

    assert refusal.startswith("cannot migrate guest 111: hostpci0 is a passed-through host device")
    assert refusal.endswith("--guests 110")


def test_migrate_moves_the_other_guests_of_a_broad_selector() -> None:
    report = planned(Migrate("pve02", "@node-pve01"), "hostpci0: 0000:01:00.0\n")

    assert report.refusals == ()
    assert {guest.guest: guest.target for guest in report.guests} == {110: "pve02", 111: ""}
