"""A recovery leaves a VM's cloud-init image on its old node, where the image blocks the migration back."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import planning, runs
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.features.guests.placement.storage_map import StorageMap
from pvefleet.features.guests.placement.volume_fit import cloud_init_images, volumes_are_absent
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

IMAGES = [("local-lvm", "lvmthin", "vm-100-cloudinit"), ("files", "dir", "100/vm-100-cloudinit.qcow2")]


def world_with_old_image(storage: str, kind: str, name: str) -> World:
    world = make_empty_world()
    conf = f"memory: 512\nscsi0: ceph:vm-100-disk-0,size=4G\nide2: {storage}:{name},media=cdrom\n"
    world.vm(100, "pve01", conf, status="running")
    for node in ("pve01", "pve02"):
        world.storage_contents[node] = {(storage, kind): (name,)}
    world.storage_contents["pve03"] = {(storage, kind): ()}
    return world


@pytest.mark.slow
@pytest.mark.parametrize(("storage", "kind", "name"), IMAGES)
def test_a_migration_frees_the_old_image_only_on_the_target(storage: str, kind: str, name: str, tmp_path: Path) -> None:
    stage = Stage(tmp_path, world_with_old_image(storage, kind, name))
    context, procedure = stage.process("one").run_context(), Migrate("pve02", "100")

    report = runs.start(planning.plan(procedure, facts_for(procedure, context), ()), context, "20261121-032104-0001")

    assert (report.state, stage.world.owners[100]) == (RunState.DONE, "pve02")
    assert [run for run in stage.commands_run if "pvesm free" in run[1]] == [("pve02", f"pvesm free {storage}:{name}")]


@pytest.mark.parametrize(("storage", "kind", "name"), IMAGES)
def test_the_old_image_blocks_a_migration_by_ha(storage: str, kind: str, name: str) -> None:
    facts = world_with_old_image(storage, kind, name).facts(*plan_reads(Migrate))
    guest = facts.guests_by_vmid[100]

    (obstacle,) = can_migrate(facts, guest, "pve02", by_ha=True).obstacles

    assert [step.command for step in obstacle.fix] == [f"pvesm free {storage}:{name}"]
    assert can_migrate(facts, guest, "pve03", by_ha=True).obstacles == ()


def test_the_old_image_is_found_under_its_name_on_the_target_storage() -> None:
    world = world_with_old_image(*IMAGES[0])
    world.storage_contents["pve02"]["files", "dir"] = ("100/vm-100-cloudinit.raw",)
    facts = world.facts(*plan_reads(Migrate))

    images = cloud_init_images(facts, facts.guests_by_vmid[100], "pve02", StorageMap.parse("files"))

    assert images == ("files:100/vm-100-cloudinit.raw",)


def test_an_image_on_an_unlisted_storage_does_not_count_as_removed() -> None:
    world = world_with_old_image(*IMAGES[0])
    world.storage_contents["pve01"] = {("local-lvm", "lvmthin"): None}
    facts, volumes = world.facts(*plan_reads(Migrate)), ("local-lvm:vm-100-cloudinit",)

    assert [volumes_are_absent(facts, node=node, volumes=volumes).met for node in world.nodes] == [False, False, True]
