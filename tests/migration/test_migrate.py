"""Guests that go to another node that works, and home to one that was down, in memory: nothing is lost unsaid."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.failover.salvage import Salvage
from pvefleet.findings.failover import UNREPLICATED_DATA
from pvefleet.migration.migrate import Failback, Migrate, Switchover
from tests.support import takeover
from tests.support.failover_stage import FailoverStage, returned
from tests.support.kill_points import KillPoints
from tests.support.replication_stage import copied, pvesr, run
from tests.support.stage import Killed

RUN = "20261121-032104-0001"
MIB = 2**20


@pytest.fixture
def stage(tmp_path: Path) -> FailoverStage:
    return returned(tmp_path / "stage")


def start(stage: FailoverStage, procedure: Any, *accepts: Accept, kill_at: int | None = None) -> RunReport:
    process = stage.process("one", kill_at=kill_at)
    plan = planning.plan(procedure, process.site().observe(procedure.reads), accepts)
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.site(), RUN)


def kill_points(folder: Path, procedure: Any) -> KillPoints:
    points = KillPoints(returned(folder / "calm"))
    site = points.process.site()
    runs.start(planning.plan(procedure, site.observe(procedure.reads), ()), site, RUN)
    return points


def planned(stage: FailoverStage, procedure: Any) -> PlanReport:
    return planning.plan(procedure, stage.process("plan").site().observe(procedure.reads), ()).report


def refusals(stage: FailoverStage, procedure: Any) -> tuple[str, ...]:
    return planned(stage, procedure).refusals


def staying(stage: FailoverStage, procedure: Any) -> list[str]:
    """Why each guest stays that does."""
    plan = planning.plan(procedure, stage.process("plan").site().observe(procedure.reads), ())
    return [one.why for one in plan.report.guests if not one.target]


def test_who_has_last_writes_at_home_stays_and_the_others_come_home(stage: FailoverStage) -> None:
    report = start(stage, Failback("pve02", "@all"))

    assert report.state is RunState.DONE
    assert stage.places == stage.runs == {100: "pve03", 101: "pve02"}
    assert [one.guest for one in report.guests] == [101]
    assert "pvesr enable 101-0" in [line for _, line in stage.asked]
    assert "\tdisable" in (stage.cluster.cfg or ""), "the job that would overwrite them is still off"


@pytest.mark.slow
def test_a_guest_that_is_only_copied_there_does_not_come_home(stage: FailoverStage) -> None:
    """Its replication works: it was never moved away from that node. Whoever names it takes it along."""
    stage.cluster.vm(102, "pve03", "scsi0: local-zfs:vm-102-disk-0,size=4G\n", status="running")
    stage.cluster.job("102-0", "pve02", on="pve03", exists=False)
    copied(stage.cluster, 102, "pve02", "pve03")

    assert [one.guest for one in start(stage, Failback("pve02", "@all")).guests] == [101]

    stage.root.joinpath("machine-one").rename(stage.root / "machine-before")
    assert [one.guest for one in start(stage, Failback("pve02", "102")).guests] == [102]


def test_no_guest_goes_to_a_node_that_its_own_cluster_takes_for_another(stage: FailoverStage) -> None:
    stage.world["pve01"].overrides["host-key"] = (0, "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", "")

    assert any("NOD-W-0014" in one for one in refusals(stage, Migrate("pve01", "101")))


def test_last_writes_that_are_set_aside_are_in_nobody_s_way(stage: FailoverStage) -> None:
    kept = start(stage, Salvage("pve02"))
    assert kept.state is RunState.DONE
    (aside,) = [name for name in stage.cluster.pools.volumes["pve02"] if "salvage-" in name]
    assert stage.cluster.pools.volumes["pve02"][aside].written == 5 * MIB

    stage.root.joinpath("machine-one").rename(stage.root / "machine-before")
    assert start(stage, Failback("pve02", "@all")).state is RunState.DONE

    assert stage.places == {100: "pve02", 101: "pve02"}
    assert aside in stage.cluster.pools.volumes["pve02"]


def test_last_writes_are_given_up_by_name(stage: FailoverStage) -> None:
    report = start(stage, Failback("pve02", "100"), Accept(UNREPLICATED_DATA, "100", "the shop was closed"))

    assert report.state is RunState.DONE
    assert stage.places[100] == "pve02"


def test_what_still_runs_there_keeps_its_disks_though_its_last_writes_are_given_up(stage: FailoverStage) -> None:
    stage.world["pve02"].ghosts.add(100)
    accept = Accept(UNREPLICATED_DATA, "100", "the shop was closed")
    process = stage.process("plan")

    plan = planning.plan(Failback("pve02", "100"), process.site().observe(Failback.reads), [accept])

    assert plan.report.refusals == ("enable/100-0: guest 100 is running on pve02",)


@pytest.mark.parametrize("how", [Migrate, Switchover])
def test_no_other_way_there_overwrites_them_either(stage: FailoverStage, how: Callable[[str, str], Any]) -> None:
    """A migration runs the job that leads to its target, even a disabled one."""
    assert refusals(stage, how("pve02", "100")) == ("none of the selected guests can be migrated to pve02",)


def test_a_switchover_brings_the_copy_up_to_date_first(stage: FailoverStage) -> None:
    start(stage, Switchover("pve02", "101"))

    verbs = [line.split()[1] for _, line in stage.asked if line.split()[0] in ("pvesr", "qm")]
    assert [verb for verb in verbs if verb in ("schedule-now", "migrate")] == ["schedule-now", "migrate"]


@pytest.mark.parametrize("running_job", ["101-0", "101-1"])
def test_a_switchover_waits_for_a_replication_that_holds_the_guest_lock(stage: FailoverStage, running_job: str) -> None:
    stage.cluster.job("101-1", "pve01", on="pve03", exists=False)
    pvesr(stage, "pve03", ["pvesr", "enable", "101-0"])
    run(stage, running_job)

    report = start(stage, Switchover("pve02", "101"))

    assert report.state is RunState.DONE, report.steps
    assert [step.id for step in report.steps] == ["wait/101-0", "run/101-0", "move/101"]


def test_without_a_copy_a_guest_only_migrates(stage: FailoverStage) -> None:
    assert refusals(stage, Switchover("pve01", "101")) == ("none of the selected guests can be migrated to pve01",)

    assert start(stage, Migrate("pve01", "101")).state is RunState.DONE
    assert stage.runs[101] == "pve01"


def test_a_machine_that_is_replicated_elsewhere_goes_live_only_if_forced(stage: FailoverStage) -> None:
    start(stage, Migrate("pve01", "101"))
    assert [line for _, line in stage.asked if " migrate " in line] == [
        "qm migrate 101 pve01 --online 1 --with-local-disks 1 --force 1 --with-conntrack-state 1"
    ]


def test_disks_on_files_go_along_and_a_target_they_could_fill_is_named(stage: FailoverStage) -> None:
    stage.cluster.vm(110, "pve01", "scsi0: files:110/vm-110-disk-0.qcow2,size=32G\nide2: nas:iso/x.iso,media=cdrom\n")
    rows = "local-zfs zfspool active 9 1 8 1%\nnas nfs active 9 1 8 1%\n"
    listed = f"Name Type Status Total Used Available %\nfiles dir active 9 1 {20 * 2**20} 1%\n{rows}"
    stage.world["pve03"].overrides["room-storages"] = (0, listed, "")

    assert refusals(stage, Switchover("pve03", "110")) == ("none of the selected guests can be migrated to pve03",)
    (move,) = start(stage, Migrate("pve03", "110")).guests

    assert stage.places[110] == "pve03"
    assert move.why == "storage files on pve03 would be 12.0 GiB too small if the guest's disks filled up"


def test_an_encrypted_disk_goes_live_where_no_stream_can_take_it(stage: FailoverStage) -> None:
    """QEMU itself carries it over. A chip's state and what a replication job brings are sent as streams."""
    stage.cluster.pools.encrypted = {"pve03"}
    stage.world["pve03"].overrides["storage-version"] = (0, "9.1.1", "")
    old = "is encrypted, and pve03 cannot send it: libpve-storage-perl 9.1.3 is required, but 9.1.1 is installed"

    assert staying(stage, Migrate("pve01", "101")) == []
    assert staying(stage, Migrate("pve02", "101")) == [f"ZFS volume rpool/data/vm-101-disk-0 {old}"]
    stage.cluster.shared.confs[("pve03", "qemu", 101)] += "tpmstate0: local-zfs:vm-101-disk-1,size=4M\n"
    stage.cluster.pools.volume("pve03", "vm-101-disk-1")
    assert staying(stage, Migrate("pve01", "101")) == [f"ZFS volume rpool/data/vm-101-disk-1 {old}"]


def test_nor_does_it_go_with_snapshots_that_would_stay_behind(stage: FailoverStage) -> None:
    stage.cluster.shared.confs[("pve03", "qemu", 101)] += (
        "\n[before]\nscsi0: local-zfs:vm-101-disk-0,size=4G\nsnaptime: 1\n"
    )

    (one,) = staying(stage, Migrate("pve01", "101"))
    assert "fab replication.create 101 pve01" in one
    assert staying(stage, Migrate("pve02", "101")) == [], "its copy there has them"

    stage.world["pve03"].vms[101] = "stopped"
    assert staying(stage, Migrate("pve01", "101")) == []


def test_a_copy_that_comes_whole_needs_its_room(stage: FailoverStage) -> None:
    """The old disk was set aside, and still takes its own."""
    assert start(stage, Salvage("pve02")).state is RunState.DONE
    stage.cluster.pools.free["pve02"] = 3 * 1024 * MIB

    assert staying(stage, Failback("pve02", "@all")) == [
        "not enough capacity on pve02: the guest needs 4.2 GiB in ZFS pool rpool, but only 2.8 GiB is available"
    ]
    assert staying(stage, Migrate("pve01", "101")) == []


@pytest.mark.parametrize(
    "cfg", ["", "local: 100-0\n\tdisable\n\ttarget pve03\n\n"], ids=["the job is gone", "it names no source"]
)
def test_old_disks_are_kept_whatever_has_become_of_the_job(stage: FailoverStage, cfg: str) -> None:
    stage.cluster.cfg = cfg

    assert start(stage, Salvage("pve02", "100")).state is RunState.DONE

    assert any("salvage-" in name for name in stage.cluster.pools.volumes["pve02"])


def test_an_old_cloud_init_image_does_not_stand_in_the_way_home(stage: FailoverStage) -> None:
    """It is never replicated, and a migration would trip over it."""
    confs = stage.cluster.shared.confs
    confs[("pve03", "qemu", 101)] += "ide2: local-zfs:vm-101-cloudinit,media=cdrom\n"
    stage.cluster.pools.volume("pve02", "vm-101-cloudinit")

    assert start(stage, Failback("pve02", "101")).state is RunState.DONE

    assert ("pve02", "zfs destroy rpool/data/vm-101-cloudinit") in stage.asked
    assert stage.places[101] == "pve02"


def test_what_has_no_last_writes_has_nothing_to_set_aside(stage: FailoverStage) -> None:
    report = planned(stage, Salvage("pve02", "101"))

    assert (report.steps, report.exit_code) == ((), 0)
    assert report.idle == "pve02 has no unreplicated data that replication would overwrite"
    assert report.next_command == "fab replication.status --guests 101"


@pytest.mark.parametrize(
    ("ha_guests", "command"),
    [
        ((), "fab guest.failback --to pve02"),
        ((100,), "fab guest.failback --to pve02"),
        ((100, 101), "fab replication.status"),
    ],
)
def test_salvage_suggests_a_failback_only_if_a_non_ha_guest_can_fail_back(
    stage: FailoverStage, ha_guests: tuple[int, ...], command: str
) -> None:
    stage.world.ha.resources = "".join(f"vm: {vmid}\n\tstate started\n\n" for vmid in ha_guests)
    stage.world.ha_cfg = stage.world.ha.resources

    assert start(stage, Salvage("pve02")).next_command == command
    assert planned(stage, Salvage("pve02")).next_command == command
    assert bool(planned(stage, Failback("pve02", "@all")).refusals) is ("failback" not in command)


def test_where_a_nodes_disks_were_not_read_nobody_says_that_there_is_nothing(stage: FailoverStage) -> None:
    stage.world.kill("pve03")

    assert refusals(stage, Salvage("pve02", "101"))


def test_a_guest_that_still_runs_there_keeps_its_disks(stage: FailoverStage) -> None:
    stage.world["pve02"].ghosts.add(100)

    assert refusals(stage, Salvage("pve02", "100")) == ("aside/100: guest 100 is running on pve02",)


@pytest.mark.sweep
def test_killed_and_resumed_every_guest_is_in_one_place(tmp_path: Path) -> None:
    for moment in kill_points(tmp_path, Failback("pve02", "101")).each():
        stage = returned(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage, Failback("pve02", "101"), kill_at=moment)
        report = takeover.take_up(stage.process("two"), Failback)
        assert report is None or (report.state, stage.places[101]) == (RunState.DONE, "pve02"), moment
        assert stage.runs.keys() == {100, 101}, moment
        assert stage.runs == stage.places, moment


@pytest.mark.sweep
def test_what_was_set_aside_gets_its_name_back_when_the_run_is_undone(tmp_path: Path) -> None:
    for moment in kill_points(tmp_path, Salvage("pve02")).each(6):
        stage = returned(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage, Salvage("pve02"), kill_at=moment)
        report = takeover.take_up(stage.process("two"), Salvage, runs.undo, sweep="undone")
        if report is not None:
            assert report.state is RunState.UNDONE, moment
            assert stage.cluster.pools.volumes["pve02"]["rpool/data/vm-100-disk-0"].written == 5 * MIB, moment
