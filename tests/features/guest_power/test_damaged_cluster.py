"""Rescue commands work although an uninvolved node is damaged, and still refuse to run a guest twice."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UnreachableReason
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.procedure import Procedure
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.guest_power.procedures import StartGuests, StopGuests
from pvefleet.features.guests.steps import gates
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.features.snapshots.rollback import RollbackGuest
from pvefleet.model.guests.ownership import unanimous_owners
from tests.released import clusters
from tests.support import drain_stage, power_stage, restore_stage
from tests.support.drain_stage import make_empty_world
from tests.support.host_storage import mount_share
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import vm_config
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.restore_stage import make_restore

RUN = "20261121-032104-0001"
DAMAGED = "pve03"
TIMED_OUT = (124, "", "")

Scenario = Callable[[Path], tuple[Stage, Callable[[], Procedure[Any]]]]
"""Returns a healthy cluster, and a function that builds the command once the cluster is damaged."""
Damage = Callable[[World], None]


def of(build: Callable[[Path], Stage], procedure: Procedure[Any]) -> Scenario:
    return lambda directory: (build(directory), lambda: procedure)


def restore(directory: Path) -> tuple[Stage, Callable[[], Procedure[Any]]]:
    stage = restore_stage.make_restore_stage(directory)
    return stage, lambda: make_restore(stage.world, "101")


def migrate_through_ha(directory: Path) -> tuple[Stage, Callable[[], Procedure[Any]]]:
    stage = drain_stage.make_drain_stage(directory)
    return stage, lambda: Migrate("pve01", "103")


def dead_node(world: World) -> None:
    world.kill(DAMAGED)


def stopped_pmxcfs(world: World) -> None:
    world[DAMAGED].pmxcfs = "stopped"


def hung_pmxcfs(world: World) -> None:
    world[DAMAGED].pmxcfs = "hung"


def hung_share(world: World) -> None:
    mount_share(world[DAMAGED])
    world[DAMAGED].overrides |= dict.fromkeys(("room-storages", "volumes"), TIMED_OUT)


def hung_pool(world: World) -> None:
    sources = ("room-storages", "volumes", "zfs-datasets", "zfs-snapshots")
    world[DAMAGED].overrides |= dict.fromkeys(sources, TIMED_OUT)


COMMANDS: dict[str, Scenario] = {
    "start": of(power_stage.stage_with_stopped_guests, StartGuests("100")),
    "start through HA": of(power_stage.stage_with_stopped_guests, StartGuests("103")),
    "stop": of(power_stage.make_power_stage, StopGuests("100")),
    "stop through HA": of(power_stage.make_power_stage, StopGuests("103")),
    "restore": restore,
    "migrate": of(drain_stage.make_drain_stage, Migrate("pve01", "100")),
    "migrate to any node": of(drain_stage.make_drain_stage, Migrate("", "100")),
    "migrate through HA": migrate_through_ha,
    "unlock": of(clusters.locked, RemoveLock("100")),
    "rollback": of(clusters.snapshots, RollbackGuest("100", "auto-daily-20261120-030000", int(NOW))),
}
DAMAGES = (dead_node, stopped_pmxcfs, hung_pmxcfs, hung_share, hung_pool)
EXCEPTIONS = (("restore", hung_pmxcfs),)


def outcome(stage: Stage, build: Callable[[], Procedure[Any]], *accepts: Accept) -> str:
    """Plan and run the command. Return why it was refused or has failed; empty after success."""
    site = stage.process("one").run_context()
    try:
        procedure = build()
        planned = planning.plan(procedure, facts_for(procedure, site, accepts), accepts)
    except Refused as refused:
        return refused.message
    if planned.report.refusals:
        return "; ".join((*planned.report.refusals, *(finding.message for finding in planned.report.findings)))
    assert planned.report.steps
    report = runs.start(planned, site, RUN)
    return "" if report.state is RunState.DONE else f"{report.state}: {[step.why for step in report.steps]}"


@pytest.mark.slow
@pytest.mark.parametrize(("command", "damage"), [row for row in product(COMMANDS, DAMAGES) if row not in EXCEPTIONS])
def test_guest_start_stop_migrate_restore_unlock_and_rollback_work_despite_a_damaged_uninvolved_node(
    command: str, damage: Damage, tmp_path: Path
) -> None:
    stage, build = COMMANDS[command](tmp_path)
    damage(stage.world)

    assert outcome(stage, build) == ""


@pytest.mark.parametrize("command", COMMANDS)
def test_guest_rescue_command_declares_the_one_guest_that_its_steps_act_on(command: str, tmp_path: Path) -> None:
    stage, build = COMMANDS[command](tmp_path)
    procedure = build()
    planned = planning.plan(procedure, facts_for(procedure, stage.process("one").run_context()), ())

    (vmid,) = procedure.rescued_guests(planned.premise)

    assert any(str(vmid) in step.id for lane in planned.lanes for step in lane.steps)


@pytest.mark.slow
@pytest.mark.parametrize("command", [command for command in COMMANDS if command not in ("unlock", "rollback")])
def test_unreachable_cluster_member_requires_accept_for_guest_start_and_restore_but_not_stop_or_migrate(
    command: str, tmp_path: Path
) -> None:
    """Without ``node.prepare``, a stopped pmxcfs takes root's authorized keys with it."""
    stage, build = COMMANDS[command](tmp_path)
    stopped_pmxcfs(stage.world)
    stage.world[DAMAGED].unreachable = UnreachableReason.TIMEOUT
    code = {"start": "GST-W-0043", "restore": "GRS-W-0013"}.get(command.split()[0], "")

    if code:
        assert code in outcome(stage, build)
    assert outcome(stage, build, *([Accept(code, "", "checked on the console")] if code else [])) == ""


def hung_backup_storage(world: World) -> None:
    world[DAMAGED].overrides["restore-points"] = (0, "storage usb dir 0\nerror the listing timed out\n", "")


@pytest.mark.slow
@pytest.mark.parametrize("damage", [hung_pmxcfs, hung_backup_storage])
def test_guest_restore_with_unlistable_backups_runs_only_after_accepting_that_newer_ones_may_exist(
    damage: Damage, tmp_path: Path
) -> None:
    stage, build = restore(tmp_path)
    damage(stage.world)

    assert "newer backups may exist" in outcome(stage, build)
    assert outcome(stage, build, Accept("GRS-W-0012", "", "the guest was never there")) == ""


@pytest.mark.parametrize("damage", [stopped_pmxcfs, hung_pmxcfs, hung_pool])
@pytest.mark.parametrize(("command", "vmid"), [("start", 100), ("start through HA", 103), ("restore", 101)])
def test_guest_start_and_restore_refuse_a_guest_that_already_runs_on_a_damaged_node(
    command: str, vmid: int, damage: Damage, tmp_path: Path
) -> None:
    stage, build = COMMANDS[command](tmp_path)
    damage(stage.world)
    stage.world[DAMAGED].unconfigured_vms.add(vmid)

    assert f"running on {DAMAGED}" in outcome(stage, build)
    assert stage.commands_run == []


@pytest.mark.slow
@pytest.mark.parametrize("command", ["start", "restore", "migrate"])
def test_guest_start_restore_and_migrate_are_refused_if_the_readable_nodes_disagree_on_the_owner(
    command: str, tmp_path: Path
) -> None:
    stage, build = COMMANDS[command](tmp_path)
    stopped_pmxcfs(stage.world)
    stage.world["pve02"].overrides["vmlist"] = (0, '{\n"version": 1\n}\n', "")

    assert re.search("do not (all report the same|agree)", outcome(stage, build))
    assert stage.commands_run == []


@pytest.mark.parametrize("command", ["start", "restore"])
def test_guest_start_and_restore_are_refused_if_only_a_minority_of_nodes_can_read_etc_pve(
    command: str, tmp_path: Path
) -> None:
    stage, build = COMMANDS[command](tmp_path)
    stopped_pmxcfs(stage.world)
    stage.world.kill("pve02" if command == "start" else "pve01")

    assert "/etc/pve could not be read on pve03, and too few other nodes" in outcome(stage, build)
    assert not list(stage.root.glob("nodes/*/pvefleet/runs/*"))


def test_guest_ownership_checks_are_not_met_while_pmxcfs_is_stopped_on_a_node(tmp_path: Path) -> None:
    world = power_stage.make_power_stage(tmp_path).world
    stopped_pmxcfs(world)
    facts = world.facts()

    assert not unanimous_owners(facts).is_read
    assert not gates.is_quorate_and_owners_agree(facts, node=DAMAGED).met
    assert not gates.no_longer_owns(facts, node=DAMAGED, vmids=(100,)).met


@pytest.mark.parametrize(
    ("damage", "vmid", "reason"),
    [
        (stopped_pmxcfs, 100, "/etc/pve could not be read on its node pve03"),
        (hung_pool, 100, "timed out on pve03"),
        (hung_pool, 101, "timed out on pve03"),
        (hung_pool, 102, "timed out on pve03"),
    ],
    ids=["owner without pmxcfs", "pool of the owner", "pool of the replica", "deleted guest"],
)
def test_guest_restore_is_refused_if_a_node_that_may_hold_the_guests_data_cannot_be_read(
    damage: Damage, vmid: int, reason: str, tmp_path: Path
) -> None:
    world = make_empty_world()
    world.vm(100, DAMAGED, vm_config(100))
    world.vm(101, "pve01", vm_config(101))
    world.job("101-0", DAMAGED)
    world.backup(vmid)
    stage = restore_stage.make_restore_stage(tmp_path, world)
    damage(world)

    assert reason in outcome(stage, lambda: make_restore(world, str(vmid)))


@pytest.mark.parametrize("node", ["pve01", DAMAGED])
def test_guest_restore_to_a_new_vmid_is_refused_if_listing_zfs_datasets_times_out_on_any_node(
    node: str, tmp_path: Path
) -> None:
    stage = restore_stage.make_restore_stage(tmp_path)
    stage.world[node].overrides["zfs-datasets"] = TIMED_OUT

    assert "OUT-W-0004:zfs.datasets" in outcome(stage, lambda: make_restore(stage.world, "100", as_id=900))


@pytest.mark.slow
def test_guest_restore_keeps_the_replica_on_a_node_without_pmxcfs_and_leaves_replication_disabled(
    tmp_path: Path,
) -> None:
    stage = restore_stage.make_restore_stage(tmp_path)
    stage.world["pve02"].pmxcfs = "stopped"
    replica = stage.world.pools.origins("pve02")

    assert outcome(stage, lambda: make_restore(stage.world, "100")) == ""
    assert stage.world.pools.origins("pve02") == replica
    assert "disable" in (stage.world.cfg or "")


def test_migration_without_a_target_is_refused_if_the_storage_of_the_replica_node_cannot_be_read(
    tmp_path: Path,
) -> None:
    stage, build = COMMANDS["migrate to any node"](tmp_path)
    stage.world.job("100-0", DAMAGED, on="pve02", exists=False)
    hung_share(stage.world)

    assert "FOV-W-0026:pve03" in outcome(stage, build)
