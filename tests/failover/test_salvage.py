"""A guest whose node works and has lost its disks, in memory: it goes on from its copy, and no copy of it goes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import PlanReport, RunReport, RunState
from pvefleet.core.errors import NotNow
from pvefleet.engine import planning, runs
from pvefleet.failover.salvage import Salvage
from pvefleet.migration.migrate import Failback, Migrate, Switchover
from pvefleet.replication.delete import DeleteJob
from tests.support import takeover
from tests.support.failover_stage import FailoverStage, does
from tests.support.failover_world import FailoverWorld
from tests.support.kill_points import KillPoints
from tests.support.pending_imports import add_import
from tests.support.pools import DATA
from tests.support.replication_stage import copied, options
from tests.support.replication_world import HOUR
from tests.support.stage import Killed

RUN = "20261121-032104-0001"
MOVE = Switchover("pve03", "100")


def staged(folder: Path) -> FailoverStage:
    """pve02 was installed anew. The disk of its guest 100 is left on pve03, and an older one on pve01."""
    world = FailoverWorld()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    world.vm(100, "pve02", "scsi0: local-zfs:vm-100-disk-0,size=4G\n")
    world.job("100-0", "pve03", on="pve02", exists=False, synced=None)
    world.job("100-1", "pve01", on="pve02", exists=False, synced=None)
    copied(world, 100, "pve01", "pve03", age=HOUR)
    copied(world, 100, "pve03")
    return FailoverStage(folder, world, does, dead=set())


@pytest.fixture
def stage(tmp_path: Path) -> FailoverStage:
    return staged(tmp_path / "stage")


def planned(stage: FailoverStage, procedure: Any) -> PlanReport:
    return planning.plan(procedure, stage.process("plan").site().observe(procedure.reads), ()).report


def start(stage: FailoverStage, procedure: Any, *, kill_at: int | None = None) -> tuple[RunReport, int]:
    process = stage.process("one", kill_at=kill_at)
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    assert plan.report.refusals == (), plan.report
    return runs.start(plan, process.site(), RUN), process.moments


def test_it_runs_where_its_newest_copy_is(stage: FailoverStage) -> None:
    report, _ = start(stage, MOVE)

    assert report.state is RunState.DONE
    assert stage.places == stage.runs == {100: "pve03"}
    assert options(stage, "100-0").get("disable") == "1", "it would lead to where the disk was"
    assert "disable" not in options(stage, "100-1")
    assert any("fab replication.enable 100-0" in line for line in report.next)


def test_recovery_from_a_replica_ends_the_imports_on_all_replica_nodes(stage: FailoverStage) -> None:
    for node in ("pve01", "pve03"):
        add_import(stage.world[node], 100)

    start(stage, MOVE)

    assert stage.runs == {100: "pve03"}
    assert stage.world["pve01"].processes == stage.world["pve03"].processes == {}


def test_what_is_lost_is_agreed_to_by_a_text(stage: FailoverStage) -> None:
    plan = planned(stage, MOVE)

    (guest,) = plan.guests
    assert plan.confirmation == "recover 100 from replica"
    assert plan.impact == ("recovered from a replica: VM 100", "worst-case data loss: 300 s of writes (VM 100)")
    assert (guest.target, guest.copy_age, guest.lost) == ("pve03", 300, None)


def test_an_older_copy_is_not_the_one_to_go_on_from(stage: FailoverStage) -> None:
    (guest,) = planned(stage, Switchover("pve01", "100")).guests
    assert guest.why == "pve03 has a newer replica; use --to pve03"

    stage.world.kill("pve03")
    (guest,) = planned(stage, Switchover("pve01", "100")).guests
    assert guest.why == "pve03 could not be read and may have a newer replica"


@pytest.mark.parametrize("how", [Migrate, Failback])
def test_the_other_ways_name_the_one_that_works(stage: FailoverStage, how: Any) -> None:
    (guest,) = planned(stage, how("pve03", "100")).guests

    assert guest.why.endswith("start the guest from its replica: fab guest.switchover --guests 100 --to pve03")


def test_a_guest_under_ha_is_taken_from_it_first(stage: FailoverStage) -> None:
    stage.cluster.add("vm:100", "pve02")

    (guest,) = planned(stage, MOVE).guests
    assert (
        guest.why
        == "the guest is an HA resource; remove it from HA first and add it again afterwards: ha-manager remove vm:100"
    )


def test_disks_of_two_moments_are_taken_back_to_the_last_that_they_share(stage: FailoverStage) -> None:
    stage.cluster.shared.confs[("pve02", "qemu", 100)] += "scsi1: local-zfs:vm-100-disk-1,size=4G\n"
    copied(stage.cluster, 100, "pve01", "pve03", age=HOUR, disk=1)

    start(stage, MOVE)

    common = stage.cluster.pools.volumes["pve03"][f"{DATA}/vm-100-disk-1"].snapshots[0][0]
    done = [line for _, line in stage.asked if line.startswith("zfs ")]
    assert done == [f"zfs rollback -r {DATA}/vm-100-disk-0@{common}"]
    assert stage.runs == {100: "pve03"}


def test_disks_that_are_back_are_not_passed_over(stage: FailoverStage) -> None:
    """Its pool is imported while the plan is read."""
    process = stage.process("one")
    plan = planning.plan(MOVE, process.site().observe(MOVE.reads), ())
    copied(stage.cluster, 100, "pve02", age=60)

    with pytest.raises(NotNow):
        runs.start(plan, process.site(), RUN)

    assert stage.places == {100: "pve02"}


def test_nothing_is_set_aside_that_is_all_there_is(stage: FailoverStage) -> None:
    report = planned(stage, Salvage("pve03"))

    assert (report.steps, report.refusals) == ((), ())


def test_its_last_copy_stays_and_one_that_is_older_may_go(stage: FailoverStage) -> None:
    assert planned(stage, DeleteJob("100-0")).refusals == ("JOB-E-0012:100",)
    assert planned(stage, DeleteJob("100-1")).refusals == ()


@pytest.mark.sweep
def test_killed_and_resumed_it_is_in_one_place(tmp_path: Path) -> None:
    calm = staged(tmp_path / "calm")
    points = KillPoints(calm)
    site = points.process.site()
    runs.start(planning.plan(MOVE, site.observe(MOVE.reads), ()), site, RUN)
    for moment in points.each():
        stage = staged(tmp_path / f"killed-{moment}")
        with pytest.raises(Killed):
            start(stage, MOVE, kill_at=moment)
        report = takeover.take_up(stage.process("two"), Switchover)
        assert report is None or (report.state, stage.places) == (RunState.DONE, calm.places), moment
        assert stage.places.keys() == {100}, moment
        assert stage.twice == [], moment
        assert stage.runs in ({}, stage.places), moment
        assert set(stage.cluster.pools.volumes["pve03"]) == {f"{DATA}/vm-100-disk-0"}, moment


def test_writes_on_the_former_owner_are_kept_after_ha_moved_the_guest_without_disks(stage: FailoverStage) -> None:
    volumes = [volume for name, volume in stage.cluster.pools.volumes["pve03"].items() if "-100-" in name]
    for volume in volumes:
        volume.written, volume.snapshots = 2**20, volume.snapshots[:1]

    start(stage, MOVE)

    assert (stage.runs, {volume.written for volume in volumes}) == ({100: "pve03"}, {2**20})


def test_a_snapshot_that_only_the_former_owner_has_is_not_rolled_back(stage: FailoverStage) -> None:
    stage.cluster.pools.snapshot("vm-100-disk-0", "before-upgrade", 10, "pve03")

    (guest,) = planned(stage, MOVE).guests

    assert not guest.target
    assert "keep that data: mv /etc/pve/nodes/pve02/qemu-server/100.conf /etc/pve/nodes/pve03/" in guest.why
