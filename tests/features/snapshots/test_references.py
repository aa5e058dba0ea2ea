"""ZFS holds, clones, bookmarks and unavailable storages block deletions and rollbacks in the plan."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.snapshots.apply import ApplySnapshots
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.delete import DeleteSnapshots
from pvefleet.features.snapshots.delete_checks import Series
from pvefleet.features.snapshots.retention import Keep
from tests.support.fixes import fix_problem
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for
from tests.support.scenarios.delete_snapshots import prune
from tests.support.scenarios.snapshots_rollback_guest import RUN, make_rollback, world_with_three_snapshots

DISK = "rpool/data/vm-100-disk-0"
SYNC = "__replicate_100-0_1794999700__"
TXG = {"one": 1000, "two": 1001, "three": 1002, SYNC: 1003}
DELETE = DeleteSnapshots(guests="100", snapshot="two")
PRUNE = prune(Keep(last=1), Series(match="*"))
APPLY = ApplySnapshots(CreateSnapshots("@all", "next"), PRUNE)
NEWER = Accept("SNT-W-0016", "100", "not needed")


def answer(cluster: World, rows: str = "", holds: str = "", node: str = "pve01") -> World:
    cluster[node].overrides["zfs-references"] = (0, f"rpool\t1\t-\t-\n{rows}@holds\n{holds}", "")
    return cluster


def hold(cluster: World, name: str, tag: str = "off site", node: str = "pve01") -> World:
    return answer(
        cluster, f"{DISK}@{name}\t{TXG[name]}\t1\t-\n", f"{DISK}@{name}\t{tag}\tMon Dec 28 07:34 2026\n", node
    )


def replicated() -> World:
    cluster = world_with_three_snapshots(replicated=True)
    cluster.pools.snapshot("vm-100-disk-0", SYNC, 300, "pve01")
    source, replica = (cluster.pools.volume(node, "vm-100-disk-0") for node in ("pve01", "pve02"))
    replica.snapshots = list(source.snapshots)
    return cluster


def plan(cluster: World, procedure: Procedure[Any], *accepts: Accept) -> planning.Planned:
    return planning.plan(procedure, facts_for(procedure, cluster.guest_facts, accepts), accepts)


def blocker(planned: planning.Planned, key: str) -> Finding:
    assert planned.report.refusals == (key,)
    (finding,) = (finding for finding in planned.report.findings if f"{finding.code}:{finding.subject}" == key)
    assert fix_problem(finding) == ""
    return finding


def run(stage: Stage, procedure: Procedure[Any], *accepts: Accept) -> RunState:
    site = stage.process("one").run_context()
    planned = planning.plan(procedure, facts_for(procedure, site, accepts), accepts)
    assert planned.report.refusals == ()
    return runs.start(planned, site, RUN).state


DELETES_TWO = pytest.mark.parametrize(
    ("procedure", "accepts"),
    [(DELETE, ()), (PRUNE, ()), (make_rollback("one"), (NEWER,))],
    ids=["delete", "prune", "rollback"],
)


@DELETES_TWO
def test_a_zfs_hold_or_clone_blocks_the_deletion_of_a_snapshot(
    procedure: Procedure[Any], accepts: tuple[Accept, ...]
) -> None:
    held = plan(hold(world_with_three_snapshots(), "two"), procedure, *accepts)
    cloned = plan(answer(world_with_three_snapshots(), f"{DISK}@two\t1001\t0\trpool/inspect\n"), procedure, *accepts)

    assert blocker(held, "SNT-E-0035:100/two").commands == (f"zfs release 'off site' {DISK}@two",)
    assert blocker(cloned, "SNT-E-0035:100/two").commands == ("zfs list -o name,origin,used,mountpoint rpool/inspect",)


@DELETES_TWO
def test_deleting_a_snapshot_that_is_held_on_the_replica_is_refused_unless_accepted(
    procedure: Procedure[Any], accepts: tuple[Accept, ...]
) -> None:
    cluster = hold(replicated(), "two", node="pve02")

    assert "on pve02: zfs release" in blocker(plan(cluster, procedure, *accepts), "SNT-W-0037:100/two").fix
    assert plan(cluster, procedure, *accepts, Accept("SNT-W-0037", "", "known")).report.refusals == ()


@DELETES_TWO
def test_deleting_snapshots_warns_once_if_the_holds_on_a_replica_are_unreadable(
    procedure: Procedure[Any], accepts: tuple[Accept, ...]
) -> None:
    cluster = replicated()
    cluster["pve02"].overrides["zfs-references"] = (124, "", "")

    report = plan(cluster, procedure, *accepts).report

    assert report.refusals == ()
    assert [finding.subject for finding in report.findings if finding.code == "SNT-W-0039"] == ["pve02"]


@pytest.mark.slow
@DELETES_TWO
def test_a_snapshot_deletion_waits_for_a_running_zfs_send(
    procedure: Procedure[Any], accepts: tuple[Accept, ...], tmp_path: Path
) -> None:
    stage = Stage(tmp_path / "stage", hold(world_with_three_snapshots(), "two", ".send-283-1"))
    before_release: list[list[str]] = []

    def end_send() -> None:
        before_release.append(stage.world.snapshots(100))
        answer(stage.world)

    stage.call_later(30.0, end_send)

    assert run(stage, procedure, *accepts) is RunState.DONE
    assert "two" in before_release[0]
    assert "two" not in stage.world.snapshots(100)


@pytest.mark.parametrize("procedure", [DELETE, PRUNE, make_rollback()], ids=["delete", "prune", "rollback"])
def test_a_hold_or_bookmark_on_a_retained_snapshot_blocks_no_deletion_or_rollback(procedure: Procedure[Any]) -> None:
    assert plan(hold(world_with_three_snapshots(), "three"), procedure).report.refusals == ()
    assert plan(answer(world_with_three_snapshots(), f"{DISK}#two\t1002\t-\t-\n"), procedure).report.refusals == ()


def test_a_hold_on_the_ram_state_volume_blocks_the_snapshot_deletion() -> None:
    cluster, held = world_with_three_snapshots(), "rpool/data/vm-100-state-two@backup"
    conf = cluster.config(100)
    conf.snapshots["two"]["vmstate"] = "local-zfs:vm-100-state-two"
    cluster.save(100, conf)
    answer(cluster, f"{held}\t2000\t1\t-\n", f"{held}\tkeep\tMon Dec 28 07:34 2026\n")

    assert blocker(plan(cluster, DELETE), "SNT-E-0035:100/two").commands == (f"zfs release keep {held}",)


def test_newer_bookmarks_block_a_rollback_except_on_the_replica() -> None:
    rows = f"{DISK}#a\t1003\t-\t-\n{DISK}#b\t1004\t-\t-\n"

    finding = blocker(plan(answer(world_with_three_snapshots(), rows), make_rollback()), "SNT-E-0036:100")

    assert finding.commands == (f"zfs list -t bookmark -o name,creation {DISK}",)
    assert plan(answer(replicated(), rows, node="pve02"), make_rollback()).report.refusals == ()


@pytest.mark.slow
def test_a_bookmark_created_during_a_rollback_run_stops_it_with_the_guest_running(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    stage.seconds["delsnapshot"] = 20.0

    def make_bookmark() -> None:
        answer(stage.world, f"{DISK}#late\t1005\t-\t-\n")

    stage.call_later(10.0, make_bookmark)

    assert run(stage, make_rollback("two"), NEWER) is not RunState.DONE
    assert (stage.guest_commands, stage.world["pve01"].vms[100]) == (["qm delsnapshot 100 three"], "running")


@pytest.mark.parametrize(("node", "code"), [("pve01", "SNT-E-0035"), ("pve02", "SNT-W-0037")])
def test_a_held_replication_snapshot_blocks_a_rollback(node: str, code: str) -> None:
    assert plan(hold(replicated(), SYNC, node=node), make_rollback()).report.refusals == (f"{code}:100/{SYNC}",)


def test_a_replication_snapshot_without_a_job_blocks_a_rollback() -> None:
    assert plan(world_with_three_snapshots(foreign=SYNC), make_rollback()).report.refusals == ("SNT-E-0017:100",)


def test_a_rollback_names_the_tool_whose_snapshots_block_it() -> None:
    finding = blocker(
        plan(world_with_three_snapshots(foreign="autosnap_2026-11-21_03:00:01_daily"), make_rollback()),
        "SNT-E-0017:100",
    )

    assert "sanoid" in finding.message
    assert finding.commands == (f"zfs list -t snapshot -o name,creation,used {DISK}",)


@pytest.mark.slow
def test_snapshot_apply_prunes_all_expired_snapshots_except_the_held_one(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", hold(world_with_three_snapshots(), "one"))

    assert run(stage, APPLY) is not RunState.DONE
    assert (sorted(stage.world.snapshots(100)), stage.leftover_files()) == (["next", "one", "three"], [])


@pytest.mark.slow
def test_snapshot_apply_takes_the_snapshot_but_prunes_nothing_if_holds_are_unknown(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", world_with_three_snapshots())
    stage.world["pve01"].overrides["zfs-references"] = (124, "", "")

    assert run(stage, APPLY) is not RunState.DONE
    assert sorted(stage.world.snapshots(100)) == ["next", "one", "three", "two"]


@pytest.mark.parametrize(
    "overrides",
    [
        {"zfs-references": (124, "", "")},
        {"zfs-references": (0, "rpool\t1\t-\t-\n", "")},
        {"zfs-references": (0, "\n@holds\n", "")},
        {"zfs-snapshots": (1, "", "I/O error")},
        {"zfs-datasets": (0, "", ""), "zfs-snapshots": (0, "", "")},
    ],
    ids=["timeout", "truncated", "pool omitted from references", "snapshots unread", "pool omitted from datasets"],
)
def test_unreadable_zfs_data_blocks_a_rollback_and_needs_acceptance_for_a_deletion(
    overrides: dict[str, tuple[int, str, str]],
) -> None:
    cluster = replicated()
    cluster["pve01"].overrides |= overrides

    assert plan(cluster, make_rollback("one")).report.refusals == ("SNT-E-0028:100",)
    assert plan(cluster, PRUNE).report.refusals == ("SNT-W-0038:pve01",)
    accepted = plan(cluster, DELETE, Accept("SNT-W-0038", "pve01", "checked")).report
    assert (accepted.refusals, [step.id for step in accepted.steps]) == ((), ["delete/100/two"])


def test_a_rollback_is_refused_if_the_pool_lacks_the_disk() -> None:
    cluster = world_with_three_snapshots()
    cluster.pools.volumes["pve01"].clear()

    assert plan(cluster, make_rollback()).report.refusals == ("SNT-E-0018:100",)


@pytest.mark.parametrize("listing", [None, ()], ids=["failed", "empty"])
def test_a_rollback_is_refused_if_lvm_does_not_list_the_disk(listing: tuple[str, ...] | None) -> None:
    cluster, disk = make_storage_world(), "scsi0: local-lvm:vm-100-disk-0\n"
    cluster.vm(100, "pve01", f"{disk}\n[three]\n{disk}snaptime: 1\n")
    cluster.storage_contents["pve01"] = {("local-lvm", "lvmthin"): listing}

    assert plan(cluster, make_rollback()).report.refusals == ("SNP-W-0006:local-lvm",)
