"""Tests migration, switchover, failback and salvage in memory, none of which may silently lose data."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.migration.migrate_and_failback import Failback, Migrate, Switchover
from tests.support import interrupted_runs
from tests.support.failover_stage import make_failback_stage
from tests.support.in_memory.process import Killed
from tests.support.in_memory.stage import Stage
from tests.support.kill_points import KillPoints
from tests.support.plans import facts_for
from tests.support.replication_stage import start_replication

RUN = "20261121-032104-0001"
MIB = 2**20


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_failback_stage(tmp_path / "stage")


def start(stage: Stage, procedure: Any, *accepts: Accept, kill_at: int | None = None) -> RunReport:
    process = stage.process("one", kill_at=kill_at)
    plan = planning.plan(procedure, facts_for(procedure, process.run_context(), accepts), accepts)
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.run_context(), RUN)


def kill_points(directory: Path, procedure: Any) -> KillPoints:
    points = KillPoints(make_failback_stage(directory / "calm"))
    site = points.process.run_context()
    runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, RUN)
    return points


def planned(stage: Stage, procedure: Any) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ()).report


def refusals(stage: Stage, procedure: Any) -> tuple[str, ...]:
    return planned(stage, procedure).refusals


def reasons_to_stay(stage: Stage, procedure: Any) -> list[str]:
    """Return the reason for each guest that the plan does not move."""
    plan = planning.plan(procedure, facts_for(procedure, stage.process("plan").run_context()), ())
    return [row.why for row in plan.report.guests if not row.target]


@pytest.mark.slow
def test_failback_skips_a_guest_with_unreplicated_data_on_the_target_and_moves_the_rest(stage: Stage) -> None:
    report = start(stage, Failback("pve02", "@all"))

    assert report.state is RunState.DONE
    assert stage.world.owners == stage.world.running_on == {100: "pve03", 101: "pve02"}
    assert [row.guest for row in report.guests] == [101]
    assert "pvesr enable 101-0" in [line for _, line in stage.commands_run]
    assert "\tdisable" in (stage.world.cfg or ""), "the job of guest 100 stays disabled"


@pytest.mark.slow
def test_failback_moves_a_guest_that_was_never_failed_over_only_if_it_is_named(stage: Stage) -> None:
    """The guest's replication job works, which shows that the guest was never failed over from that node."""
    stage.world.vm(102, "pve03", "scsi0: local-zfs:vm-102-disk-0,size=4G\n", status="running")
    stage.world.job("102-0", "pve02", on="pve03", exists=False)
    stage.world.add_replicas(102, "pve02", "pve03")

    assert [row.guest for row in start(stage, Failback("pve02", "@all")).guests] == [101]

    stage.root.joinpath("machine-one").rename(stage.root / "machine-before")
    assert [row.guest for row in start(stage, Failback("pve02", "102")).guests] == [102]


def test_migrate_refuses_a_target_whose_ssh_host_key_differs_from_the_known_key(stage: Stage) -> None:
    stage.world["pve01"].overrides["host-key"] = (0, "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", "")

    assert any("NOD-W-0014" in refusal for refusal in refusals(stage, Migrate("pve01", "101")))


@pytest.mark.slow
def test_failback_succeeds_after_a_salvage_and_keeps_the_salvaged_volume(stage: Stage) -> None:
    report = start(stage, Salvage("pve02"))
    assert report.state is RunState.DONE
    (salvaged,) = [name for name in stage.world.pools.volumes["pve02"] if "salvage-" in name]
    assert stage.world.pools.volumes["pve02"][salvaged].written == 5 * MIB

    stage.root.joinpath("machine-one").rename(stage.root / "machine-before")
    assert start(stage, Failback("pve02", "@all")).state is RunState.DONE

    assert stage.world.owners == {100: "pve02", 101: "pve02"}
    assert salvaged in stage.world.pools.volumes["pve02"]


@pytest.mark.slow
def test_failback_proceeds_once_the_loss_of_unreplicated_data_is_accepted_for_the_guest(stage: Stage) -> None:
    stage.may_lose_data.add(100)
    report = start(stage, Failback("pve02", "100"), Accept(UNREPLICATED_DATA, "100", "the shop was closed"))

    assert report.state is RunState.DONE
    assert stage.world.owners[100] == "pve02"


def test_failback_refuses_a_guest_still_running_on_the_target_despite_accepted_data_loss(stage: Stage) -> None:
    stage.world["pve02"].unconfigured_vms.add(100)
    accept = Accept(UNREPLICATED_DATA, "100", "the shop was closed")
    process = stage.process("plan")

    plan = planning.plan(
        Failback("pve02", "100"), facts_for(Failback("pve02", "100"), process.run_context(), [accept]), [accept]
    )

    assert plan.report.refusals == ("enable/100-0: guest 100 is running on pve02",)


@pytest.mark.parametrize("procedure_type", [Migrate, Switchover])
def test_migrate_and_switchover_refuse_to_overwrite_unreplicated_data_on_the_target(
    stage: Stage, procedure_type: Callable[[str, str], Any]
) -> None:
    """A migration runs the replication job to its target, even if the job is disabled."""
    assert refusals(stage, procedure_type("pve02", "100")) == ("none of the selected guests can be migrated to pve02",)


@pytest.mark.slow
def test_a_switchover_runs_the_replication_job_before_it_migrates(stage: Stage) -> None:
    start(stage, Switchover("pve02", "101"))

    verbs = [line.split()[1] for _, line in stage.commands_run if line.split()[0] in ("pvesr", "qm")]
    assert [verb for verb in verbs if verb in ("schedule-now", "migrate")] == ["schedule-now", "migrate"]


@pytest.mark.slow
@pytest.mark.parametrize("running_job", ["101-0", "101-1"])
def test_a_switchover_waits_for_a_replication_that_holds_the_guest_lock(stage: Stage, running_job: str) -> None:
    stage.world.job("101-1", "pve01", on="pve03", exists=False)
    stage.run("pve03", "pvesr enable 101-0")
    start_replication(stage, running_job)

    report = start(stage, Switchover("pve02", "101"))

    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["wait/101-0", "run/101-0", "move/101"]


@pytest.mark.slow
def test_a_guest_without_a_replica_on_the_target_can_migrate_but_not_switch_over(stage: Stage) -> None:
    assert refusals(stage, Switchover("pve01", "101")) == ("none of the selected guests can be migrated to pve01",)

    assert start(stage, Migrate("pve01", "101")).state is RunState.DONE
    assert stage.world.running_on[101] == "pve01"


@pytest.mark.slow
def test_live_migration_uses_force_for_a_vm_that_is_replicated_to_another_node(stage: Stage) -> None:
    start(stage, Migrate("pve01", "101"))
    assert [line for _, line in stage.commands_run if " migrate " in line] == [
        "qm migrate 101 pve01 --online 1 --with-local-disks 1 --force 1 --with-conntrack-state 1"
    ]


@pytest.mark.slow
def test_migrate_copies_file_based_disks_and_warns_if_they_could_fill_the_target(stage: Stage) -> None:
    stage.world.vm(110, "pve01", "scsi0: files:110/vm-110-disk-0.qcow2,size=32G\nide2: nas:iso/x.iso,media=cdrom\n")
    rows = "local-zfs zfspool active 9 1 8 1%\nnas nfs active 9 1 8 1%\n"
    listed = f"Name Type Status Total Used Available %\nfiles dir active 9 1 {20 * 2**20} 1%\n{rows}"
    stage.world["pve03"].overrides["room-storages"] = (0, listed, "")

    assert refusals(stage, Switchover("pve03", "110")) == ("none of the selected guests can be migrated to pve03",)
    (move,) = start(stage, Migrate("pve03", "110")).guests

    assert stage.world.owners[110] == "pve03"
    assert move.why == (
        "copies 32.0 GiB in about 4m at an assumed 1 Gbit/s; "
        "storage files on pve03 would be 12.0 GiB too small if the guest's disks filled up"
    )


def test_an_encrypted_disk_that_zfs_cannot_send_migrates_only_by_live_mirroring(stage: Stage) -> None:
    """QEMU mirrors the disk itself. TPM state and replicated disks are sent as ZFS streams."""
    stage.world.pools.encrypted = {"pve03"}
    stage.world["pve03"].overrides["storage-version"] = (0, "9.1.1", "")
    old = "is encrypted, and pve03 cannot send it: libpve-storage-perl 9.1.3 is required, but 9.1.1 is installed"

    assert reasons_to_stay(stage, Migrate("pve01", "101")) == []
    assert reasons_to_stay(stage, Migrate("pve02", "101")) == [f"ZFS volume rpool/data/vm-101-disk-0 {old}"]
    stage.world.shared.confs[("pve03", "qemu", 101)] += "tpmstate0: local-zfs:vm-101-disk-1,size=4M\n"
    stage.world.pools.volume("pve03", "vm-101-disk-1")
    assert reasons_to_stay(stage, Migrate("pve01", "101")) == [f"ZFS volume rpool/data/vm-101-disk-1 {old}"]


def test_local_snapshots_block_live_migration_to_a_node_without_a_replica(stage: Stage) -> None:
    stage.world.shared.confs[("pve03", "qemu", 101)] += (
        "\n[before]\nscsi0: local-zfs:vm-101-disk-0,size=4G\nsnaptime: 1\n"
    )

    (reason,) = reasons_to_stay(stage, Migrate("pve01", "101"))
    assert "fab replication.create 101 pve01" in reason
    assert reasons_to_stay(stage, Migrate("pve02", "101")) == [], "the replica on pve02 has the snapshots"

    stage.world["pve03"].vms[101] = "stopped"
    assert reasons_to_stay(stage, Migrate("pve01", "101")) == []


def test_failback_after_a_salvage_needs_pool_space_for_a_full_replica(stage: Stage) -> None:
    """The salvaged volume still occupies its space in the pool."""
    assert start(stage, Salvage("pve02")).state is RunState.DONE
    stage.world.pools.free["pve02"] = 3 * 1024 * MIB

    assert reasons_to_stay(stage, Failback("pve02", "@all")) == [
        "not enough capacity on pve02: the guest needs 4.2 GiB in ZFS pool rpool, but only 2.8 GiB is available"
    ]
    assert reasons_to_stay(stage, Migrate("pve01", "101")) == []


@pytest.mark.parametrize(
    "cfg", ["", "local: 100-0\n\tdisable\n\ttarget pve03\n\n"], ids=["job deleted", "job without a source"]
)
def test_salvage_keeps_the_old_disks_even_if_the_job_is_deleted_or_has_no_source(stage: Stage, cfg: str) -> None:
    stage.world.cfg = cfg

    assert start(stage, Salvage("pve02", "100")).state is RunState.DONE

    assert any("salvage-" in name for name in stage.world.pools.volumes["pve02"])


@pytest.mark.slow
def test_failback_destroys_a_stale_cloud_init_volume_on_the_target(stage: Stage) -> None:
    """A cloud-init volume is never replicated, and the stale volume would make the migration fail."""
    confs = stage.world.shared.confs
    confs[("pve03", "qemu", 101)] += "ide2: local-zfs:vm-101-cloudinit,media=cdrom\n"
    stage.world.pools.volume("pve02", "vm-101-cloudinit")

    assert start(stage, Failback("pve02", "101")).state is RunState.DONE

    assert ("pve02", "zfs destroy rpool/data/vm-101-cloudinit") in stage.commands_run
    assert stage.world.owners[101] == "pve02"


def test_salvage_has_nothing_to_do_for_a_guest_without_unreplicated_data(stage: Stage) -> None:
    report = planned(stage, Salvage("pve02", "101"))

    assert (report.steps, report.exit_code) == ((), 0)
    assert report.idle == "pve02 has no unreplicated data that replication would overwrite"
    assert report.next_command == "fab replication.status --guests 101"


def test_salvage_is_refused_when_the_disks_on_the_current_owner_cannot_be_read(stage: Stage) -> None:
    stage.world.kill("pve03")

    assert refusals(stage, Salvage("pve02", "101"))


def test_salvage_refuses_a_guest_that_is_still_running_on_the_old_node(stage: Stage) -> None:
    stage.world["pve02"].unconfigured_vms.add(100)

    assert refusals(stage, Salvage("pve02", "100")) == ("aside/100: guest 100 is running on pve02",)


@pytest.mark.sweep
def test_a_killed_and_resumed_failback_leaves_every_guest_running_on_one_node(tmp_path: Path) -> None:
    for kill_point in kill_points(tmp_path, Failback("pve02", "101")).each():
        stage = make_failback_stage(tmp_path / f"killed-{kill_point}")
        with pytest.raises(Killed):
            start(stage, Failback("pve02", "101"), kill_at=kill_point)
        report = interrupted_runs.resume_open_run(stage.process("two"), Failback)
        assert report is None or (report.state, stage.world.owners[101]) == (RunState.DONE, "pve02"), kill_point
        assert stage.world.running_on.keys() == {100, 101}, kill_point
        assert stage.world.running_on == stage.world.owners, kill_point


@pytest.mark.sweep
def test_undoing_a_killed_salvage_restores_the_original_volume_name(tmp_path: Path) -> None:
    for kill_point in kill_points(tmp_path, Salvage("pve02")).each(6):
        stage = make_failback_stage(tmp_path / f"killed-{kill_point}")
        with pytest.raises(Killed):
            start(stage, Salvage("pve02"), kill_at=kill_point)
        report = interrupted_runs.resume_open_run(stage.process("two"), Salvage, runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, kill_point
            assert stage.world.pools.volumes["pve02"]["rpool/data/vm-100-disk-0"].written == 5 * MIB, kill_point
