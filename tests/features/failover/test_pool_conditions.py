"""Plans with unavailable pools, thick volumes, unloaded keys and replicas that were only read."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.decision import Decision
from pvefleet.features.failover.findings import failover_row
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guests.replicas import last_copy
from pvefleet.features.migration.migrate_and_failback import Failback, Switchover
from pvefleet.features.replication.delete import DeleteJob
from pvefleet.features.replication.run import RunJob
from pvefleet.features.replication.update import EnableJob
from tests.support.failover_stage import make_failback_stage, make_proof
from tests.support.failover_world import failover_facts, make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA, GIB
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.plans import facts_for, facts_to_answer

DISK = "vm-100-disk-0"


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    """VMs 100 and 101 were failed over to pve03. pve02 is back, with unreplicated data of VM 100."""
    return make_failback_stage(tmp_path)


@pytest.fixture
def world() -> World:
    """pve02 is down, and its VM 100 has a replica on pve03."""
    world = make_failover_world()
    world.guest(100, {"pve03": 120})
    return world


def plan(stage: Stage, procedure: Any, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, stage.world, accepts), accepts).report


def run(stage: Stage, procedure: Any, name: str = "one") -> RunReport:
    site = stage.process(name).run_context()
    planned = planning.plan(procedure, facts_for(procedure, site), ())
    assert planned.report.refusals == ()
    return runs.start(planned, site, f"20261121-032104-{name}")


def decide(world: World, *accepted: str) -> Decision:
    question = partial(decide_failover, options=FailoverOptions("pve02"), accepted=frozenset(accepted))
    return question(facts_to_answer(question, world, plan_reads(Failover)))


def salvaged(stage: Stage) -> list[str]:
    return sorted(name.split("-", 2)[2] for name in stage.world.pools.volumes["pve02"] if "/salvage-" in name)


def add_disk(stage: Stage, vmid: int) -> None:
    stage.world.shared.confs["pve03", "qemu", vmid] += f"scsi1: local-zfs:vm-{vmid}-disk-1,size=4G\n"


@pytest.mark.parametrize("node", ["pve02", "pve03"], ids=["target", "owner"])
@pytest.mark.parametrize(("state", "command"), [("SUSPENDED", "clear"), ("", "import")])
@pytest.mark.parametrize(
    "procedure", [Salvage("pve02"), EnableJob("100-0"), DeleteJob("100-0"), Failback("pve02", "100")], ids=repr
)
def test_an_unavailable_pool_is_not_read_as_empty(
    stage: Stage, procedure: Any, node: str, state: str, command: str
) -> None:
    stage.world.pools.unavailable[node, "rpool"] = state

    report = plan(stage, procedure)

    assert report.refusals
    assert f"ZFS pool rpool on {node} is {state or 'not imported'}" in repr(report)
    assert f"zpool {command} rpool" in repr(report)


def test_a_reinstalled_node_with_an_empty_pool_has_nothing_to_lose(stage: Stage) -> None:
    stage.world.pools.volumes["pve02"] = {}

    for procedure in (Salvage("pve02"), EnableJob("100-0"), DeleteJob("100-0"), Failback("pve02", "100")):
        assert plan(stage, procedure).refusals == ()


@pytest.mark.slow
def test_an_unavailable_pool_does_not_block_guests_in_another_pool(stage: Stage) -> None:
    world = stage.world
    for node in world.nodes:
        world[node].overrides["replication-storages"] = (0, f"{ALL_STORAGES}zfspool: tank\n\tpool tank\n", "")
    world.vm(102, "pve03", "scsi0: tank:vm-102-disk-0,size=4G\n")
    world.job("102-0", "pve02", on="pve03", exists=False, disable=True)
    world.pools.unavailable["pve02", "tank"] = "SUSPENDED"
    for procedure in (EnableJob("101-0"), DeleteJob("101-0"), Failback("pve02", "101")):
        assert plan(stage, procedure).refusals == ()

    report = run(stage, Salvage("pve02"))

    assert (report.state, salvaged(stage)) == (RunState.PARTLY, [DISK])
    assert "ZFS pool tank on pve02 is SUSPENDED" in repr(report.steps)


@pytest.mark.parametrize(("node", "is_safe"), [("pve02", False), ("pve01", True)])
def test_an_unavailable_pool_blocks_the_removal_of_a_replication_target_only(
    stage: Stage, node: str, is_safe: bool
) -> None:
    stage.world.pools.unavailable[node, "rpool"] = ""

    assert last_copy.data_survives_node_removal(failover_facts(stage.world), nodes=(node,)).met is is_safe


def test_switchover_from_an_unavailable_pool_needs_a_stopped_guest_and_consent(stage: Stage) -> None:
    stage.world.pools.unavailable["pve03", "rpool"] = "SUSPENDED"
    switchover = Switchover("pve02", "101")
    assert "still running on pve03" in plan(stage, switchover).guests[0].why

    stage.world["pve03"].vms[101] = "stopped"

    assert plan(stage, switchover).refusals == ("FOV-W-0026:pve03",)
    assert plan(stage, switchover, Accept("FOV-W-0026", "pve03", "the disks are dead")).refusals == ()


def test_failover_holds_back_only_the_guest_that_may_have_a_newer_replica(world: World) -> None:
    world.guest(101, {"pve01": 60, "pve03": 300})
    world.pools.unavailable["pve01", "rpool"] = "SUSPENDED"
    facts = replace(world.facts(*plan_reads(Failover)), proofs=(make_proof("pve02"),))

    report = planning.plan(Failover(FailoverOptions("pve02")), facts, ()).report

    assert report.refusals == ()
    assert {guest.guest: guest.target for guest in report.guests} == {100: "pve03", 101: ""}
    assert len(decide(world, "FOV-W-0030:101").going) == 2


@pytest.mark.parametrize("files", ["unchanged", ""])
def test_failover_uses_a_replica_whose_files_may_only_have_been_read(world: World, files: str) -> None:
    replica = world.pools.volume("pve03", DISK, written=442368)
    replica.size, replica.files = None, files

    (guest,) = decide(world).going

    assert guest.back == ()
    assert ("reading files or mounting" in failover_row(guest, "pve02").why) is not bool(files)


def test_failover_names_the_snapshots_that_its_rollback_destroys(world: World) -> None:
    world.pools.volume("pve03", DISK).snapshots.insert(0, ("older", 1, 9000))
    world.pools.snapshot(DISK, "autosnap_hourly", 1, "pve03")

    (guest,) = decide(world).going

    why = failover_row(guest, "pve02").why
    assert "the rollback destroys newer snapshots on pve03: autosnap_hourly" in why
    assert "older" not in why


def test_failover_reports_a_small_change_of_a_replica(world: World) -> None:
    replica = world.pools.volume("pve03", DISK, written=65536)
    replica.size, replica.files = None, "changed"

    assert "KiB written" in decide(world).staying[0].why
    assert decide(world, "FOV-W-0011:100").going[0].back == (f"{DATA}/{DISK}",)


@pytest.mark.parametrize("snapshot", ["manual", f"__replicate_101-0_{int(NOW) - 60}__"])
def test_an_unreplicated_snapshot_needs_salvage_and_blocks_enabling_its_replication_job(
    stage: Stage, snapshot: str
) -> None:
    stage.world.pools.snapshot("vm-101-disk-0", snapshot, 60, "pve02")

    assert plan(stage, Salvage("pve02", "101")).steps
    assert plan(stage, EnableJob("101-0")).refusals == ("JOB-E-0005:101-0",)


@pytest.mark.slow
@pytest.mark.parametrize("was_replicated", [True, False])
def test_salvage_saves_a_detached_disk_but_not_one_that_another_guest_uses(stage: Stage, was_replicated: bool) -> None:
    """A replication deletes only the detached disks that have a snapshot of its job."""
    stage.world.pools.volume("pve02", "vm-101-disk-1")
    if was_replicated:
        stage.world.pools.snapshot("vm-101-disk-1", f"__replicate_101-0_{int(NOW) - 60}__", 60, "pve02")
    stage.world.pools.volume("pve02", "vm-101-disk-2")
    stage.world.vm(200, "pve02", "scsi0: local-zfs:vm-101-disk-2,size=4G\n")
    assert plan(stage, EnableJob("101-0")).refusals == ("JOB-E-0005:101-0",) * was_replicated

    run(stage, Salvage("pve02", "101"))

    assert sorted(salvaged(stage)) == ["vm-101-disk-0", "vm-101-disk-1"]


def test_salvage_reports_a_disk_that_never_reached_the_new_owner(stage: Stage) -> None:
    add_disk(stage, 101)
    stage.world.pools.volume("pve02", "vm-101-disk-1", written=4096)

    assert "pve02 may have the last copy" in plan(stage, Salvage("pve02", "101")).refusals[0]


def test_salvage_leaves_the_only_disk_of_a_guest_without_replication(stage: Stage) -> None:
    stage.world.vm(200, "pve03", "scsi0: local-zfs:vm-200-disk-0,size=4G\n")
    stage.world.pools.volume("pve02", "vm-200-disk-0", written=4096)

    report = plan(stage, Salvage("pve02", "200"))

    assert (report.refusals, report.steps) == ((), ())


@pytest.mark.parametrize("procedure", [RunJob("101-0"), Switchover("pve02", "101")], ids=repr)
def test_a_pruned_snapshot_left_on_the_replica_is_reported_but_does_not_block(stage: Stage, procedure: Any) -> None:
    stage.world.cfg = (stage.world.cfg or "").replace("\tdisable\n", "")
    stage.world.pools.volume("pve02", "vm-101-disk-0").snapshots.insert(0, ("auto-daily", 1, 900))

    report = plan(stage, procedure)

    assert (report.refusals, [finding.code for finding in report.findings]) == ((), ["JOB-I-0014"])


def test_a_thick_replica_fails_over_in_a_full_pool_because_of_its_reservation(world: World) -> None:
    world.pools.free["pve03"] = 0
    assert not decide(world).going

    world.pools.volume("pve03", DISK, reservation=4 * GIB)

    assert decide(world).going


@pytest.mark.slow
def test_salvage_releases_a_reservation_and_its_undo_restores_it(stage: Stage) -> None:
    volume, salvage = stage.world.pools.volume("pve02", DISK, reservation=4 * GIB), Salvage("pve02")
    (lane,) = salvage.lanes(salvage.premise(failover_facts(stage.world)))

    assert (run(stage, salvage).state, volume.reservation) == (RunState.DONE, 0)
    assert lane.steps[0].undo is not None
    assert lane.steps[0].undo.act[0].argv[-2:] == (f"{DATA}/{DISK}", str(4 * GIB))


def test_a_replica_that_does_not_fit_is_refused_with_a_remedy(stage: Stage) -> None:
    pools = stage.world.pools
    pools.volumes["pve02"], pools.free["pve02"] = {}, GIB
    pools.volume("pve02", f"salvage-1-{DISK}", reservation=4 * GIB)

    assert plan(stage, EnableJob("100-0")).refusals == ("JOB-E-0003:pve02",)
    assert plan(stage, Failback("pve02", "100")).guests[0].why.endswith(f"refreservation=none {DATA}/salvage-1-{DISK}")


def test_failover_does_not_start_a_guest_whose_encryption_key_is_not_loaded(world: World) -> None:
    world.guest(101, {"pve03": 120})
    world.pools.volume("pve03", DISK).locked = True

    (guest,) = decide(world).staying

    assert "is not loaded on pve03" in guest.why
    assert [guest.start for guest in decide(world, "FOV-W-0029:100").going] == [False, True]


def test_failback_needs_the_zfs_encryption_key_loaded_on_its_target(stage: Stage) -> None:
    stage.world.pools.volume("pve02", "vm-101-disk-0").locked = True

    assert "zfs load-key" in plan(stage, Failback("pve02", "101")).guests[0].why


@pytest.mark.slow
def test_salvage_of_a_busy_volume_keeps_the_disks_together_and_can_be_repeated(stage: Stage) -> None:
    add_disk(stage, 100)
    stage.world.add_replicas(100, "pve02", "pve03", disk=1)
    busy = stage.fail("zfs rename.*disk-1")

    report = run(stage, Salvage("pve02"))

    assert salvaged(stage) == []
    assert "run the command again" in repr(report.steps)
    assert "guest.salvage pve02" in repr(report.next)
    busy.remove()
    report = run(stage, Salvage("pve02"), "two")
    assert salvaged(stage) == [DISK, "vm-100-disk-1"]
    assert "vgchange -an" in repr(report.next)


@pytest.mark.parametrize(("selector", "suggested"), [("100", "100"), ("100,101", "101"), ("@all", "@all,-100")])
def test_the_salvage_hint_for_an_unreadable_owner_never_suggests_an_empty_selection(
    stage: Stage, selector: str, suggested: str
) -> None:
    stage.world["pve03"].overrides["zfs-datasets"] = (124, "", "")

    with pytest.raises(Refused) as refusal:
        Salvage("pve02", selector).premise(failover_facts(stage.world))

    assert refusal.value.hint.endswith(f"--guests {suggested}")
