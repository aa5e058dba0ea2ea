"""Snapshots of running VMs whose disks are volume chains."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.prune import PruneSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.snapshots_rollback_guest import (
    OLD_MACHINE,
    RUN,
    TPM,
    make_rollback,
    plan_rollback,
    world_with_chain,
)


def plan(procedure: Any, world: World) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, world), ()).report


@pytest.mark.parametrize("line", [TPM, OLD_MACHINE])
def test_a_deletion_that_needs_a_shutdown_is_refused_until_the_vm_is_stopped(line: str) -> None:
    deletion = DeleteSnapshots(guests="100", snapshot="two")

    report = plan(deletion, world_with_chain(line))

    assert (report.refusals, report.findings[0].commands[-1]) == (("SNT-E-0040:100",), "fab guest.shutdown 100")
    assert plan(deletion, world_with_chain(line, status="stopped")).refusals == ()


def test_the_newest_snapshot_of_a_tpm_can_be_pruned_after_a_new_snapshot() -> None:
    prune = PruneSnapshots(guests="100", series=Series(match="*"), keep=Keep(last=1), now=int(NOW), coming="three")

    report = plan(ApplySnapshots(CreateSnapshots("100", "three"), prune), world_with_chain(TPM))

    assert (report.refusals, [step.id for step in report.steps[1:]]) == ((), ["delete/100/one", "delete/100/two"])


@pytest.mark.slow
@pytest.mark.parametrize("line", ["", TPM, OLD_MACHINE])
def test_a_rollback_stops_the_vm_first_if_the_deletions_need_that(line: str, tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_with_chain(line))
    process = stage.process("one")
    planned = plan_rollback(process, make_rollback("one", start=True), Accept("SNT-W-0016", "100", "unused"))
    assert planned.report.refusals == ()

    assert runs.start(planned, process.run_context(), RUN).state is RunState.DONE

    stop = ["qm stop 100"] if line else []
    assert stage.guest_commands == [*stop, "qm delsnapshot 100 two", "qm rollback 100 one --start 1"]


def test_the_running_machine_version_counts_instead_of_the_configured_one() -> None:
    world = world_with_chain("machine: pc-q35-10.0\n")
    running = "installed QEMU emulator version 10.1.2\n/run/qemu-server/100.pid:77\n77/cmdline:type=pc-q35-9.2+pve1\n"
    world.override("room-qemu", (0, running, ""))

    (finding,) = plan(CreateSnapshots("100", "three"), world).findings

    assert (finding.code, finding.commands[-1]) == ("SNT-W-0032", "fab guest.shutdown 100")


def test_an_unread_machine_version_is_reported_but_does_not_refuse_the_deletion() -> None:
    world = world_with_chain()
    world["pve01"].delays["room-qemu"] = 999

    report = plan(DeleteSnapshots(guests="100", snapshot="two"), world)

    assert report.refusals == ()
    assert "kvm --version" in str(report.findings)


@pytest.mark.parametrize(("free_gib", "refusals"), [(2100, ("SNT-W-0021:san",)), (4000, ())])
def test_a_snapshot_on_thick_lvm_needs_the_full_size_of_the_disk(free_gib: int, refusals: tuple[str, ...]) -> None:
    assert plan(CreateSnapshots("100", "three"), world_with_chain(free_gib=free_gib)).refusals == refusals


def plan_wiping_rollback(snapshot: str, free_gib: int | None, option: str = "\tsaferemove 1\n") -> PlanReport:
    world = world_with_chain(status="stopped")
    world.storage_cfg = world.storage_cfg.replace("vgname san\n", f"vgname san\n{option}")
    world.group_free_bytes = {} if free_gib is None else {"san": free_gib << 30}
    return plan(make_rollback(snapshot), world)


@pytest.mark.parametrize(
    ("free_gib", "refusals"),
    [(100, ("SNT-E-0018:100",)), (2000, ("SNT-E-0018:100",)), (2001, ()), (None, ("SNT-W-0025:san",))],
)
def test_a_rollback_with_saferemove_needs_space_for_the_disk(free_gib: int | None, refusals: tuple[str, ...]) -> None:
    assert plan_wiping_rollback("two", free_gib).refusals == refusals


def test_a_rollback_without_saferemove_needs_no_free_space() -> None:
    assert plan_wiping_rollback("two", 0, option="").refusals == ()


def test_the_deletion_of_a_newer_snapshot_frees_the_space_for_the_rollback() -> None:
    assert plan_wiping_rollback("one", 1).refusals == ("SNT-W-0016:100",)
