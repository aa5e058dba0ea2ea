"""A migration reverses the replication job, whose next run deletes a disk that the guest's configuration lacks."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import RunState
from tests.support.drain_stage import with_storages
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.rebuilt_cluster import RebuiltWorld, disk
from tests.support.stage_operator import StageOperator

pytestmark = pytest.mark.slow

SECOND_DISK = f"{DATA}/vm-200-disk-1"
RESCAN = "on pve01: qm disk rescan --vmid 200"


@pytest.fixture
def operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StageOperator:
    """Return a cluster in which VM 200 runs on pve01 without its second disk, which was replicated to pve02."""
    world = RebuiltWorld(3)
    world.vm(200, "pve01", f"memory: 512\n{disk(200, 'local-zfs')}", status="running")
    world.job("200-0", "pve02", exists=False, disable=1)
    world.replicate("vm-200-disk-0", "pve01", "pve02")
    world.replicate("vm-200-disk-1", "pve01", "pve02")
    return StageOperator(Stage(tmp_path, with_storages(world)), monkeypatch)


def assert_nothing_has_moved(operator: StageOperator) -> None:
    world = operator.stage.world
    assert world.running_on[200] == "pve01", "\n".join(operator.transcript)
    assert all(SECOND_DISK in world.pools.volumes[node] for node in ("pve01", "pve02"))


@pytest.mark.parametrize(
    "command", ["guest.migrate 200 pve02", "guest.switchover --guests 200 --to pve02", "guest.failback --to pve02"]
)
def test_a_guest_does_not_migrate_to_the_replica_of_a_disk_that_its_configuration_lacks(
    operator: StageOperator, command: str
) -> None:
    advice = operator.type(f"fab {command}")

    assert_nothing_has_moved(operator)
    assert advice == RESCAN


def test_a_drain_does_not_move_the_guest_to_that_replica(operator: StageOperator) -> None:
    operator.type("fab node.drain pve01")

    assert operator.stage.world.running_on[200] != "pve02", "\n".join(operator.transcript)
    assert SECOND_DISK in operator.stage.world.pools.volumes["pve01"]


@pytest.mark.parametrize("line", ["unused0: local-zfs:vm-200-disk-1\n", "scsi1: local-zfs:vm-200-disk-1,size=4G\n"])
def test_the_guest_migrates_once_its_configuration_has_the_disk(operator: StageOperator, line: str) -> None:
    world = operator.stage.world
    world.shared.confs[world.place(200)] += line

    operator.type("fab guest.migrate 200 pve02")

    assert (operator.last.state, world.running_on[200]) == (RunState.DONE, "pve02")
    assert all(SECOND_DISK in world.pools.volumes[node] for node in ("pve01", "pve02"))


def test_a_held_guest_is_led_to_the_comparison_with_its_backups(operator: StageOperator) -> None:
    operator.stage.world.hold(200)

    assert operator.type("fab guest.migrate 200 pve02") == "fab node.restore pve01"


def test_a_rule_is_refused_if_ha_would_then_move_the_guest_to_that_replica(operator: StageOperator) -> None:
    operator.stage.run("pve01", "ha-manager add vm:200")
    operator.stage.advance_time(120)

    operator.type("fab ha.add-rule home --guests 200 --prefer pve02 --accept HAV-W-0042=known")

    assert "blocked by DAT-W-0001" in operator.last.message
    assert f"on pve01: {operator.last.advice[-1].command}" == RESCAN
    assert_nothing_has_moved(operator)
