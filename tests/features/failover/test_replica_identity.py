"""Tests that a guest starts only from its own replica, and never from that of an earlier guest with its VMID."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.findings.failover import REPLICA_OF_UNKNOWN_GUEST
from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.failover.decision import Decision
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guests.placement.node_fit import can_recover
from pvefleet.features.migration.migrate_and_failback import Switchover
from pvefleet.model.guests.inventory import guest_inventory
from tests.support.failover_stage import make_failback_stage, stage_with_dead_node
from tests.support.failover_world import SECONDS_SINCE_FAILURE, failover_facts, make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.replication import DAY, HOUR
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.scenarios.failover import FAILOVER, disabled_jobs, plan_failover, run_failover
from tests.support.stage_operator import StageOperator

FAILED_AT = int(NOW) - SECONDS_SINCE_FAILURE
ACCEPTED = f"{REPLICA_OF_UNKNOWN_GUEST}:100"
DISK = "scsi0: local-zfs:vm-100-disk-0,size=4G\n"


def created(age: int) -> str:
    """Return the configuration lines of an onboot VM that was created *age* seconds before the failure."""
    return f"meta: creation-qemu=10.0.2,ctime={FAILED_AT - age}\nonboot: 1\n"


def registered(age: int) -> str:
    """Return the configuration lines of an onboot guest that got its uid *age* seconds before the failure."""
    return f"meta: rtime={(FAILED_AT - age) * 1000},uid={'a' * 20}\nonboot: 1\n"


def world_with(text: str, *, replica_age: int, has_job: bool = True) -> World:
    """Return a cluster whose dead node has VM 100, with a replica on pve03."""
    world = make_failover_world()
    world.guest(100, {"pve03": replica_age}, text)
    if not has_job:
        world.cfg = ""
    return world


def decide(world: World, *accepted: str, to: str = "") -> Decision:
    return decide_failover(failover_facts(world), FailoverOptions("pve02", to), frozenset(accepted))


def risks(decision: Decision) -> list[str]:
    return [risk.code for guest in decision.staying for risk in guest.risks]


@pytest.mark.parametrize("has_job", [False, True], ids=["no job", "new job that has not run"])
@pytest.mark.parametrize("gap", [2, DAY])
def test_a_guest_does_not_start_from_the_replica_of_a_destroyed_guest(gap: int, has_job: bool) -> None:
    world = world_with(created(HOUR), replica_age=HOUR + gap, has_job=has_job)

    decision = decide(world, ACCEPTED)

    assert decision.going == ()
    (why,) = (rejected.why for rejected in decision.staying[0].rejected if rejected.node == "pve03")
    assert why.startswith("the replica belongs to an earlier guest with VMID 100")


def test_a_guest_starts_from_its_own_replica_beside_that_of_a_destroyed_guest() -> None:
    world = make_failover_world()
    world.guest(100, {"pve01": 60}, created(HOUR))
    world.replicated(100, 0, DAY, "pve03")

    assert [guest.target for guest in decide(world).going] == ["pve01"]
    assert decide(world, ACCEPTED, to="pve03").going == ()


@pytest.mark.parametrize(
    "text",
    ["onboot: 1\n", "meta: ctime=soon\nonboot: 1\n", created(400 * DAY), created(60), registered(HOUR)],
    ids=["no meta line", "invalid meta line", "clone or restored VM", "replicated in its first second", "with a uid"],
)
def test_a_guest_with_a_job_is_rescued_without_an_acceptance(text: str) -> None:
    (guest,) = decide(world_with(text, replica_age=60)).going

    assert (guest.target, guest.start, guest.stale) == ("pve03", True, ())


@pytest.mark.parametrize(
    ("text", "has_job", "cause"),
    [
        ("onboot: 1\n", False, "the guest has no replication job to pve03"),
        (created(400 * DAY), False, "the guest has no replication job to pve03"),
        (registered(60), True, "before this guest was registered"),
        (created(-300), True, "a clock that was ahead"),
    ],
    ids=["no job", "clone without a job", "registered after the replica", "created after the failure"],
)
def test_a_replica_that_may_belong_to_an_earlier_guest_needs_an_acceptance(
    text: str, has_job: bool, cause: str
) -> None:
    world = world_with(text, replica_age=HOUR, has_job=has_job)

    (risk,) = decide(world).staying[0].risks

    assert (risk.code, cause in risk.why) == (REPLICA_OF_UNKNOWN_GUEST, True)
    assert [guest.target for guest in decide(world, ACCEPTED).going] == ["pve03"]


@pytest.mark.slow
def test_a_container_without_a_job_needs_an_acceptance_and_blocks_no_other_guest(tmp_path: Path) -> None:
    world = make_failover_world()
    world.ct(100, "pve02", "rootfs: local-zfs:subvol-100-disk-0,size=4G\n")
    world.pools.snapshot("subvol-100-disk-0", f"__replicate_100-0_{FAILED_AT - HOUR}__", HOUR, "pve03")
    world.guest(101, {"pve03": 60})
    stage = stage_with_dead_node(tmp_path, world)

    plan = plan_failover(stage.process("one"))

    assert (plan.report.refusals, [guest.vmid for guest in plan.premise.going]) == ((), [101])
    (finding,) = (finding for finding in plan.report.findings if finding.code == REPLICA_OF_UNKNOWN_GUEST)
    assert finding.commands == (f"fab guest.failover pve02 --accept {ACCEPTED}=REASON",)
    report = run_failover(stage.process("two"), FAILOVER, Accept(REPLICA_OF_UNKNOWN_GUEST, "100", "checked"))
    assert (report.state, stage.world.owners) == (RunState.DONE, {100: "pve03", 101: "pve03"})


def test_a_job_that_has_a_replica_on_its_target_does_not_explain_one_on_another_node() -> None:
    world = make_failover_world()
    world.guest(100, {"pve01": 60})
    world.replicated(100, 0, DAY, "pve03")

    assert risks(decide(world, to="pve03")) == [REPLICA_OF_UNKNOWN_GUEST]


def reused_vmid_world(text: str, *, replica_age: int, conf_age: int, jobs_age: int) -> World:
    """Return a cluster with VM 100. The ages of its replica, its file and replication.cfg are those at the failure."""
    world = world_with(text, replica_age=replica_age)
    world.conf_changed_at[100] = FAILED_AT - conf_age
    world.cfg_age = SECONDS_SINCE_FAILURE + jobs_age
    return world


@pytest.mark.parametrize("text", ["onboot: 1\n", created(400 * DAY)], ids=["no creation time", "clone or restored VM"])
@pytest.mark.parametrize(
    ("replica_age", "conf_age", "jobs_age"),
    [(60, 59, 58), (3 * DAY, 2 * DAY, HOUR), (3 * DAY, HOUR, 100 * DAY)],
    ids=["reused at once", "reused after a day", "restored over a guest with a job"],
)
def test_the_replica_of_a_job_that_may_never_have_succeeded_needs_an_acceptance(
    text: str, replica_age: int, conf_age: int, jobs_age: int
) -> None:
    world = reused_vmid_world(text, replica_age=replica_age, conf_age=conf_age, jobs_age=jobs_age)

    assert (decide(world).going, risks(decide(world))) == ((), [REPLICA_OF_UNKNOWN_GUEST])
    assert [guest.target for guest in decide(world, ACCEPTED).going] == ["pve03"]


@pytest.mark.parametrize(
    ("text", "conf_age", "jobs_age"),
    [
        ("onboot: 1\n", 600, -60),
        ("lock: backup\n", 5, 600),
        (registered(HOUR), 5, -60),
        (f"parent: old\n\n[old]\n{DISK}snaptime: {FAILED_AT - HOUR}\n", 5, -60),
    ],
    ids=["older configuration", "older job", "older uid", "older snapshot"],
)
def test_a_guest_that_is_known_to_be_older_than_its_replica_needs_no_acceptance(
    text: str, conf_age: int, jobs_age: int
) -> None:
    world = reused_vmid_world(text, replica_age=600, conf_age=conf_age, jobs_age=jobs_age)

    assert [guest.target for guest in decide(world).going] == ["pve03"]


@pytest.mark.parametrize(("conf_age", "is_moved"), [(570, True), (500, False)], ids=["migrated", "replaced afterwards"])
def test_a_migration_vouches_for_its_replica_until_the_configuration_changes(conf_age: int, is_moved: bool) -> None:
    world = reused_vmid_world("onboot: 1\n", replica_age=600, conf_age=conf_age, jobs_age=conf_age)
    upid = f"UPID:pve03:00001000:00002000:{FAILED_AT - 601:08X}:qmigrate:100:root@pam:"
    world.finished_tasks["pve03"] = [f"{upid} {FAILED_AT - 565:08X} OK"]

    decision = decide_failover(facts_for(FAILOVER, world), FailoverOptions("pve02"))

    assert bool(decision.going) is is_moved


@pytest.mark.parametrize(("guest_age", "fits"), [(HOUR, False), (2 * DAY, True)])
def test_forecasts_do_not_count_the_replica_of_a_destroyed_guest(guest_age: int, fits: bool) -> None:
    facts = failover_facts(world_with(created(guest_age), replica_age=DAY))
    (guest,) = guest_inventory(facts).guests

    drill = decide_failover(facts, FailoverOptions("pve02"), hypothetical=True)

    assert (can_recover(facts, guest, "pve03").may_try, bool(drill.going)) == (fits, fits)


def plan_switchover(directory: Path, text: str, *accepts: Accept, has_job: bool) -> planning.Planned:
    """Plan the recovery of VM 100, whose node is online but has lost the disk, from a replica that is a day old."""
    world = make_failover_world()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    world.vm(100, "pve02", text + DISK)
    world.replicated(100, 0, DAY, "pve03")
    if has_job:
        world.job("100-0", "pve03", on="pve02", exists=False, synced=None)
    context = stage_with_dead_node(directory, world).process("one").run_context()
    return planning.plan(Switchover("pve03", "100"), facts_for(Switchover("pve03", "100"), context, accepts), accepts)


def test_a_switchover_does_not_recover_a_guest_from_the_replica_of_a_destroyed_guest(tmp_path: Path) -> None:
    report = plan_switchover(tmp_path, created(HOUR), has_job=True).report

    assert report.steps == ()
    assert "the replica belongs to an earlier guest with VMID 100" in report.guests[0].why


def test_a_switchover_needs_an_acceptance_for_a_replica_without_a_job(tmp_path: Path) -> None:
    refused = plan_switchover(tmp_path / "refused", "", has_job=False).report
    accept = Accept(REPLICA_OF_UNKNOWN_GUEST, "100", "checked")
    accepted = plan_switchover(tmp_path / "accepted", "", accept, has_job=False).report

    assert refused.steps == ()
    (finding,) = (finding for finding in refused.findings if finding.code == REPLICA_OF_UNKNOWN_GUEST)
    assert finding.commands == (f"fab guest.switchover --guests 100 --to pve03 --accept {ACCEPTED}=REASON",)
    assert (accepted.refusals, accepted.confirmation) == ((), "recover 100 from replica")


def test_the_replica_of_a_disabled_job_has_its_true_age() -> None:
    world = world_with("", replica_age=30 * DAY)
    assert world.cfg is not None
    world.cfg = world.cfg.replace("\ttarget", "\tdisable\n\ttarget")

    assert [guest.lost for guest in decide(world).going] == [30 * DAY]


def test_the_replica_on_the_former_target_of_a_job_has_its_true_age() -> None:
    world = world_with("", replica_age=30 * DAY)
    assert world.cfg is not None
    world.cfg = world.cfg.replace("pve03", "pve01")

    assert [(guest.target, guest.lost) for guest in decide(world).going] == [("pve03", 30 * DAY)]


def test_a_guest_whose_disks_have_changed_since_the_replication_stays_in_place() -> None:
    world = make_failover_world()
    world.guest(100, {"pve03": 60}, "scsi1: local-zfs:vm-100-disk-1,size=4G\n")
    world.guest(101, {"pve03": 60}, "scsi1: local-zfs:vm-101-disk-1,replicate=0,size=4G\n")
    world.replicated(101, 1, 30 * DAY, "pve03")
    world.guest(102, {"pve03": 60}, "scsi1: local-lvm:vm-102-disk-0,size=4G\n")
    world.guest(103, {"pve03": 60}, "scsi1: nas:103/vm-103-disk-0.raw,size=4G\n")
    world.guest(104, {"pve03": 60}, "scsi1: local-zfs:vm-104-disk-1,size=4G\n")
    world.replicated(104, 1, 30 * DAY, "pve03")
    world.guest(105, {"pve03": 60})

    assert [guest.vmid for guest in decide(world).going] == [105]


@pytest.mark.parametrize(("node", "state"), [("pve02", "SUSPENDED"), ("pve02", ""), ("pve03", "SUSPENDED")])
def test_a_replica_in_an_unavailable_pool_is_neither_salvaged_nor_overwritten(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node: str, state: str
) -> None:
    stage = make_failback_stage(tmp_path)
    stage.world.pools.unavailable = {(node, "rpool"): state}
    operator = StageOperator(stage, monkeypatch)

    operator.change(Salvage("pve02"))
    assert operator.last.exit_code == 3, operator.transcript
    operator.type("fab replication.enable 100-0")
    assert operator.last.exit_code == 3, operator.transcript
    assert disabled_jobs(stage) == {"100-0", "101-0"}
